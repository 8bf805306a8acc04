package kubectlplugin

import (
	"bytes"
	"encoding/json"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/registrar/internal/app/report"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/netpath"
	"github.com/portolan-mesh/portolan/scripts/harness/checktext"
)

// writeKubectl writes a shell script that stands in for kubectl, and returns its path.
func writeKubectl(tb testing.TB, script string) string {
	tb.Helper()
	// If another test forked now, its child would hold the file open for writing, and running it would fail with ETXTBSY.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	path := filepath.Join(tb.TempDir(), "kubectl")
	if err := os.WriteFile(path, []byte("#!/bin/sh\n"+script), 0o700); err != nil {
		tb.Fatal(err)
	}
	return path
}

// withKubectl runs the plugin with a shell script in place of kubectl.
func withKubectl(t *testing.T, script string, args ...string) (code int, stdout, stderr string) {
	t.Helper()
	var out, errText bytes.Buffer
	code = run(writeKubectl(t, script), append([]string{pluginName}, checktext.AddVerbose(args)...), &out, &errText)
	return code, checktext.Unfold(out.String()), errText.String()
}

// The registrar acts as the plugin under the names that kubectl and Krew use on every platform.
func TestIsInvokedAs(t *testing.T) {
	t.Parallel()
	for path, want := range map[string]bool{
		"/home/a/.krew/bin/kubectl-portolan": true, "kubectl-portolan.exe": true, "Kubectl-Portolan.EXE": true,
		"bin/kubectl_complete-portolan": true, "kubectl_complete-portolan.exe": true,
		"registrar": false, "kubectl-portolan/registrar": false,
	} {
		if got := IsInvokedAs(path); got != want {
			t.Errorf("%s: got %t", path, got)
		}
	}
}

// kubectl's flags reach kubectl from any position. A command for the whole cluster says why it has no -n.
func TestKubectlFlags(t *testing.T) {
	t.Parallel()
	const script = `echo "ran $*" >&2; exit 1`
	for args, want := range map[string]string{
		"--context c -n shop explain a b --kubeconfig k": "ran --kubeconfig=k --context=c get pod a -o jsonpath={.metadata.namespace}/{.metadata.name} {.spec.nodeName} -n shop\n",
		"top --context c":                "ran --context=c config view --minify",
		"status -n shop":                 "status covers all namespaces: omit -n, or",
		"check --namespace=shop":         "check covers all namespaces",
		"check -A --request-timeout 600": "ran get nodes",
		"status --request-timeout=soon":  `"soon" for "--request-timeout" flag: use a duration such as 30s`,
		"check --no":                     "unknown flag: --no",
	} {
		if code, _, errText := withKubectl(t, script, strings.Fields(args)...); code != 1 || !strings.Contains(errText, want) {
			t.Errorf("%s: exit status %d, %q; want %q", args, code, errText, want)
		}
	}
}

// --request-timeout also limits the requests to the API server.
func TestRequestTimeout(t *testing.T) {
	t.Parallel()
	if code, _, errText := withKubectl(t, "exec sleep 600", "check", "--request-timeout=10ms"); code != 1 || !strings.Contains(errText, "no response from kubectl within 10ms") {
		t.Errorf("exit status %d, %q", code, errText)
	}
}

// The errors for a newcomer's mistakes say what to do.
func TestCommonMistakes(t *testing.T) {
	t.Parallel()
	const withoutMesh = `case "$*" in
"get nodes"*) echo node1 ;;
"get pod "*) echo 'Error from server (NotFound): pods "a" not found' >&2; exit 1 ;;
"get node node1 "*|"get pods"*) ;;
*) exit 9 ;;
esac`
	for args, want := range map[string]string{
		"chekc":        "Did you mean this?",
		"explain a":    "usage: kubectl portolan explain ",
		"explain a b":  `"a" not found in the context's namespace: pass its namespace with -n`,
		"check":        "no registrar runs in the namespace portolan-system: install the mesh, pass its namespace as --mesh-namespace",
		"status node1": "--mesh-namespace, or see kubectl -n portolan-system get pods\n",
	} {
		if code, out, errText := withKubectl(t, withoutMesh, strings.Fields(args)...); code == 0 || !strings.Contains(out+errText, want) {
			t.Errorf("%s: exit status %d, %q; want %q", args, code, out+errText, want)
		}
	}
}

// A node can be written as kubectl prints it with -o name.
func TestStatusOfNodeResource(t *testing.T) {
	t.Parallel()
	const script = `case "$*" in "get pods"*) echo node1 registrar-a ;; exec*) echo "$*" ;; esac`
	if code, out, errText := withKubectl(t, script, "status", "node/node1"); code != 0 || !strings.Contains(out, "registrar-a") {
		t.Errorf("exit status %d, %q", code, out+errText)
	}
}

