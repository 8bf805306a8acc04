package outside

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

func at(age time.Duration) time.Time { return time.Date(2026, 1, 2, 12, 0, 0, 0, time.UTC).Add(-age) }

func newKey(caller string, kind model.OutsideKind, destination string, port uint16, protocol string) model.OutsideKey {
	return model.OutsideKey{Namespace: "shop", Caller: caller, Kind: kind, Destination: destination, Port: port, Protocol: protocol}
}

func newReport() model.OutsideReport {
	return model.OutsideReport{
		Time: at(0), Since: at(48 * time.Hour), Pods: 4,
		PodCallers: map[string]string{
			"shop/pay-v2-7d9f58b6c-abcde": "payments", "shop/web-6c4b9d7f5-fghij": "web", "shop/web-db-0": "cache", "shop/web-migrate-q8z4n": "payments",
			"shop/web-0": "cache", "shop/idle-0": "idle",
		},
		Calls: []model.OutsideCalls{
			{OutsideKey: newKey("cache", model.OutsideAddress, "192.0.2.9", 6379, "tcp"), Open: 1},
			{OutsideKey: newKey("job", model.OutsideOther, "", 0, ""), Opened: 7, LastSeen: at(5 * time.Hour)},
			{OutsideKey: newKey("payments", model.OutsideHost, "db.example.net", 5432, "tcp"), Opened: 10, Open: 10, LastSeen: at(3 * time.Hour), OtherHosts: []string{"a.example.net", "b.example.net"}},
			{OutsideKey: newKey("web", model.OutsideHost, "hooks.example.org", 443, "tcp"), Opened: 12, Unanswered: 12, LastSeen: at(0), LastUnanswered: at(3 * time.Minute)},
			{OutsideKey: newKey("web", model.OutsideService, "legacy/inventory", 80, "tcp"), Opened: 96, Open: 1, LastSeen: at(time.Minute)},
			{OutsideKey: newKey("web", model.OutsideAddress, "192.0.2.7", 8125, "udp"), Opened: 3, LastSeen: at(14 * time.Minute)},
		},
	}
}

func printReport(t *testing.T, q Query, r model.OutsideReport) string {
	t.Helper()
	var out strings.Builder
	if err := q.Print(&out, r); err != nil {
		t.Fatal(err)
	}
	return out.String()
}

// Merge adds up equal keys, unites their details, and names the nodes of each problem.
func TestMerge(t *testing.T) {
	t.Parallel()
	a, b := netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("192.0.2.2")
	tcp, udp := newKey("web", model.OutsideHost, "x.test", 443, "tcp"), newKey("web", model.OutsideHost, "x.test", 443, "udp")
	got := Merge([]model.OutsideReport{
		{Node: "n1", Time: at(0), Since: at(time.Hour), Pods: 1, PodCallers: map[string]string{"shop/web-0": "web"}, Calls: []model.OutsideCalls{
			{OutsideKey: udp, Opened: 1},
			{OutsideKey: tcp, Opened: 5, Unanswered: 1, Open: 2, LastSeen: at(0), Addresses: []netip.Addr{b}, OtherHosts: []string{"z.test"}},
		}},
		{Node: "n2", Since: at(time.Minute), Pods: 2, Problems: []string{"no table"}, Calls: []model.OutsideCalls{
			{OutsideKey: tcp, Opened: 3, Unanswered: 2, Open: 1, LastSeen: at(time.Minute), LastUnanswered: at(time.Hour), Addresses: []netip.Addr{a, b}, OtherHosts: []string{"y.test", "z.test"}},
		}},
		{Node: "n3", Disabled: true},
		{Node: "n4", Disabled: true},
	})
	want := model.OutsideReport{
		Time: at(0), Since: at(time.Minute), Pods: 3, PodCallers: map[string]string{"shop/web-0": "web"},
		Problems: []string{"n2: no table", "n3, n4: " + disabledProblem},
		Calls: []model.OutsideCalls{
			{OutsideKey: tcp, Opened: 8, Unanswered: 3, Open: 3, LastSeen: at(0), LastUnanswered: at(time.Hour), Addresses: []netip.Addr{a, b}, OtherHosts: []string{"y.test", "z.test"}},
			{OutsideKey: udp, Opened: 1},
		},
	}
	if diff := cmp.Diff(want, got, cmpopts.EquateComparable(netip.Addr{})); diff != "" {
		t.Error(diff)
	}
}

