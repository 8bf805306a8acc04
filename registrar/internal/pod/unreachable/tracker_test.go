package unreachable

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/fairshare"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// fakeNode has pods whose connections have stalled once. mu guards the other fields.
type fakeNode struct {
	mu       sync.Mutex
	state    model.ServicesState
	owner    string
	responds bool
	refused  int
	// reported is the length of the last report.
	reported int
	last     []Refusal
	stop     func()
	// others are listed after the pods of startNode.
	others []model.Pod
	losses fairshare.Losses
}

type fakeNetwork struct {
	node             *fakeNode
	stalled, refused int
}

func (n *fakeNetwork) ListStalled() (out []Stall, _ error) {
	for ; n.stalled > 0; n.stalled-- {
		out = append(out, Stall{To: netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, byte(n.stalled)}), uint16(15008+n.stalled)), ForPodIP: true})
	}
	return out, nil
}

func (*fakeNetwork) ListDialed() ([]netip.AddrPort, error) { return nil, nil }

func (n *fakeNetwork) IsSilent(context.Context, model.Upstream) (isSilent bool) {
	n.node.withLock(func() { isSilent = !n.node.responds })
	return isSilent
}

func (n *fakeNetwork) Refuse(_ model.Pod, addresses []netip.AddrPort) error {
	n.node.withLock(func() { n.node.refused += len(addresses) - n.refused })
	n.refused = len(addresses)
	return nil
}

func (*fakeNetwork) Close() {}

func (f *fakeNode) withLock(fn func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	fn()
}

func startNode(t *testing.T, pods, stalled int) *fakeNode {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	f := &fakeNode{state: model.ServicesOn, owner: "old", stop: cancel}
	go Run(ctx, Config{
		Log:        slog.New(slog.DiscardHandler),
		Losses:     &f.losses,
		NewNetwork: func(string) Network { return &fakeNetwork{node: f, stalled: stalled} },
		Report:     func(all []Refusal) { f.withLock(func() { f.reported, f.last = len(all), all }) },
		FindDestination: func(at netip.AddrPort) (d Destination) {
			f.mu.Lock()
			defer f.mu.Unlock()
			if f.owner != "" {
				d.Upstreams = []model.Upstream{{To: at, PodUID: f.owner}}
			}
			return d
		},
		ListPods: func() (out []model.Pod) {
			f.mu.Lock()
			defer f.mu.Unlock()
			for i := range pods {
				out = append(out, model.Pod{Netns: fmt.Sprint(i), Services: model.PodServices{State: f.state}})
			}
			return append(out, f.others...)
		},
	})
	f.wantRefused(t, minFailures, 0)
	return f
}

func (f *fakeNode) wantRefused(t *testing.T, rounds, want int) {
	t.Helper()
	time.Sleep(time.Duration(rounds) * roundInterval) // fake time
	synctest.Wait()
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.refused != want || f.reported != want {
		t.Errorf("%d refusals and %d reported after %d rounds, want %d", f.refused, f.reported, rounds, want)
	}
}

// A refusal is removed in the first round after its evidence is gone.
func TestRefusalIsRemoved(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*fakeNode){
		"response":          func(f *fakeNode) { f.responds = true },
		"reused address":    func(f *fakeNode) { f.owner = "new" },
		"deleted pod":       func(f *fakeNode) { f.owner = "" },
		"caller has left":   func(f *fakeNode) { f.state = model.ServicesStandby },
		"registrar stopped": func(f *fakeNode) { f.stop() },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := startNode(t, 1, 1)
				f.wantRefused(t, 1, 1)
				f.withLock(func() { change(f) })
				f.wantRefused(t, 1, 0)
			})
		})
	}
}

// lossyNetwork has a stalled connection in every round, and only every third probe gets a response.
type lossyNetwork struct {
	fakeNetwork
	probes int
}

func (n *lossyNetwork) ListStalled() ([]Stall, error) {
	n.stalled = 1
	return n.fakeNetwork.ListStalled()
}

func (n *lossyNetwork) IsSilent(context.Context, model.Upstream) bool {
	n.probes++
	return n.probes%3 != 0
}

// A network that loses two of three SYNs gets no address refused.
func TestLossyPathIsNotRefused(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		network := &lossyNetwork{node: new(fakeNode)}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		Run(ctx, Config{
			Log: slog.New(slog.DiscardHandler), Losses: new(fairshare.Losses),
			NewNetwork:      func(string) Network { return network },
			FindDestination: func(at netip.AddrPort) Destination { return Destination{Upstreams: []model.Upstream{{To: at}}} },
			ListPods:        func() []model.Pod { return []model.Pod{{Services: model.PodServices{State: model.ServicesOn}}} },
			Report: func(refusals []Refusal) {
				if len(refusals) > 0 {
					t.Errorf("%s is refused after %d probes", refusals[0].Address, network.probes)
				}
			},
		})
		if network.probes < 2*minFailures {
			t.Errorf("only %d probes were sent", network.probes)
		}
	})
}

// A refusal covers the port that does not respond. Port 15009 leads to all ports, so its refusal covers them too.
func TestRefusedPorts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := startNode(t, 1, 2)
		f.wantRefused(t, 1, 2)
		got := map[string]uint16{}
		f.withLock(func() {
			for _, r := range f.last {
				got[r.Address.String()] = r.Port
			}
		})
		if want := "map[10.0.0.1:0 10.0.0.2:15010]"; fmt.Sprint(got) != want {
			t.Errorf("got %v, want %s", got, want)
		}
	})
}

func TestLimits(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) { startNode(t, 1, 200).wantRefused(t, 1, maxPerCaller) })
	synctest.Test(t, func(t *testing.T) { startNode(t, 110, 110).wantRefused(t, 1, maxPerNode+110*reservedPerCaller) })
	synctest.Test(t, func(t *testing.T) {
		f := startNode(t, 1, 1)
		f.wantRefused(t, maxFailures-minFailures+1, 1)
		f.wantRefused(t, 1, 0)
	})
}