const twoNodes = `
case "$*" in
*"get pod checkout-1 -o jsonpath={.metadata.namespace}/{.metadata.name} {.spec.nodeName} -n shop") printf 'shop/checkout-1 node1' ;;
*"get pod away-1"*) printf 'shop/away-1 node3' ;;
*"get pod gone-1"*) echo 'Error from server (NotFound): pods "gone-1" not found' >&2; exit 1 ;;
*"get pods -n mesh -l app.kubernetes.io/name=portolan-dataplane --field-selector spec.nodeName=node1 -o name") echo pod/dataplane-a ;;
*"logs -n mesh pod/dataplane-a -c envoy --since=1h --tail=20000") echo 'starting'
	echo '{"time": "2026-01-02T03:04:05Z", "source_pod": "shop/checkout-1", "called": "http://shop/payments:9090", "code": 502, "reason": "protocol: invalid response"}' ;;
*"get nodes -l kubernetes.io/os=linux,eks.amazonaws.com/compute-type!=fargate,type!=virtual-kubelet "*) printf 'node1\nnode2\nnode3\n' ;;
*"get pods -n mesh -l app.kubernetes.io/name=portolan-registrar --field-selector status.phase=Running"*) printf 'node1 registrar-a\nnode2 registrar-b\n' ;;
*"exec -n mesh registrar-a -c registrar -- registrar explain -o json shop/checkout-1 payments:9090") echo "$CALLER" ;;
*"exec -n mesh registrar-b -c registrar -- registrar explain -o json shop/payments-1 payments.aether.internal:9090")
	echo "$SERVER"; printf 'registrar: the call fails\ncommand terminated with exit code 2\n' >&2; exit 2 ;;
*"exec -n mesh registrar-"?" -c registrar -- registrar check -o json")
	echo '[{"name": "version", "found": "'"${4#registrar-}"'"}, {"name": "pods", "problems": ["shop/a-1: nothing listens"]}, {"name": "services", "problems": ["shop/a: 8080 is http and tcp"]}]'; exit 2 ;;
*) echo "unexpected: $*" >&2; exit 9 ;;
esac
`

// The plugin queries the registrar on the caller's node, and then the registrar on the serving pod's node for facts
// that only it knows.
func TestExplain(t *testing.T) {
	facts := explain.Facts{
		Node: "node1", Call: explain.Call{Asked: "payments:9090", Host: "payments.aether.internal", Port: 9090}, Time: time.Unix(1, 0), Path: &netpath.Report{},
		Caller:  explain.Caller{Pod: "shop/checkout-1", CertificateEnds: time.Unix(2, 0)},
		Service: &explain.Service{Name: "shop/payments", Addresses: []netip.Addr{netip.MustParseAddr("198.18.0.3")}, Route: &explain.Route{Port: 9090, Protocol: "http"}},
		Pods:    []explain.Pod{{Name: "shop/payments-1", Node: "node2", UID: "p1", Protocol: "http", Health: "healthy", Assigned: true}},
	}
	setenv := func(name, fault string) {
		facts.Pods[0].Fault = fault
		doc, err := json.Marshal(report.ExplainDoc{Answer: explain.Explain(facts), Facts: facts})
		if err != nil {
			t.Fatal(err)
		}
		t.Setenv(name, string(doc))
	}
	setenv("CALLER", "")
	facts.Node = "node2"
	setenv("SERVER", "port 9090 answers only HTTP/2")
	const verdict = "no pod of shop/payments serves port 9090\nnext: shop/payments-1: port 9090 answers only HTTP/2"
	for _, tt := range []struct {
		pod       []string
		code      int
		out, want string
	}{
		{[]string{"shop/checkout-1"}, 2, verdict, "kubectl portolan: the call fails\n"},
		{[]string{"checkout-1", "-n", "shop", "--context", "c"}, 2, verdict, "kubectl portolan: the call fails\n"},
		{[]string{"shop/checkout-1", "-n", "other"}, 1, "", "kubectl portolan: shop/checkout-1 names the namespace shop, but -n is other: omit -n, or write a form such as deploy/checkout-1\n"},
		{[]string{"gone-1"}, 1, "", "kubectl portolan: Error from server (NotFound): pods \"gone-1\" not found in the context's namespace: pass its namespace with -n\n"},
		{[]string{"away-1"}, 1, "", "kubectl portolan: no registrar runs on node3: kubectl -n mesh get pods -o wide --field-selector spec.nodeName=node3; registrars run on [\"node1\" \"node2\"]\n"},
	} {
		args := append([]string{"--mesh-namespace=mesh", "explain"}, tt.pod...)
		code, out, errText := withKubectl(t, twoNodes, append(args, "payments:9090")...)
		const failure = "2026-01-02 03:04:05 UTC: 502, the application did not respond in the port's protocol"
		if first, _, _ := strings.Cut(out, "\n\n"); code != tt.code || first != tt.out || errText != tt.want || strings.Contains(out, failure) != (out != "") {
			t.Errorf("%v: exit status %d, %q, %q", tt.pod, code, out, errText)
		}
	}
}

