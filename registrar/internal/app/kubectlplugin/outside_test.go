package kubectlplugin

import (
	"strings"
	"testing"
)

// buildOutsideCluster returns the script of a kubectl whose first two nodes each count 10 more connections from shop/web in
// the ten seconds between two readings. third is what a third node does; it does not exist if that is empty.
func buildOutsideCluster(third string) string {
	nodes := "node1 node2"
	if third != "" {
		nodes += " node3"
	}
	return `
case "$*" in
"config view"*) printf shop ;;
"get nodes"*) printf '%s\n' ` + nodes + ` ;;
"get pods"*) printf 'node1 registrar-a\nnode2 registrar-b\nnode3 registrar-c\n' ;;
*registrar-c*) ` + third + ` ;;
*"registrar outside -o json --namespace=empty "*) echo '{"time": "2026-01-02T00:00:00Z", "calls": []}' ;;
*"registrar outside -o json --namespace=shop "*|*"registrar outside -o json --namespace= "*)
	echo >> "$0.$4"; n=$(wc -l < "$0.$4")
	case "$*" in *--open=true) open=1 ;; *) open=0 ;; esac
	echo '{"time": "2026-01-02T00:00:'$n'0Z", "since": "2025-01-01T00:00:00Z", "pods": 1, "podCallers": {"shop/front-7d9f58b6c-abcde": "web"}, "calls": [
		{"namespace": "shop", "caller": "web", "kind": "host", "destination": "a.test", "port": 443, "protocol": "tcp",
		"opened": '$n'0, "unanswered": '$n', "open": '$open', "lastSeen": "2026-01-02T00:00:00Z", "addresses": ["192.0.2.1"]}]}' ;;
*) echo "unexpected: $*" >&2; exit 9 ;;
esac`
}

// outside and top --outside add up the nodes, and name each node that cannot report, with the reason.
func TestOutside(t *testing.T) {
	t.Parallel()
	const (
		row      = "web a.test 443 20 2 2 <2m ago"
		rates    = "web a.test 443 2.0 0.2"
		top      = "top --outside --interval=1ms "
		silent   = "echo timeout >&2; exit 1"
		disabled = `echo '{"disabled": true}'; exit 2`
	)
	for _, tt := range []struct {
		args, third string
		code        int
		want        string
	}{
		{"outside", "", 0, "CALLER DESTINATION PORT OPENED UNANSWERED OPEN LAST SEEN " + row},
		{"outside -A -n empty", "", 0, "LAST SEEN shop " + row},
		{"outside deploy/front", "", 0, row},
		{"outside -o json", "", 0, `{ "time": "2026-01-02T00:00:10Z", "since": "2025-01-01T00:00:00Z", "pods": 2, "calls": [ { "namespace": "shop", "caller": "web", ` +
			`"kind": "host", "destination": "a.test", "port": 443, "protocol": "tcp", "opened": 20, "unanswered": 2, "open": 2, ` +
			`"lastSeen": "2026-01-02T00:00:00Z", "addresses": [ "192.0.2.1" ] } ] }`},
		{"outside -n empty", "", 0, "no mesh pods in the namespace empty"},
		{"outside -n empty -o json", "", 0, `"calls": []`},
		{"outside -o json", silent, 2, `"problems": [ "node3: registrar-c does not respond`},
		{"outside", disabled, 2, "incomplete: node3: the registrar does not count outside calls: set the value outsideCalls=true"},
		{"outside", silent, 2, "incomplete: node3: registrar-c does not respond: timeout"},
		{"outside", `echo '{"problems": ["no table"]}'; exit 2`, 2, "incomplete: node3: no table"},
		{"outside wbe", "", 1, `"wbe" in the namespace shop; choose among shop/web`},
		{"outside payments", silent, 2, "timeout cannot tell whether there are calls outside the mesh in the namespace shop"},
		{"outside --since -1m", "", 1, "write a positive duration"},
		{"outside -n Shop", "", 1, `-n "Shop": write the name of a namespace`},
		{top, "", 0, "CALLER DESTINATION PORT OPENED/s UNANSWERED/s " + rates},
		{top + "-A deploy/front", "", 0, "shop " + rates},
		{top + "-o json", "", 0, `"protocol": "tcp", "openedPerSecond": 2, "unansweredPerSecond": 0.2`},
		{top, silent, 2, "calls from node3 are unknown: registrar-c does not respond"},
		{top + "wbe", "", 1, "choose among shop/web"},
		{top + "--by pod", "", 1, "omit --by"},
		{top + "--routes", "", 1, "omit --routes"},
		{top + "--sort p99", "", 1, "omit --sort"},
	} {
		code, out, errText := withKubectl(t, buildOutsideCluster(tt.third), strings.Fields(tt.args)...)
		if code != tt.code || !strings.Contains(strings.Join(strings.Fields(out+errText), " "), tt.want) {
			t.Errorf("%s: exit status %d, want %d and %q in\n%s%s", tt.args, code, tt.code, tt.want, out, errText)
		}
	}
}
