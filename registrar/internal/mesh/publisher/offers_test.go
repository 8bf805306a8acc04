package publisher

import (
	"context"
	"errors"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	resourcev3 "github.com/envoyproxy/go-control-plane/pkg/resource/v3"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/xdstest"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/projection"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

var paymentsToB = model.Export{Peer: "mesh-b", TrustDomain: "mesh-b.example", Service: payments}

// offering is a publisher with one healthy pod of payments, a peer, and a clock that the test advances.
type offering struct {
	*fixture
	t       *testing.T
	now     shiftedClock
	stopped atomic.Bool // Envoy's workers have not started
}

func startOffering(t *testing.T) *offering {
	t.Helper()
	f := &offering{t: t}
	checkWorkers := func(context.Context) error {
		if f.stopped.Load() {
			return errors.New("no workers")
		}
		return nil
	}
	f.fixture = startFixture(t, func(c *Config) { c.Now, c.CheckWorkers = f.now.Now, checkWorkers })
	f.upsertPod("c1-eth0", "10.1.0.9", 8080, "8080")
	must(t, f.AwaitProjected(t.Context(), []string{"c1-eth0"}))
	f.SetPeers([]model.Peer{meshB})
	return f
}

// awaitReport advances the clock until a service is reported.
func (f *offering) awaitReport() projection.Served {
	f.t.Helper()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for deadline := time.Now().Add(waitTimeout); time.Now().Before(deadline); {
		select {
		case changed := <-f.offered:
			return changed[0]
		case <-tick.C:
			f.now.advance(unreadyDelay)
			f.exports.kick.Send()
		}
	}
	f.t.Fatal("no service was reported")
	return projection.Served{}
}

// wantUnready fails the test if the service is offered before it is reported with this reason.
func (f *offering) wantUnready(reason string) {
	f.t.Helper()
	for {
		switch got := f.awaitReport().Unready; {
		case got == "":
			f.t.Fatalf("the service is offered, want it to wait with %q", reason)
		case strings.Contains(got, reason):
			return
		}
	}
}

func (f *offering) wantOffered() {
	f.t.Helper()
	if got := f.offered.next(f.t); got != "default/payments 8080 [{8080 http}] 1 identities" {
		f.t.Fatalf("got %s", got)
	}
}

// Envoy acknowledges a pod's new filter chain immediately, but uses it only when it has the peer's roots.
func TestOfferWaitsForPodChain(t *testing.T) {
	t.Parallel()
	f := startOffering(t)
	ads, _ := f.connectEnvoy(t, nil)
	pod := clientPod("c1")
	pod.Service, pod.Default, pod.Ports = payments, 8080, []port.Port{{Number: 8080, Protocol: port.HTTP}}
	f.AddPod(pod)
	must(t, f.AwaitReady(t.Context()))
	f.SetExports([]model.Export{paymentsToB})
	roots := resource.BundleSecret(meshB.TrustDomain)
	f.wantUnready(roots)
	must(t, ads.Subscribe(resourcev3.SecretType, roots))
	f.wantOffered()
}

// Nothing is offered without an Envoy, however long that lasts, nor before its workers have started.
func TestOfferWaitsForEnvoy(t *testing.T) {
	t.Parallel()
	f := startOffering(t)
	f.stopped.Store(true)
	f.SetExports([]model.Export{paymentsToB})
	f.wantUnready("no Envoy is connected")
	f.connectEnvoy(t, nil)
	f.wantUnready("no workers")
	f.stopped.Store(false)
	f.wantOffered()
}

// A service is not offered if Envoy rejects the ingress, but it can still be withdrawn.
func TestOfferWithRejectedIngress(t *testing.T) {
	t.Parallel()
	f := startOffering(t)
	f.connectEnvoy(t, func(resp *discoveryv3.DeltaDiscoveryResponse) xdstest.Reply {
		if resp.GetTypeUrl() == resourcev3.ListenerType && len(resp.GetResources()) > 0 {
			return xdstest.Nack("Address already in use")
		}
		return xdstest.Ack()
	})
	must(t, f.AwaitReady(t.Context()))
	f.SetExports([]model.Export{paymentsToB})
	f.wantUnready("Address already in use")
	f.SetExports(nil)
	if got := f.awaitReport(); got.Unready != "" || len(got.Exports) > 0 {
		t.Errorf("after the withdrawal: %+v", got)
	}
}

// A cleartext port needs the ingress certificate, and its listener warms until it has its routes.
func TestOfferWaitsForCleartext(t *testing.T) {
	t.Parallel()
	f := startOffering(t)
	ads, _ := f.connectEnvoy(t, nil)
	must(t, f.AwaitReady(t.Context()))
	export := paymentsToB
	export.Cleartext = &model.Cleartext{HTTP: 15480, Callers: []netip.Prefix{netip.MustParsePrefix("198.51.100.0/24")}}
	f.SetExports([]model.Export{export})
	f.wantUnready("the ingress has no certificate")
	f.SetSVID(ingressOf(domain), []byte("chain"), []byte("key"))
	must(t, ads.Subscribe(resourcev3.SecretType, resource.OutboundSecret(ingressOf(domain))))
	routes := resource.CleartextRoutesName("mesh-b")
	f.wantUnready(routes)
	must(t, ads.Subscribe(resourcev3.RouteType, routes))
	f.wantOffered()
}

// An Envoy that has the tombstone of a withdrawn port closes connections until it has the cluster's endpoints.
func TestOfferWaitsForReplacedTombstone(t *testing.T) {
	t.Parallel()
	f := startOffering(t)
	ads, odcds := f.connectEnvoy(t, nil)
	must(t, odcds.Subscribe(resourcev3.ClusterType, exportName("8080")))
	waitFor(t, odcds, resourcev3.ClusterType, "the tombstone", isRefused(t, exportName("8080")))
	must(t, f.AwaitReady(t.Context()))
	f.SetExports([]model.Export{paymentsToB})
	f.wantUnready(exportName("8080"))
	must(t, ads.Subscribe(resourcev3.EndpointType, exportName("8080")))
	f.wantOffered()
}

// The ingress has no resources for an export until its peer is set, so the export is not confirmed before that.
func TestOfferWaitsForPeer(t *testing.T) {
	t.Parallel()
	f := startOffering(t)
	f.connectEnvoy(t, nil)
	f.SetPeers(nil)
	f.SetExports([]model.Export{paymentsToB})
	if got := f.awaitReport().Exports; len(got) > 0 {
		t.Errorf("confirmed without a peer: %v", got)
	}
	f.SetPeers([]model.Peer{meshB})
	if got := f.awaitReport().Exports; len(got) != 1 {
		t.Errorf("with the peer: %v", got)
	}
}