// The results of all eligible nodes form one list. A node without a registrar fails its check.
func TestCheck(t *testing.T) {
	code, out, errText := withKubectl(t, twoNodes, "--mesh-namespace=mesh", "check")
	for _, want := range []string{"node1 version    ok a\n", "node1 pods       FAILED: shop/a-1: nothing listens\n", "versions         warning: node1 runs a, node2 runs b: kubectl -n mesh rollout status daemonset/portolan-registrar\n", "node3 registrar  FAILED: no registrar runs on node3: kubectl", "services         FAILED: shop/a: 8080 is http and tcp\n"} {
		if strings.Count(out, want) != 1 {
			t.Errorf("%q is not once in\n%s", want, out)
		}
	}
	if code != report.ExitFailure || errText != "kubectl portolan: 4 of 15 checks failed\n" {
		t.Errorf("exit status %d, %q", code, errText)
	}
}

// In a large cluster, nodes with the same result share a line, even if the text names the node, and problems come
// first. The JSON output lists every check of every node.
func TestCheckManyNodes(t *testing.T) {
	const script = `
case "$*" in
*"get --raw"*) echo '{}' ;;
*"get nodes"*) printf 'node%s\n' 1 2 3 4 5 6 7 8 9 ;;
*"get pods"*) printf 'node%s registrar-%s\n' 1 a 2 b 3 c 4 d 5 e 6 f 7 g ;;
*registrar-b*|*registrar-c*) echo "no answer from ${4}" >&2; exit 1 ;;
*registrar-e*) echo 'unable to upgrade connection: container not found ("registrar")' >&2; exit 1 ;;
*registrar-g*) echo '[{"name": "version", "found": "v1"}, {"name": "pods", "problems": ["shop/a-1: no port", "shop/a-1: no port", "too many"]}]'; exit 2 ;;
*registrar-f*) echo '[{"name": "version", "found": "v1"}, {"name": "pods", "problems": ["too many"]}]'; exit 2 ;;
*) echo '[{"name": "version", "found": "v1"}, {"name": "services"}, {"name": "pods"}]' ;;
esac`
	const want = `failing: registrar-b does not respond: no answer from registrar-b (node2 and node3) (2 nodes registrar), and 4 more findings

2 nodes registrar  FAILED: registrar-b does not respond: no answer from registrar-b (node2 and node3)
node5 registrar    FAILED: registrar-e does not respond, because it is starting or keeps exiting: kubectl logs --previous shows why it exited
2 nodes pods       FAILED: too many (node6 and node7)
node7 pods         FAILED: shop/a-1: no port
2 nodes registrar  FAILED: no registrar runs on node8 (node8 and node9): kubectl -n portolan-system get pods -o wide --field-selector spec.nodeName=node8
4 nodes version    ok v1 (node1, node4, node6 and node7)
2 nodes pods       ok
services           ok
versions           ok
templates          ok
capacity           ok
image              ok

11 passed
`
	code, out, errText := withKubectl(t, script, "check")
	if d := cmp.Diff(want, out); code != report.ExitFailure || errText != "kubectl portolan: 7 of 18 checks failed\n" || d != "" {
		t.Errorf("exit status %d, %q, -want +got:\n%s", code, errText, d)
	}
	code, out, _ = withKubectl(t, script, "check", "-o", "json")
	var checks []map[string]any
	if err := json.Unmarshal([]byte(out), &checks); err != nil || code != report.ExitFailure || len(checks) != 18 || len(checks[0]) != 2 || checks[0]["name"] != "node1 version" {
		t.Errorf("exit status %d, %v:\n%s", code, err, out)
	}
}

