package kubectlplugin

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/registrar/internal/app/report"
	"github.com/portolan-mesh/portolan/registrar/internal/app/version"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
)

// buildStatusCluster returns the script of a kubectl whose cluster has the given nodes. node1 is ready, node2 runs
// another version and is not ready, node3 sends an empty object, and node4 has no registrar.
func buildStatusCluster(t *testing.T, nodes string) string {
	t.Helper()
	doc := status.Document{
		Node: "node1", Version: "v2", Ready: true, DNS: status.DNS{Connected: true}, Services: make([]status.Service, 3),
		Envoy:        []status.Envoy{{Agent: "envoy 1.41.0"}, {Agent: "envoy 1.40.0"}, {Agent: "envoy 1.40.0"}, {Agent: "envoy 1.2.3", Other: true}},
		Attachments:  []status.Attachment{{Pod: "a-1", State: status.Attached}, {Pod: "a-1", State: status.Attached}, {Pod: "b-1", State: status.Attached, Problems: make([]status.Problem, 2)}},
		Outside:      []status.OutsidePod{{Pod: "c-1"}},
		KubeServices: []status.KubeService{{Carried: true}, {}},
	}
	unready := status.Document{
		Version: "v1", Missing: "no Envoy", NACKs: make([]status.NACK, 1), Attachments: []status.Attachment{{State: status.Attached}}, Services: make([]status.Service, 2),
	}
	first, firstErr := json.Marshal(doc.Summarize())
	second, err := json.Marshal(unready.Summarize())
	if err := errors.Join(firstErr, err); err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf(`
case "$*" in
*"get nodes"*) for n in %s; do echo node$n; done ;;
*"get pods"*) printf 'node%%s registrar-%%s\n' 1 a 2 b 3 c ;;
*registrar-a*"status --summary -o json") echo '%s' ;;
*registrar-b*"status --summary -o json") echo '%s'; exit 2 ;;
*registrar-c*) echo '{}' ;;
*) echo "unexpected: $*" >&2; exit 9 ;;
esac`, nodes, first, second)
}

// Without a node, status covers the cluster. A node that cannot be queried is neither ready nor empty.
func TestStatusOfCluster(t *testing.T) {
	const want = `1 of 4 nodes ready
3 pods in the mesh, 3 services, 1 Kubernetes Service carried, not counting 2 unknown nodes
2 pods with problems: see ` + "`check`" + `

NODE   STATE      VERSION  ENVOY          PODS  POD PROBLEMS  SERVICES
node1  ready      v2       1.40.0,1.41.0  2     2             3
node2  not ready  v1       none           1     0             2
  no Envoy
  Envoy rejects 1 resource
node3  unknown    ?        ?              ?     ?             ?
  registrar-c sent an invalid response
node4  unknown    ?        ?              ?     ?             ?
  no registrar runs on node4: kubectl -n portolan-system get pods -o wide --field-selector
    spec.nodeName=node4
`
	script := buildStatusCluster(t, "1 2 3 4")
	code, out, errText := withKubectl(t, script, "status")
	if d := cmp.Diff(want, out); code != report.ExitNotReady || !strings.Contains(errText, "3 of 4 nodes are not ready") || d != "" {
		t.Errorf("exit status %d, %q, -want +got:\n%s", code, errText, d)
	}
	code, out, _ = withKubectl(t, script, "status", "-o", "json")
	totals := status.Totals{Nodes: 4, Ready: 1, Unknown: 2, Pods: 3, PodsWithProblems: 2, Services: 3, KubeServices: 1}
	var got status.Cluster
	if err := json.Unmarshal([]byte(out), &got); err != nil || code != report.ExitNotReady || got.Totals != totals || got.Nodes[3].Node != "node4" {
		t.Errorf("exit status %d, %v:\n%s", code, err, out)
	}
	for nodes, want := range map[string]int{"1": 0, "4": report.ExitNotReady, "": 1} {
		if code, out, errText := withKubectl(t, buildStatusCluster(t, nodes), "status"); code != want || strings.Contains(out, "in the mesh") != (want == 0) {
			t.Errorf("nodes %q: exit status %d, %q:\n%s", nodes, code, errText, out)
		}
	}
}

// version lists the nodes of each version, and prints the plugin's own version whatever the cluster does.
func TestVersion(t *testing.T) {
	const unreachable = `echo "connection refused" >&2; exit 1`
	for _, tt := range []struct {
		script, args string
		code         int
		out, stderr  string
	}{
		{buildStatusCluster(t, "1 2"), "", 0, "client V registrar v1 on node2 registrar v2 on node1 Envoy 1.40.0 on node1 Envoy 1.41.0 on node1", ""},
		{buildStatusCluster(t, "2 4"), "", 1, "client V registrar v1 on node2 registrar unknown on node4", "no registrar runs on node4"},
		{buildStatusCluster(t, "2"), "-o json", 0, `{ "client": "V", "registrar": { "v1": [ "node2" ] } }`, ""},
		{buildStatusCluster(t, "2"), "-o yaml", 0, "client: V registrar: v1: - node2", ""},
		{unreachable, "", 1, "client V", "connection refused"},
		{unreachable, "--client", 0, "client V", ""},
		{unreachable, "-o xml", 1, "", "use text, json or yaml"},
	} {
		code, out, errText := withKubectl(t, tt.script, append([]string{"version"}, strings.Fields(tt.args)...)...)
		if code != tt.code || text.OneLine(out) != strings.Replace(tt.out, "V", version.Get(), 1) || !strings.Contains(errText, tt.stderr) {
			t.Errorf("version %s: exit status %d, %q, want %q in\n%s", tt.args, code, errText, tt.out, out)
		}
	}
}

// A node's output and exit status are passed through.
func TestStatusOfNode(t *testing.T) {
	t.Parallel()
	const script = `
case "$*" in
"get pods"*) printf 'node%s registrar-%s\n' 1 a 2 b ;;
*registrar-a*"status -o text") echo 'ready' ;;
*registrar-a*"status -o json") echo '{"ready": false, "newField": 7}'; echo 'registrar: not ready' >&2; exit 2 ;;
*registrar-a*"status -o yaml") echo 'ready: false'; echo 'registrar: not ready' >&2; exit 2 ;;
*registrar-b*) echo 'registrar: no registrar responds' >&2; exit 1 ;;
*) exit 9 ;;
esac`
	for _, tt := range []struct {
		args        string
		code        int
		out, stderr string
	}{
		{"node1", 0, "ready\n", ""},
		{"node1 -o json", report.ExitNotReady, `{"ready": false, "newField": 7}` + "\n", "not ready"},
		{"node1 -o yaml", report.ExitNotReady, "ready: false\n", "not ready"},
		{"node2 -o yaml", 1, "", "no registrar responds"},
	} {
		code, out, errText := withKubectl(t, script, strings.Fields("status "+tt.args)...)
		if code != tt.code || out != tt.out || !strings.Contains(errText, tt.stderr) {
			t.Errorf("%s: exit status %d, %q, %q", tt.args, code, out, errText)
		}
	}
}
