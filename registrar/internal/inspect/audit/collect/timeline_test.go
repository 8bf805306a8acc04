package collect

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/metrics"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/inbound"
)

// A proposal since some time omits the callers that last passed earlier, even if they were refused since. It keeps the
// calls that are older than the registrar, whose time is unknown.
func TestProposeSince(t *testing.T) {
	t.Parallel()
	var timeline Timeline
	f := newFacts("node1", newPod(t, "one", "", ""))
	for i := range uint64(11) {
		f.Calls = metrics.InboundCounts{
			callFrom("undated", "8080"): {Passed: 1}, callFrom("busy", "8080"): {Passed: i},
			callFrom("gone", "8080"): {Passed: min(i, 2)}, callFrom("revoked", "8080"): {Passed: min(i, 2), Refused: i},
		}
		f.LastCalls = timeline.AddSample(noon().Add(-time.Duration(10-i)*SampleInterval), f.Since, f.Calls)
	}
	r := f.BuildReport("")
	r.KeepSince(noon().Add(-5 * SampleInterval))
	if got := r.Propose(noon())[0]; got.Value != "8080=ns/shop/sa/busy ns/shop/sa/undated; *=none" || len(got.Warnings) != 2 {
		t.Errorf("got %+v", got)
	}
	later := noon().Add(SampleInterval)
	if got := timeline.AddSample(later, noon(), f.Calls)[callFrom("gone", "8080")]; !got.Passed.Equal(later) {
		t.Errorf("the same count in a new Envoy has the times %v", got)
	}
}

// A plaintext client is proposed by identity too, if its next connection will use the mesh and it has not merely
// inherited the address of an earlier client.
func TestProposeIdentityOfPlaintextClient(t *testing.T) {
	t.Parallel()
	address := netip.MustParseAddr("10.1.0.7")
	for _, tt := range []struct {
		isCaptured bool
		created    time.Time
		want       string
	}{
		{true, noon().Add(-2 * time.Hour), "8080=ns/shop/sa/pool 10.1.0.7/32; *=none"},
		{false, noon().Add(-2 * time.Hour), "8080=10.1.0.7/32; *=none"},
		{true, noon(), "8080=10.1.0.7/32; *=none"},
	} {
		pod := newPod(t, "one", "", "")
		pod.Services.State = model.ServicesOn
		pod.Traffic.Clients = []inbound.Client{{Address: address, Port: 8080, Admitted: 1, LastAdmitted: noon().Add(-time.Hour)}}
		f := newFacts("node1", pod)
		f.Peers = map[netip.Addr]Peer{address: {"shop/pool", model.Identity{TrustDomain: trustDomain, Namespace: "shop", Account: "pool"}, tt.isCaptured, noon()}}
		r := f.BuildReport("")
		// A registrar does not know when the pod was created.
		const doubt = "earlier pods may have made the calls: shop/pool (10.1.0.7)"
		if got := formatScript(t, r.Propose(noon())); !strings.Contains(got, doubt) {
			t.Errorf("%+v: the node's proposal lacks %q:\n%s", tt, doubt, got)
		}
		r.NamePods(func(a netip.Addr) (string, time.Time) { return f.Peers[a].Name, tt.created })
		if got := r.Propose(noon()); got[0].Value != tt.want || strings.Contains(formatScript(t, got), doubt) {
			t.Errorf("%+v: got %+v", tt, got)
		}
	}
}