// Full nodes, a default image that can be pulled, and missing permissions to find either are warnings.
func TestCheckWarnings(t *testing.T) {
	const healthy = `
*"get nodes"*) printf 'node1' ;;
*"get pods"*) printf 'node1 registrar-a\n' ;;
*) echo '[{"name": "version", "found": "v1"}]' ;;
esac`
	for lists, wants := range map[string][]string{
		`*/pods\?*) echo '{"items": [{"metadata": {"namespace": "portolan-system", "labels": {"app.kubernetes.io/name": "portolan-dataplane"}}, "spec": {"nodeName": "node1"}}]}' ;;
		*/nodes\?*) echo '{"items": [{"metadata": {"name": "node1"}, "status": {"allocatable": {"pods": "1"}}}]}' ;;
		*/apis/apps/*) echo '{"items": [{"metadata": {"name": "a"}, "spec": {"template": {"spec": {"containers": [{"image": "portolan/registrar"}]}}}}]}' ;;`: {
			"capacity       warning: no room for the next data plane pod on node1 (pods): ",
			"image          warning: a node that lacks the image portolan/registrar pulls it", "for daemonset/a and deployment/a: ",
		},
		`*--raw*) echo 'Error from server (Forbidden)' >&2; exit 1 ;;`: {
			"capacity       warning: not checked", "image          warning: not checked", "(Forbidden)\n",
		},
	} {
		code, out, errText := withKubectl(t, `case "$*" in `+lists+healthy, "check")
		for _, want := range wants {
			if code != 0 || !strings.Contains(out, want) {
				t.Errorf("exit status %d, %q; want 0 and %q in\n%s", code, errText, want, out)
			}
		}
	}
}

// A node's output cannot inject control sequences into the user's terminal.
func TestTerminal(t *testing.T) {
	const script = `
case "$*" in
*"get nodes"*) printf 'node1' ;;
*"get pods"*) printf 'node1 registrar-a\n' ;;
*) echo '[{"name": "pods", "problems": ["\u001b[2J\u009b2J größer – \u007f"]}]'; exit 2 ;;
esac`
	if _, out, _ := withKubectl(t, script, "check"); !strings.Contains(out, "  FAILED: ?[2J??2J größer – ?\n") {
		t.Errorf("got %q", out)
	}
	if _, _, errText := withKubectl(t, `printf '\033[2J' >&2; exit 1`, "check"); errText != "kubectl portolan: ?[2J\n" {
		t.Errorf("got %q", errText)
	}
}

// For a caller that may bypass the mesh, the registrar exits with the status for "not known", and the
// plugin still prints the registrar's explanation.
func TestExplainSandboxedCaller(t *testing.T) {
	facts := explain.Facts{
		Node: "node1", Call: explain.Call{Asked: "payments:9090", Host: "payments.aether.internal", Port: 9090}, Time: time.Unix(1, 0), Path: &netpath.Report{},
		Caller:  explain.Caller{Pod: "shop/checkout-1", RuntimeClass: "gvisor", CertificateEnds: time.Unix(2, 0)},
		Service: &explain.Service{Name: "shop/payments", Addresses: []netip.Addr{netip.MustParseAddr("198.18.0.3")}, Route: &explain.Route{Port: 9090, Protocol: "http"}},
		Pods:    []explain.Pod{{Name: "shop/payments-1", Node: "node1", Protocol: "http", Health: "healthy", Assigned: true, Access: &explain.PortAccess{Entry: access.Rule{}.Find(9090)}}},
	}
	doc, err := json.Marshal(report.ExplainDoc{Answer: explain.Explain(facts), Facts: facts})
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("CALLER", string(doc))
	script := strings.Replace(twoNodes, `echo "$CALLER" ;;`, `echo "$CALLER"; exit 1 ;;`, 1)
	code, out, errText := withKubectl(t, script, "--mesh-namespace=mesh", "explain", "shop/checkout-1", "payments:9090")
	if code != 1 || !strings.HasPrefix(out, "the caller's runtime class gvisor") || !strings.Contains(errText, "runtime class gvisor") {
		t.Errorf("exit status %d, %q, %q", code, out, errText)
	}
}

// The check of Kubernetes Services appears once, with what any node knows, and its notes do not change the exit status.
func TestCheckKubeServices(t *testing.T) {
	const script = `
case "$*" in
*"get --raw"*) echo '{}' ;;
*"get nodes"*) printf 'node%s\n' 1 2 ;;
*"get pods"*) printf 'node%s registrar-%s\n' 1 a 2 b ;;
*registrar-a*) echo '[{"name": "version"}, {"name": "Kubernetes Services", "notes": [{"text": "plaintext"}]}]' ;;
*registrar-b*) echo '[{"name": "version"}, {"name": "Kubernetes Services", "notes": [{"text": "plaintext", "cause": "it opted out"}]}]' ;;
esac`
	code, out, errText := withKubectl(t, script, "check")
	if code != 0 || strings.Count(out, "note:") != 1 || !strings.Contains(out, "\nKubernetes Services  note: plaintext: it opted out\n") {
		t.Errorf("exit status %d, %q:\n%s", code, errText, out)
	}
}
