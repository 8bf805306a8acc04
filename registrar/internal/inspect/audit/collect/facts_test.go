package collect

import (
	"encoding/json"
	"errors"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/metrics"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/audit"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/inbound"
	"github.com/portolan-mesh/portolan/registrar/internal/portpair"
)

const trustDomain = "td"

func noon() time.Time { return time.Date(2026, 1, 2, 12, 0, 0, 0, time.UTC) }

func newFacts(node string, pods ...Pod) Facts {
	return Facts{
		Node: node, TrustDomain: trustDomain, Now: noon(), Since: noon().Add(-audit.Window), Pods: pods,
		Calls: metrics.InboundCounts{}, Open: map[OpenCaller]time.Time{},
	}
}

func payments() model.ServiceKey { return model.ServiceKey{Namespace: "shop", Name: "payments"} }

// newPod returns a pod of shop/payments with the HTTP port 8080. An empty rule or dry run stands for none.
func newPod(t *testing.T, name, rule, dryRun string) Pod {
	t.Helper()
	parse := func(key, value string) access.Rule {
		if value == "" {
			return nil
		}
		parsed, err := access.Parse(value, access.Origin{Key: key})
		if err != nil {
			t.Fatal(err)
		}
		return parsed
	}
	return Pod{
		Key: model.AttachmentKey{ContainerID: name}, Namespace: "shop", Name: name, Service: payments(), Since: noon().Add(-24 * time.Hour),
		Ports:  []port.Port{{Number: 8080, Protocol: port.HTTP}},
		Access: model.PodAccess{Rule: parse(annotation.KeyAllow, rule), DryRun: parse(annotation.KeyDryRun, dryRun)},
	}
}

// addPlaintext counts connections as the pod's packet filter does.
func (p *Pod) addPlaintext(address string, number uint16, admitted, refused uint64) {
	add := func(clients []inbound.Client, from netip.Addr) []inbound.Client {
		for i, c := range clients {
			if c.Address == from && c.Port == number {
				clients[i].Admitted, clients[i].Refused = c.Admitted+admitted, c.Refused+refused
				return clients
			}
		}
		return append(clients, inbound.Client{Address: from, Port: number, Admitted: admitted, Refused: refused})
	}
	t := &p.Traffic
	t.Clients, t.Ports = add(t.Clients, netip.MustParseAddr(address)), add(t.Ports, netip.Addr{})
	t.Admitted, t.Refused = t.Admitted+admitted, t.Refused+refused
}

func connectedFrom(address string, number uint16) []inbound.Client {
	return []inbound.Client{{Address: netip.MustParseAddr(address), Port: number, Admitted: 1}}
}

// callFrom returns the call of a ServiceAccount in shop, or of a SPIFFE ID in another mesh, to payments.
func callFrom(caller, number string) stats.Call {
	call := buildCall(payments(), number, "http")
	if call.SourceService = caller; !strings.HasPrefix(caller, "spiffe://") {
		call.SourceNamespace = "shop"
	}
	return call
}

func openFrom(account string, number uint16) OpenCaller {
	return OpenCaller{Service: payments(), Port: number, ID: "spiffe://td/ns/shop/sa/" + account}
}

func wantText(t *testing.T, r audit.Report, want string) {
	t.Helper()
	var got strings.Builder
	if err := r.Print(&got); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(strings.TrimPrefix(want, "\n"), got.String()); diff != "" {
		t.Error(diff)
	}
}

