package unreachable

import (
	"context"
	"log/slog"
	"net/netip"
	"testing"
	"testing/synctest"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// fakeService has one caller, whose connection to the first pod stalls in every round. The node's mu guards pods and live.
type fakeService struct {
	fakeNetwork
	// pods is the number of pods, and live is the number of the only pod that responds, or 0.
	pods, live int
}

func buildUpstream(pod int) model.Upstream {
	return model.Upstream{To: netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, byte(pod)}), 5432)}
}

func (*fakeService) ListStalled() ([]Stall, error) {
	return []Stall{{To: buildUpstream(1).To, ForService: true}}, nil
}

func (*fakeService) ListDialed() ([]netip.AddrPort, error) {
	return []netip.AddrPort{netip.MustParseAddrPort("10.96.0.1:15009"), netip.MustParseAddrPort("10.96.0.2:80")}, nil
}

func (s *fakeService) IsSilent(_ context.Context, u model.Upstream) (isSilent bool) {
	s.node.withLock(func() { isSilent = u != buildUpstream(s.live) })
	return isSilent
}

// findDestination gives the second dialed address a pod that is silent too, but to which no connection has stalled.
func (s *fakeService) findDestination(at netip.AddrPort) Destination {
	d := Destination{Service: model.ServiceKey{Namespace: "shop", Name: "db"}}
	if at.Port() == 80 {
		d.Upstreams = []model.Upstream{buildUpstream(255)}
		return d
	}
	s.node.withLock(func() {
		for i := range s.pods {
			d.Upstreams = append(d.Upstreams, buildUpstream(i+1))
		}
	})
	return d
}

func startService(t *testing.T, pods, live int) *fakeService {
	t.Helper()
	f := new(fakeNode)
	s := &fakeService{node: f, pods: pods, live: live}
	go Run(t.Context(), Config{
		Log: slog.New(slog.DiscardHandler), Losses: &f.losses, FindDestination: s.findDestination,
		NewNetwork: func(string) Network { return s },
		ListPods:   func() []model.Pod { return []model.Pod{{Services: model.PodServices{State: model.ServicesOn}}} },
		Report:     func(all []Refusal) { f.withLock(func() { f.reported, f.last = len(all), all }) },
	})
	return s
}

// A service is never refused while one of its pods responds, however many others are silent.
func TestOneLivePodIsEnough(t *testing.T) {
	t.Parallel()
	for _, pods := range []int{2, 20, maxUpstreams} {
		synctest.Test(t, func(t *testing.T) {
			s := startService(t, pods, pods)
			for range 60 {
				s.node.wantRefused(t, 1, 0)
			}
		})
	}
}

// A service whose pods are all silent is refused at the called port. That outlasts the removal of a pod, but not a new pod.
func TestServiceIsRefused(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := startService(t, 10, 0)
		s.node.wantRefused(t, minFailures+1, 1)
		s.node.withLock(func() {
			if r := s.node.last[0]; r.Port != 15009 || r.Service.Name != "db" {
				t.Errorf("got %+v", r)
			}
			s.pods--
		})
		s.node.wantRefused(t, 1, 1)
		s.node.withLock(func() { s.pods++ })
		s.node.wantRefused(t, 1, 0)
	})
}

// The largest service is refused and restored within a few rounds, and a larger one is not tracked.
func TestLargeService(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := startService(t, maxUpstreams, 0)
		s.node.wantRefused(t, 10, 1)
		s.node.withLock(func() { s.live = 77 })
		s.node.wantRefused(t, maxUpstreams/maxProbes, 0)
	})
	synctest.Test(t, func(t *testing.T) { startService(t, maxUpstreams+1, 0).node.wantRefused(t, 60, 0) })
}
