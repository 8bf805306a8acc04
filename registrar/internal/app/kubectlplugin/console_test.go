package kubectlplugin

import (
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
)

// The cluster console fetches the calls from every registrar, and the services from a different registrar each round.
// It names nodes that do not respond or have no registrar, and skips nodes that are down.
func TestConsole(t *testing.T) {
	script := `
case "$*" in
"get nodes"*) printf 'node1 True\nnode2 True\nnode3 True\nnode4 True\nnode5 Unknown\n' ;;
"get pods -n mesh -l app.kubernetes.io/name=portolan-registrar"*) printf 'node1 registrar-a\nnode2 registrar-b\nnode4 registrar-d\nnode5 registrar-e\n' ;;
"exec -n mesh registrar-d"*) echo 'registrar: unknown command "console"' >&2; exit 1 ;;
*"registrar console --node -o json --services=true --gzip --namespaces=") echo '{"node": "x", "time": "2026-01-02T03:04:05Z", "services": [{"service": "shop/payments"}]}' ;;
*"registrar console --node -o json --services=false --gzip --namespaces=") echo '{"node": "x", "time": "2026-01-02T03:04:05Z", "calls": [{"service": "shop/payments"}]}' ;;
*) echo "unexpected: $*" >&2; exit 9 ;;
esac`
	reader := clusterReader{cluster: &kubectl.Cluster{Program: writeKubectl(t, script), Namespace: "mesh"}}
	for round, services := range [][]int{{1, 0, 0, 0, 0}, {0, 1, 0, 0, 0}, {0, 0, 0, 0, 0}, {1, 0, 0, 0, 0}} {
		readings, err := reader.read(t.Context())
		if err != nil || len(readings) != 5 {
			t.Fatal(readings, err)
		}
		for i, node := range []string{"node1", "node2", "node3", "node4", "node5"} {
			r := readings[i]
			want := []string{"", "", "no registrar runs on node3: kubectl -n mesh get pods", `registrar-d does not respond: unknown command "console"`, "node5 or its kubelet is down"}[i]
			if r.Node != node || len(r.Services) != services[i] || !strings.Contains(strings.Join(r.Problems, " "), want) || (want == "") != (len(r.Problems) == 0) {
				t.Errorf("round %d: %+v", round, r)
			}
		}
	}
	code, _, errText := withKubectl(t, `echo 'Error from server (Forbidden): no access' >&2; exit 1`, "console")
	if code != 1 || !strings.Contains(errText, "no access") {
		t.Errorf("without access: exit status %d, %s", code, errText)
	}
}
