package export

import (
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// A ready pod with a new identity gets no connections until the peers know the identity, unless no other pod can take them. A pod
// with a known identity never waits.
func TestNewIdentityWaits(t *testing.T) {
	t.Parallel()
	next := netip.MustParseAddr("10.1.0.2")
	ready, draining, stopped := model.SliceEndpoint{Ready: true, Serving: true}, model.SliceEndpoint{Serving: true, Terminating: true}, model.SliceEndpoint{Terminating: true}
	for name, tt := range map[string]struct {
		account string
		// old lists the first pod's conditions, one after the other. The second pod is ready at the last.
		old  []model.SliceEndpoint
		want netip.Addr
	}{
		"ready":            {"new", []model.SliceEndpoint{ready}, address},
		"draining":         {"new", []model.SliceEndpoint{draining}, address},
		"stopped":          {"new", []model.SliceEndpoint{stopped}, next},
		"already unlisted": {"new", []model.SliceEndpoint{draining, draining}, next},
		"same account":     {"pay", []model.SliceEndpoint{draining}, next},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t, model.ServicePort{Number: 80})
			f.list(8080, true)
			f.engine.SetRecord(model.Endpoint{
				UID: "b", PodName: "b", Addresses: []netip.Addr{next}, Metadata: map[string]string{model.ServicesKey: "true"},
				Identity: model.Identity{TrustDomain: "td", Namespace: "shop", Account: tt.account},
			})
			var s Service
			for i, old := range tt.old {
				old.Address = address
				f.engine.Apply(services.Batch{Slices: []model.EndpointSlice{{
					Key: model.SliceKey{Namespace: "shop", Name: "pay"}, Service: "pay", Ports: []model.ServicePort{{Number: 8080}},
					Endpoints: []model.SliceEndpoint{old, {Address: next, Ready: i == len(tt.old)-1}},
				}}})
				f.MarkAll()
				s = f.TakeChanged()[0]
			}
			if got := s.ListReady(80); len(got) != 1 || got[0].Addr != tt.want || s.HeldUntil.IsZero() != (tt.want == next) || len(s.Served.Ready) != 1 {
				t.Errorf("%s: the ingress has %v until %v, want %s", name, got, s.HeldUntil, tt.want)
			}
			if !s.Endpoints[next][0].Open || !s.Endpoints[tt.want][0].Open {
				t.Errorf("%s: a pod that is ready or in use is closed: %v", name, s.Endpoints)
			}
			time.Sleep(offerDelay)
			f.MarkAll()
			if s = f.TakeChanged()[0]; !s.Endpoints[next][0].Ready || s.Endpoints[address][0].Ready != tt.old[0].Ready || !s.HeldUntil.IsZero() {
				t.Errorf("%s: after the delay, got %+v", name, s)
			}
		})
	}
}
