package kubectlplugin

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// runReplayed runs the plugin against a new cluster, and returns its output.
func runReplayed(t *testing.T, mesh replayMesh, args string) (*replayCluster, string) {
	t.Helper()
	c := startReplay(t, mesh)
	var out, errText bytes.Buffer
	if code := run(c.program, strings.Fields(pluginName+" "+args), &out, &errText); code != 0 {
		t.Fatalf("%s: exit status %d\n%s%s", args, code, &out, &errText)
	}
	return c, out.String()
}

// In a cluster of 100 nodes, a question about a small namespace costs little more than the queries that it cannot avoid. Each query
// of a node is two requests, and 6 kB for kubectl's look at the registrar's pod.
func TestCost(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		nodeKB, apiKB, requests int64
		want                    string
	}{
		"top":         {1000, 2700, 402, "Calls from shop to other namespaces"}, // complete readings have 58 MB
		"access":      {40, 2100, 205, "10.1.7.207 (pod team-39/app-399-"},
		"status-node": {150, 25, 4, "app-0"},
		"explain":     {20, 250, 36, "reaches shop/app-1:8080"},
		"reconnect":   {1, 1600, 23, "after inspecting 10 pods"},
		"tap":         {0, 70, 12, ""},
		"fault":       {0, 80, 14, "now get status 503"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			i := slices.IndexFunc(replayedCommands, func(command [2]string) bool { return command[0] == name })
			c, out := runReplayed(t, replayMesh{nodes: 100}, replayedCommands[i][1])
			if !strings.Contains(out, tt.want) {
				t.Errorf("no %q in\n%s", tt.want, out)
			}
			if nodeKB, apiKB := c.nodeBytes.Load()/1000, c.apiBytes.Load()/1000; nodeKB > tt.nodeKB || apiKB > tt.apiKB || c.requests.Load() > tt.requests {
				t.Errorf("got %d kB from the nodes, %d kB from the API and %d requests; want at most %+v", nodeKB, apiKB, c.requests.Load(), tt)
			}
		})
	}
}

// During an upgrade, the answers are the same, and each old registrar costs one more query.
func TestCostOfOldRegistrars(t *testing.T) {
	t.Parallel()
	for args, extra := range map[string]int64{"top -n shop --by caller --interval=1ms": 7, "explain -n shop deploy/app-0 app-1.aether.internal:8080": 2} {
		current, want := runReplayed(t, replayMesh{nodes: 10}, args)
		mixed, got := runReplayed(t, replayMesh{nodes: 10, oldNodes: 7}, args)
		if diff := cmp.Diff(want, got); diff != "" || mixed.execs.Load() != current.execs.Load()+extra {
			t.Errorf("%s: %d queries instead of %d, -current +mixed:\n%s", args, mixed.execs.Load(), current.execs.Load(), diff)
		}
	}
}

// top starts again if it needs another namespace than it has asked for. Otherwise it takes two readings.
func TestTopScope(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		args, same           string
		routedFrom, readings uint64
	}{
		{"deploy/app-1", "-A app-1", 0, 2},
		{"-n shop deploy/app-1", "-A app-1", 0, 2},
		{"ns/team-1/sa/default", "-A ns/team-1/sa/default", 0, 2},
		{"-n shop 10.96.0.11", "-A app-11", 0, 3},
		{"-n shop app-0", "-A app-0", 1, 3},
		{"-n shop app-0", "-A app-0", 2, 4},
	} {
		readRows := func(args string) (*replayCluster, string) {
			c, out := runReplayed(t, replayMesh{nodes: 3, routedFrom: tt.routedFrom}, "top --interval=1ms -o json "+args)
			_, rows, _ := strings.Cut(out, `"rows"`)
			return c, rows
		}
		c, got := readRows(tt.args)
		_, want := readRows(tt.same)
		if diff := cmp.Diff(want, got); diff != "" || !strings.Contains(got, "p95Milliseconds") || c.rounds[0].Load() != tt.readings {
			t.Errorf("%s: %d readings, -all +selected:\n%s", tt.args, c.rounds[0].Load(), diff)
		}
	}
}