// Unanswered rows come first, unknown values are dashes, and notes explain the special rows.
func TestPrint(t *testing.T) {
	t.Parallel()
	const want = `CALLER    DESTINATION               PORT        OPENED  UNANSWERED  OPEN  LAST SEEN
web       hooks.example.org         443             12          12     0  <2m ago
cache     192.0.2.9                 6379             0           0     1  -
job       other                     -                7           -     -  5h ago
payments  db.example.net            5432            10           0    10  3h ago
web       Service legacy/inventory  80              96           0     1  <2m ago
web       192.0.2.7                 8125/udp         3           -     -  14m ago

unanswered: a policy, a firewall or a closed port stopped connections to hooks.example.org port 443, most recently 3m ago
shared address: calls from payments to db.example.net may also be to a.example.net, b.example.net
other: calls beyond the limit of destinations for a pod, a workload or a node, so the list of destinations is incomplete
`
	if diff := cmp.Diff(want, printReport(t, Query{Namespace: "shop"}, newReport())); diff != "" {
		t.Error(diff)
	}
}

// An empty result gives its reason, a recent start is mentioned, and a node's text cannot add lines or escape sequences.
func TestPrintNotes(t *testing.T) {
	t.Parallel()
	const hostile = "a\n\tb\x1b[2J"
	shop := Query{Namespace: "shop"}
	for _, tt := range []struct {
		q    Query
		r    model.OutsideReport
		want string
	}{
		{shop, model.OutsideReport{}, "no mesh pods in the namespace shop: "},
		{Query{}, model.OutsideReport{}, "no mesh pods: "},
		{Query{Namespace: "shop", Since: time.Minute}, model.OutsideReport{Pods: 2}, "found no calls outside the mesh from 2 mesh pods in the namespace shop within 1m0s; DNS lookups are not counted"},
		{shop, model.OutsideReport{Disabled: true}, "the result is incomplete: " + disabledProblem + "\ncannot tell whether there are calls outside the mesh in the namespace shop\n"},
		{shop, model.OutsideReport{Pods: 1, Time: at(0), Since: at(5 * time.Minute)}, "\nearlier calls may be missing: a registrar started 5m ago"},
		{shop, model.OutsideReport{Calls: newReport().Calls}, "\nno mesh pods: these calls are from pods that were deleted"},
		{shop, model.OutsideReport{Problems: []string{hostile}}, "the result is incomplete: a b?[2J\n"},
		{Query{}, model.OutsideReport{Calls: []model.OutsideCalls{{Namespace: hostile, Caller: hostile, Destination: hostile}}}, "\na b?[2J    a b?[2J  a b?[2J  "},
	} {
		if got := printReport(t, tt.q, tt.r); !strings.Contains(got, tt.want) {
			t.Errorf("%q is not in\n%s", tt.want, got)
		}
	}
}

// A workload selects its caller's rows by the caller's name or by the names of its pods.
func TestSelectWorkload(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"web": "web", "shop/web": "web", "svc/web": "web", "deploy/web": "web", "sts/web": "cache", "web-0": "cache", "pod/web-0": "cache",
		"pay-v2": "payments", "deployment.apps/pay-v2": "payments", "job/job": "job", "cronjob/pay-v2": "payments", "idle": "",
		"paymnets":   `error: found no mesh pod and no calls of the workload "paymnets" in the namespace shop; choose among shop/payments, shop/cache, shop/idle, shop/job and shop/web`,
		"deploy/pay": `error: found no mesh pod and no calls of the workload "pay" in the namespace shop; choose among shop/payments, shop/cache, shop/idle, shop/job and shop/web`,
		"ops/web":    "error: ops/web names the namespace ops, but -n is shop: write only web, or a workload such as deploy/web",
		"a.test:443": "error: the argument must be the calling workload: write NAME, NAMESPACE/NAME, or a form such as deploy/orders",
	} {
		q, r := Query{Namespace: "shop"}, model.OutsideReport{}
		err := q.SetWorkload(text)
		if err == nil {
			r, err = q.Select(newReport())
		}
		var callers []string
		for _, c := range r.Calls {
			callers = append(callers, c.Caller)
		}
		got := strings.Join(slices.Compact(callers), " ")
		if err != nil {
			got = "error: " + err.Error()
		}
		if got != want {
			t.Errorf("%s: got %q, want %q", text, got, want)
		}
	}
}

// Since goes by the nodes' clock, and keeps old rows that have open connections.
func TestSelectSince(t *testing.T) {
	t.Parallel()
	r, err := Query{Since: 10 * time.Minute}.Select(newReport())
	var got []string
	for _, c := range r.Calls {
		got = append(got, c.Destination)
	}
	if want := []string{"192.0.2.9", "db.example.net", "hooks.example.org", "legacy/inventory"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}
