package kubectlplugin

import (
	"encoding/json"
	"errors"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// mixedReleases is a kubectl script for a cluster during an upgrade. Two nodes run v0.4.0. The node with v0.3.0 lacks the
// later checks, the node with v0.2.0 also lacks the field "warnings", and the last node has a check that no release knows.
const mixedReleases = `
case "$*" in
*/serviceaccounts\?*) echo '{"items": [{"metadata": {"namespace": "shop", "name": "a"}}]}' ;;
*/pods\?*) echo '{"items": [{"metadata": {"namespace": "edge", "name": "kong-x"}, "status": {"podIPs": [{"ip": "10.1.0.7"}]}}]}' ;;
*"get --raw"*) echo '{}' ;;
*"get nodes"*) printf 'node%s\n' 1 2 3 4 5 6 ;;
*"get pods"*) printf 'node%s registrar-%s\n' 1 a 2 b 3 c 4 d 6 f ;;
*registrar-a*) cat ../../inspect/check/testdata/v0.4.0/calling.json ;;
*registrar-b*) cat ../../inspect/check/testdata/v0.4.0/serving.json ;;
*registrar-c*) echo '[{"name": "version", "found": "v0.3.0"}, {"name": "services"},
	{"name": "plaintext", "plaintext": [{"service": "shop/web", "port": 80, "admitted": 4, "refused": 0}]},
	{"name": "namespace rules", "keys": [{"namespace": "shop", "key": "allow.inbound.aether.io/wbe", "pods": 0}]},
	{"name": "kernel", "found": "with a warning: it cannot reset sockets"}]' ;;
*registrar-d*) echo '[{"name": "version", "found": "v0.2.0"}, {"name": "services", "problems": ["shop/a: 8080 is http and tcp"]}]' ;;
*registrar-f*) echo '[{"name": "version", "found": "v9.0.0"}, {"name": "services"}, {"name": "unknown", "warnings": ["new"]}]' ;;
esac`

// The plugin merges the results of every release into the JSON that the plugin of v0.4.0 printed for them, in the same
// order. It may add newer checks of the whole cluster, and the fields "findings" and "parts".
func TestCheckJSONOfRelease(t *testing.T) {
	t.Parallel()
	type object = map[string]any
	var got, want []object
	_, out, errText := withKubectl(t, mixedReleases, "check", "-o", "json")
	released, err := os.ReadFile("../../inspect/check/testdata/v0.4.0/cluster.json")
	out = strings.ReplaceAll(out, "docs/guides/ingress.md", "docs/ingress.md") // the page has moved
	if err := errors.Join(err, json.Unmarshal([]byte(out), &got), json.Unmarshal(released, &want)); err != nil {
		t.Fatal(err, errText)
	}
	// That plugin added a note that an access rule may cause the failed calls. The rule's own finding now lists such calls.
	delete(want[slices.IndexFunc(want, func(o object) bool { return o["name"] == "node1 calls" })], "notes")
	got = slices.DeleteFunc(got, func(result object) bool {
		delete(result, "findings")
		notes, _ := result["notes"].([]any)
		for _, note := range notes {
			fields, _ := note.(object)
			delete(fields, "parts")
		}
		name, _ := result["name"].(string)
		return !strings.HasPrefix(name, "node") && !slices.ContainsFunc(want, func(o object) bool { return o["name"] == name })
	})
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
}
