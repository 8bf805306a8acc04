package kubectlplugin

import (
	"strings"
	"testing"
)

// reconnect passes its selection to the nodes, and never reports success for nodes or pods that it has not inspected.
func TestReconnect(t *testing.T) {
	t.Parallel()
	const script = `case "$*" in
"get nodes"*metadata.name=node[12]) echo "$*" | sed 's/.*=//' ;;
"get nodes"*) printf 'node1\nnode2\n' ;;
"get --raw /api/v1/namespaces/shop/pods"*) echo '{"items": [{"spec": {"nodeName": "node1"}}, {"spec": {"nodeName": "node2"}}]}' ;;
"get --raw /api/v1/namespaces/secret/pods"*) echo 'Error from server (Forbidden)' >&2; exit 1 ;;
*"--namespace=secret"*) echo '{"pods": 1}' ;;
"get pods"*) printf 'node1 registrar-a\nnode2 registrar-b\n' ;;
*registrar-b*--all-namespaces=true*) echo 'connection refused' >&2; exit 1 ;;
*"--namespace=shop --all-namespaces=false --dry-run=true deploy/web"|*"--all-namespaces=true --dry-run=false")
	echo '{"pods": 1, "found": [{"namespace": "shop", "pod": "web-1", "service": "shop/db", "address": "10.96.0.1:80", "connections": 2}]}' ;;
*registrar-a*"--all-namespaces=true --dry-run=false --outdated"|*"--dry-run=false --outdated sts/db"|*"--dry-run=true --outdated")
	echo '{"pods": 1, "outdated": [{"namespace": "shop", "pod": "db-0", "path": "old Envoy dataplane-a", "connections": 3}]}' ;;
*"--namespace=shop --all-namespaces=false --dry-run="*" --outdated --only-raw")
	echo '{"pods": 1, "kept": 3, "outdated": [{"namespace": "shop", "pod": "web-1", "path": "raw TCP to shop/api:80", "connections": 1}]}' ;;
*) echo '{}' ;;
esac`
	for _, tt := range []struct {
		args string
		code int
		want string
	}{
		{"-n shop deployments/web --dry-run", 0, "would reset 4 plaintext connections after inspecting 2 pods"},
		{"-n secret", 0, "after inspecting 2 pods"},
		{"-n empty", 1, "found no pod that uses the mesh for Services (all pods in empty)"},
		{"-A", 2, "\nreset 2 plaintext connections after inspecting 1 pod\n"},
		{"-A", 2, "registrar-b does not respond: connection refused"},
		{"-n shop wbe-1", 1, "found no pod that uses the mesh for Services (pod/wbe-1 in shop)"},
		{"-n shop deploy/--all", 1, `cannot select "deploy/--all"`},
		{"--outdated --node node/node1", 0, "old Envoy dataplane-a  3\nreset 3 outdated connections after inspecting 1 pod\n"},
		{"--outdated -n shop sts/db", 0, "\nreset 6 outdated"},
		{"--outdated -A --dry-run", 2, "would reset 3 outdated"},
		{"--outdated -n shop --dry-run", 0, "would reset 2 outdated"},
		{"--outdated -n shop", 0, "\nreset 2 outdated connections after inspecting 2 pods\nkept 6 connections of old Envoys"},
		{"--outdated -A", 1, "one namespace, workload or node at a time"},
		{"--outdated --node node3", 1, `--node "node3" is no node of the mesh`},
		{"--outdated --node node1 -n shpo", 1, "(all pods in shpo on node1)"},
		{"", 1, "either -n NAMESPACE or -A"},
		{"-n shop -A", 1, "either -n NAMESPACE or -A"},
	} {
		if code, out, errText := withKubectl(t, script, strings.Fields("reconnect "+tt.args)...); code != tt.code || !strings.Contains(out+errText, tt.want) {
			t.Errorf("%s: exit status %d, %q; want %d, %q", tt.args, code, out+errText, tt.code, tt.want)
		}
	}
}