// A report combines completed calls, open connections and plaintext, and survives the way through JSON.
func TestReport(t *testing.T) {
	t.Parallel()
	const rule, dryRun = "8080=ns/shop/sa/a ns/shop/sa/b 10.1.0.0/24; 5432=mesh", "8080=ns/shop/sa/a; 5432=mesh"
	one, two, other := newPod(t, "one", rule, dryRun), newPod(t, "two", rule, dryRun), newPod(t, "other", "", "")
	other.Namespace = "ops"
	one.addPlaintext("10.1.0.7", 8080, 2, 0)
	two.addPlaintext("10.1.0.7", 8080, 3, 0)
	two.addPlaintext("fd00::7", 8080, 0, 4)
	two.Connected = connectedFrom("::ffff:10.2.0.1", 9100)
	f := newFacts("node1", one, two, other)
	f.Calls = metrics.InboundCounts{
		callFrom("a", "8080"): {Passed: 7}, callFrom("b", "8080"): {Passed: 3}, callFrom("c", "8080"): {Passed: 1, Refused: 2},
		callFrom("spiffe://b/ns/shop/sa/a", "8080"): {Refused: 1},
		callFrom("a", ""): {Refused: 1}, buildCall(payments(), "8080", "tcp"): {Passed: 1}, // no port, no identity
	}
	f.Open = map[OpenCaller]time.Time{
		openFrom("db", 5432): noon().Add(-10 * time.Second), openFrom("b", 8080): noon(),
		openFrom("a", 8080): noon().Add(-time.Minute), openFrom("drained", 5432): noon().Add(-time.Minute),
	}
	f.Peers = map[netip.Addr]Peer{netip.MustParseAddr("10.1.0.7"): {Name: "ops/scraper"}}
	built := f.BuildReport("shop")
	var r audit.Report
	encoded, err := json.Marshal(built)
	if err := errors.Join(err, json.Unmarshal(encoded, &r)); err != nil {
		t.Fatal(err)
	}
	wantText(t, audit.Merge(r), `
shop/payments, calls since 2026-01-02 11:00:00 UTC
  port 5432: 5432=mesh (inbound.aether.io/allow on the pod)
    dry run: 5432=mesh (inbound.aether.io/dry-run on the pod)
    ns/shop/sa/db       allowed  connected
    ns/shop/sa/drained  allowed  1 passed, last seen 1m ago
  port 8080: 8080=ns/shop/sa/a ns/shop/sa/b 10.1.0.0/24 (inbound.aether.io/allow on the pod)
    dry run: 8080=ns/shop/sa/a (inbound.aether.io/dry-run on the pod)
    spiffe://b/ns/shop/sa/a                  refused           1 refused
    ns/shop/sa/a                             allowed           7 passed, last seen 1m ago
    ns/shop/sa/b                             would be refused  3 passed, connected
    ns/shop/sa/c                             refused           1 passed, 2 refused
    10.1.0.7 (pod ops/scraper) in plaintext  would be refused  5 passed
    fd00::7 in plaintext                     refused           4 refused
  port 9100: *=anyone (the default)
    10.2.0.1 in plaintext  allowed  connected
  other ports: *=anyone (the default)
`)
	if got := r.Services[0].Ports[1].Plaintext; got != 5 || !r.IsComplete() {
		t.Errorf("port 8080 has %d plaintext connections, and the report has the problems %q", got, r.Problems)
	}
	if all := f.BuildReport(""); len(all.Services) != 2 {
		t.Errorf("the report for all namespaces has %v", all.Services)
	}
}

// The callers that one node remembers are judged by the rules of the pods on other nodes, and the strictest pod decides.
func TestMerge(t *testing.T) {
	t.Parallel()
	left := newFacts("node1")
	left.Calls = metrics.InboundCounts{callFrom("a", "8080"): {Passed: 1}, callFrom("b", "8080"): {Passed: 1}, callFrom("a", "9090"): {Passed: 1}}
	wantText(t, left.BuildReport(""), `
shop/payments, calls since 2026-01-02 11:00:00 UTC
  port 8080: no pod with a known rule
    ns/shop/sa/a  unknown  1 passed
    ns/shop/sa/b  unknown  1 passed
  port 9090: no pod with a known rule
    ns/shop/sa/a  unknown  1 passed
  other ports: no pod with a known rule
`)
	unknown, full := newPod(t, "unknown", "", ""), newPod(t, "full", "*=mesh", "")
	unknown.Access.Unknown, unknown.Err, full.Traffic.Full = true, errors.New("no\ntable"), true
	rolling := newFacts("node2", full, newPod(t, "new", "8080=ns/shop/sa/a; *=mesh", ""), unknown)
	rolling.Since, rolling.Calls[callFrom("a", "8080")] = noon().Add(-time.Minute), metrics.InboundCount{Passed: 2}
	wantText(t, audit.Merge(left.BuildReport(""), rolling.BuildReport(""), audit.Report{Node: "node3", Problems: []string{"down"}, Warnings: []string{"busy"}}), `
the result is incomplete: node3: down
  and shop/payments: pod full has had more plaintext clients than it can record; a new pod starts with an empty list
  and shop/payments: the plaintext clients of pod unknown cannot be read: no table
shop/payments, calls since 2026-01-02 11:59:00 UTC
  port 8080: *=mesh (inbound.aether.io/allow on the pod)
    on other pods: 8080=ns/shop/sa/a (inbound.aether.io/allow on the pod)
    ns/shop/sa/a  allowed  3 passed
    ns/shop/sa/b  refused  1 passed
  port 9090: *=mesh (inbound.aether.io/allow on the pod)
    ns/shop/sa/a  allowed  1 passed
  other ports: *=mesh (inbound.aether.io/allow on the pod)
warning: node3: busy
`)
}

