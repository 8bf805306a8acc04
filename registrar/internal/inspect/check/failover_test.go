package check

import (
	"maps"
	"net/netip"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/netpath"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const peerRules = "failover note: shop/payments: this mesh's access rule and rate limits do not apply to calls that fail over, so set them in mesh-a too"

func newFailoverFacts(f status.Failover) NodeFacts {
	f.Peer, f.Service = "mesh-a", "shop/payments"
	return NodeFacts{Status: status.Document{KubeServices: []status.KubeService{
		{Service: "shop/payments", Carried: true, Ports: []status.KubeServicePort{{Port: 80}, {Port: 5432, Failover: &f}}},
	}}}
}

// An offer without TLS fails the check. The other obstacles are warnings, and an import is neither.
func TestFailovers(t *testing.T) {
	t.Parallel()
	const unusable = "shop/payments: port 5432 cannot fail over to mesh-a, because "
	wantOutput(t, NodeFacts{}, "^(failover|exports)")
	for _, tt := range []struct {
		failover status.Failover
		want     string
	}{
		{status.Failover{Active: true, IsImport: true}, "ok"},
		{status.Failover{Obstacle: status.WithoutTLS}, "FAILED: " + unusable + "mesh-a offers port 5432 of payments.shop.svc only without TLS"},
		{status.Failover{Obstacle: status.NotOffered}, "warning: " + unusable + "mesh-a does not offer port 5432 of payments.shop.svc"},
		{status.Failover{Obstacle: status.NoIngress}, "warning: " + unusable + "the hostname of its ingress has no address"},
		{status.Failover{Obstacle: status.PeerNotReady}, "warning: " + unusable + "port 5432 of payments.shop.svc has no ready pod in mesh-a"},
	} {
		wantOutput(t, newFailoverFacts(tt.failover), "^failover", "failover "+tt.want)
	}
}

// A usable failover gets a note about the peer's rules. One that is in use gets a warning with its cause too.
func TestUsableFailovers(t *testing.T) {
	t.Parallel()
	const active = "failover warning: shop/payments: port 5432 has failed over to mesh-a, because "
	wantOutput(t, newFailoverFacts(status.Failover{}), "^failover", "failover ok", peerRules)
	f := newFailoverFacts(status.Failover{Active: true})
	wantOutput(t, f, "^failover", active+"it has no ready pod here", peerRules)
	f.Status.KubeServices[0].Lost = []string{"shop/payments-1"}
	wantOutput(t, f, "^failover", active+"the ServiceEndpoints of its ready pods are missing: check the registrars on the nodes of shop/payments-1", peerRules)
}

// An unknown peer fails the check once for all ports of a Service, and the finding names the peers that exist.
func TestUnknownFailoverPeer(t *testing.T) {
	t.Parallel()
	const unknown = "failover FAILED: shop/payments cannot fail over to mesh-a, because no peer has that name: "
	f := newFailoverFacts(status.Failover{Obstacle: status.UnknownPeer})
	ports := f.Status.KubeServices[0].Ports
	ports[0].Failover = ports[1].Failover
	wantOutput(t, f, "^failover", unknown+"this mesh has no peers: correct "+annotation.KeyFailover)
	f.Status.Federation = &status.Federation{Peers: []status.Peer{{Name: "west"}, {Name: "east"}}}
	wantOutput(t, f, "^failover", unknown+"this mesh federates with east, west: correct "+annotation.KeyFailover)
}

// The annotation has no effect in a namespace without the label, which would otherwise go unnoticed until an outage.
func TestUnlabeledFailover(t *testing.T) {
	t.Parallel()
	wantOutput(t, NodeFacts{UnlabeledFailovers: []model.ServiceKey{{Namespace: "billing", Name: "ledger"}}}, "^failover",
		"failover warning: billing/ledger cannot fail over, because its namespace does not have the label aether.io/services=true: label the namespace")
}

// All nodes report the same state of a failover or an export, which the kubectl plugin prints once.
func TestMergeFailovers(t *testing.T) {
	t.Parallel()
	f := newFailoverFacts(status.Failover{Obstacle: status.UnknownPeer})
	f.Status.Federation = &status.Federation{Peers: []status.Peer{{Name: "mesh-b", Offers: []status.Offer{{Service: "ledger.shop.svc", Problems: []model.Problem{{Cause: "no ready pod"}}}}}}}
	cluster := ClusterFacts{Nodes: []NodeReport{{Node: kubectl.Node{Name: "node1"}, Results: f.Check()}, {Node: kubectl.Node{Name: "node2"}, Results: f.Check()}}}
	got := map[string]int{}
	for _, r := range cluster.mergeResults() {
		if strings.HasSuffix(r.Name, "failover") || strings.HasSuffix(r.Name, "exports") {
			got[r.Name] += len(r.Problems) + len(r.Warnings)
		}
	}
	if want := map[string]int{"failover": 1, "exports": 1}; !maps.Equal(got, want) {
		t.Errorf("got these numbers of findings: %v, want %v", got, want)
	}
}

// A caller that cannot connect to the ingress gets a warning. Any other pod with an egress policy gets a note.
func TestIngressTests(t *testing.T) {
	t.Parallel()
	blocked := netpath.Attempt{
		From: "shop/web-1", Peer: "mesh-a", Address: netip.MustParseAddrPort("192.0.2.1:15443"), Result: model.DialTimedOut,
		Diagnosis: &netpath.Diagnosis{Egress: model.PolicyEffect{Limiting: []string{"internal"}}},
	}
	f, open := newFailoverFacts(status.Failover{}), blocked
	open.Result, open.Diagnosis = model.DialConnected, nil
	f.Ingresses = []IngressTest{{Attempt: blocked, Called: "shop/payments", Policy: "internal"}}
	wantOutput(t, f, "^failover", "failover warning: shop/payments cannot fail over for shop/web-1, because the connection to the ingress of mesh-a timed out: "+
		"the policy internal may restrict the pod's egress: allow TCP to 192.0.2.1:15443 from shop/web-1", peerRules)
	f.Ingresses = []IngressTest{{Attempt: blocked, Policy: "internal"}, {Attempt: open, Called: "shop/payments", Policy: "internal"}, {Attempt: open, Called: "shop/payments"}}
	wantOutput(t, f, "^failover", "failover ok", peerRules, "failover note: shop/web-1 has made no recent call", "failover note: NetworkPolicy internal restricts the egress of shop/web-1")
}

// The exporting mesh fails unless the rule has an entry for the target port, and warns unless that admits some identity of the peer.
func TestExportedPods(t *testing.T) {
	t.Parallel()
	const omitted = "exports warning: payments.shop.svc: the access rule of shop/payments admits no identity of mesh-b to port 8080: "
	const missing = "exports FAILED: payments.shop.svc: the pods of shop/payments refuse the calls of mesh-b, because their access rule has no entry for port 8080"
	for _, tt := range []struct {
		rule, policy string
		want         []string
	}{
		{"", "", []string{missing}},
		{"strict", "", []string{missing}},
		{"80=none", "", []string{missing}},
		{"*=anyone", "", []string{"exports ok"}},
		{"8080=mesh", "", []string{"exports ok"}},
		{"8080=spiffe://b.example/*", "", []string{"exports ok"}},
		{"8080=none; 8080 GET /x=spiffe://b.example/ns/shop/sa/web", "", []string{"exports ok"}},
		{"8080=ns/shop/sa/web", "", []string{omitted + "ns/shop/sa/web means this mesh only: add spiffe://b.example/ns/shop/sa/web to the port's entry"}},
		{"*=spiffe://b.example.org/ns/shop/sa/web 10.0.0.0/8", "", []string{omitted + "add spiffe://b.example/ns/NAMESPACE/sa/ACCOUNT"}},
		{"8080=mesh", "lock", []string{"exports ok", "exports note: payments.shop.svc: NetworkPolicy lock must allow TCP port 15008 from the nodes"}},
	} {
		e := ExportedPod{
			Workload: "shop/payments", Policy: tt.policy,
			Exports: []model.PodExport{{Service: "payments.shop.svc", Peer: "mesh-b", TrustDomain: "b.example", Port: 8080, NeedsEntry: true}},
		}
		if tt.rule == "strict" {
			e.Rule = access.Rule{{Port: access.OtherPorts, Callers: access.Callers{Mesh: true}, Origin: access.Origin{Key: annotation.KeyStrict}}}
		} else if tt.rule != "" {
			var err error
			if e.Rule, err = access.Parse(tt.rule, access.Origin{Key: annotation.KeyAllow}); err != nil {
				t.Fatal(err)
			}
		}
		wantOutput(t, NodeFacts{Exported: []ExportedPod{e, e}}, "^exports", tt.want...)
	}
}

// The check repeats the problems of exported Kubernetes Services, and not those of mesh hostnames.
func TestExportProblems(t *testing.T) {
	t.Parallel()
	problems := []model.Problem{{Cause: "the namespace shop has no Service payments", Fix: "check the name"}}
	peer := status.Peer{Name: "mesh-b", Offers: []status.Offer{{Service: "payments.shop", Problems: problems}, {Service: "payments.shop.svc", Problems: problems}}}
	wantOutput(t, NodeFacts{Status: status.Document{Federation: &status.Federation{Peers: []status.Peer{peer}}}}, "^exports",
		"exports warning: the export of payments.shop.svc to mesh-b has a problem: the namespace shop has no Service payments: check the name")
}