// A pod that Envoy counts under two names has all its callers under the name whose key takes precedence.
func TestPodWithTwoNames(t *testing.T) {
	t.Parallel()
	pod := newPod(t, "one", "", "")
	pod.Services.Name = "billing"
	f := newFacts("node1", pod)
	byService := callFrom("b", "8080")
	byService.DestinationService = "billing"
	f.Calls = metrics.InboundCounts{callFrom("a", "8080"): {Passed: 1}, byService: {Passed: 1}}
	got := f.BuildReport("").Propose(noon())
	if len(got) != 1 || got[0].Key != "allow.inbound.aether.io/billing" || got[0].Value != "8080=ns/shop/sa/a ns/shop/sa/b; *=none" {
		t.Errorf("got %+v", got)
	}
}

func fillTable(table stats.SeriesTable, owner model.ServiceKey) metrics.Limits {
	return metrics.Limits{Full: []metrics.FullTable{{Table: table, Owner: owner}}}
}

// The report says which callers are missing for lack of room. Only missing admitted callers hold back a proposal.
func TestReportNamesLimits(t *testing.T) {
	t.Parallel()
	shop := model.ServiceKey{Namespace: "shop"}
	for want, row := range map[string]struct {
		limits                  metrics.Limits
		refusedFull, isComplete bool
	}{
		"warning: Envoy has reached a limit":                                       {metrics.Limits{Overflowed: true}, false, true},
		"warning: the list of refused callers in the mesh is incomplete":           {fillTable(stats.DeniedSeries, shop), false, true},
		"warning: new refusals at shop/payments are listed without their port":     {fillTable(stats.DeniedPortSeries, payments()), false, true},
		"warning: the list of refused plaintext clients is incomplete for shop/p1": {metrics.Limits{}, true, true},
		"incomplete: Envoy has too many call counters":                             {fillTable(stats.CallSeries, shop), false, false},
	} {
		pod := newPod(t, "p1", "8080=anyone", "")
		pod.addPlaintext("10.0.0.1", 8080, 1, 0)
		pod.Traffic.RefusedFull = row.refusedFull
		facts := newFacts("", pod)
		facts.Limits = row.limits
		report := facts.BuildReport("shop")
		var text, script strings.Builder
		err := errors.Join(report.Print(&text), audit.PrintProposals(&script, report.Propose(noon())))
		if err != nil || !strings.Contains(text.String(), want) || !strings.Contains(script.String(), want) || strings.Contains(script.String(), "\nkubectl") != row.isComplete {
			t.Errorf("want %q, got %v and\n%s\n%s", want, err, &text, &script)
		}
		facts.OpenIncomplete = []string{"shop"}
		if facts.BuildReport("shop").IsComplete() {
			t.Error("the report is complete without some open connections")
		}
		if other := facts.BuildReport("other"); !row.limits.Overflowed && len(other.Warnings) > 0 || !other.IsComplete() {
			t.Errorf("another namespace has the warnings %q and the problems %q", other.Warnings, other.Problems)
		}
	}
}

// A port has the numbers of all Services that lead to it, even if they select only some of the pods.
func TestReportHasServicePorts(t *testing.T) {
	t.Parallel()
	one, two := newPod(t, "one", "8080=mesh", ""), newPod(t, "two", "8080=mesh", "")
	one.Pairs = []portpair.Pair{
		{Service: "payments", Port: 443, Target: 8080}, {Service: "payments", Port: 80, Target: 8080}, {Service: "metrics", Port: 9100, Target: 9100},
	}
	wantText(t, audit.Merge(newFacts("node1", one).BuildReport("shop"), newFacts("node2", two).BuildReport("shop")), `
shop/payments, calls since 2026-01-02 11:00:00 UTC
  port 80,443→8080: 8080=mesh (inbound.aether.io/allow on the pod)
  port 9100: *=anyone (the default)
  other ports: *=anyone (the default)
`)
}
