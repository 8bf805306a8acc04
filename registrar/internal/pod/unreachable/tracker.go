// Package unreachable refuses a pod's connections to the pod IPs and services that do not respond to it. Envoy accepts a
// captured connection before it dials, so a client would otherwise neither fail its TCP health check nor try its next host.
//
// A wrong refusal is an outage. Each caller therefore has its own refusals, which last only while the probes of all of a
// destination's upstreams keep failing. A NetworkPolicy can block a single port, so a refusal covers only the port
// that does not respond, unless that is a pod's port 15009.
package unreachable

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/fairshare"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	// roundInterval is shorter than the 2 seconds for which a connection of Envoy retransmits its SYN.
	roundInterval = time.Second
	// probeTimeout lets a probe send one SYN. A retransmission would cause a search of the pod's sockets.
	probeTimeout = 900 * time.Millisecond
	// The probes of minFailures consecutive rounds must fail before an address is refused.
	minFailures = 3
	// After maxFailures, an address is forgotten until another connection stalls. Otherwise, one call that a
	// NetworkPolicy blocks would cause probes for the life of both pods.
	maxFailures = 600
	// maxPerCaller and maxPerNode limit the suspects, and with them the probes of one round. Further addresses are not refused.
	maxPerCaller = 128
	maxPerNode   = 1024
	// reservedPerCaller addresses do not count against maxPerNode. One caller's port scan must not leave another caller
	// without room.
	reservedPerCaller = 8
	// costFactor limits the searches for stalled connections to a tenth of a core, even if all pods lose packets.
	costFactor = 10
)

// Stall is one of Envoy's connections that is retransmitting its SYN.
type Stall struct {
	To netip.AddrPort
	// ForPodIP and ForService say which calls the connection may carry. At port 15009, both look the same.
	ForPodIP, ForService bool
}

// Network operates on the network namespace of one calling pod.
type Network interface {
	// ListStalled returns the stalled connections in the namespace.
	ListStalled() ([]Stall, error)
	// ListDialed returns the ports of ClusterIPs and VIPs to which the pod has captured connections, or recently had them.
	ListDialed() ([]netip.AddrPort, error)
	// IsSilent probes an upstream as Envoy would dial it, and reports whether there was no response. It is called concurrently.
	IsSilent(ctx context.Context, u model.Upstream) bool
	// Refuse replaces the refused addresses, in which port 0 stands for all ports. They expire unless the call is repeated
	// every few seconds.
	Refuse(pod model.Pod, addresses []netip.AddrPort) error
	// Close releases the namespace.
	Close()
}

// Config holds the parameters of Run.
type Config struct {
	// ListPods returns this node's pods.
	ListPods func() []model.Pod
	// FindDestination returns what a captured connection to an address leads to, or the zero value.
	FindDestination func(netip.AddrPort) Destination
	// NewNetwork returns the Network for the path of a network namespace.
	NewNetwork func(netns string) Network
	// Report receives all current refusals after each round, and owns the slice.
	Report func([]Refusal)
	// Losses receives the namespaces whose addresses do not fit.
	Losses *fairshare.Losses
	Log    *slog.Logger
}

// Refusal is an address to which a pod's new connections are refused.
type Refusal struct {
	Caller model.Pod
	// Service is zero if Address is a pod IP.
	Service model.ServiceKey
	Address netip.Addr
	// Port is the refused port, or 0 if all ports are refused.
	Port uint16
}

// tracker is the state of Run.
type tracker struct {
	Config
	// callers are the pods whose connections are captured, by network namespace.
	callers    map[string]*caller
	nextSearch time.Time
}

type caller struct {
	pod      model.Pod
	network  Network
	suspects map[netip.AddrPort]*suspect
	// refused is the number of addresses in the last call of Refuse.
	refused int
	// warned is set once an error was logged.
	warned bool
}

// Run maintains the refusals until ctx is canceled, and then removes them.
func Run(ctx context.Context, cfg Config) {
	t := &tracker{Config: cfg}
	defer t.Report(nil)
	defer t.setCallers(nil)
	ticker := time.NewTicker(roundInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		t.findSuspects()
		t.probeSuspects(ctx)
		// The pods are listed after the probes, which take most of the round.
		t.setCallers(t.ListPods())
		var refusals []Refusal
		for _, c := range t.callers {
			refusals = append(refusals, t.writeRefusals(c)...)
		}
		t.Report(refusals)
	}
}

// setCallers adds the new pods, and removes the refusals of those that have left.
func (t *tracker) setCallers(pods []model.Pod) {
	previous := t.callers
	t.callers = make(map[string]*caller, len(previous))
	for _, pod := range pods {
		if pod.Unnamed && pod.Services.State != model.ServicesOn || t.callers[pod.Netns] != nil {
			continue
		}
		c := previous[pod.Netns]
		if c == nil || !c.pod.Since.Equal(pod.Since) { // a new attachment can have another namespace at the same path
			c = &caller{network: t.NewNetwork(pod.Netns), suspects: map[netip.AddrPort]*suspect{}}
		}
		if c.pod.Services.State != pod.Services.State || c.pod.Unnamed != pod.Unnamed { // other addresses are captured now
			clear(c.suspects)
		}
		c.pod, t.callers[pod.Netns] = pod, c
	}
	for netns, c := range previous {
		if t.callers[netns] != c {
			clear(c.suspects)
			t.writeRefusals(c)
			c.network.Close()
		}
	}
}

func (t *tracker) findSuspects() {
	start := time.Now()
	if start.Before(t.nextSearch) {
		return
	}
	room, destinations := newRoom(t.callers), t.cacheDestinations()
	for _, c := range t.callers {
		candidates, stalled := t.listCandidates(c)
		isStalled := func(u model.Upstream) bool { return stalled[u.To] }
		for _, address := range candidates {
			if c.suspects[address] != nil {
				continue
			}
			d := destinations(address)
			if len(d.Upstreams) > maxUpstreams || !slices.ContainsFunc(d.Upstreams, isStalled) {
				continue
			}
			if !room.admit(c) {
				break
			}
			c.suspects[address] = newSuspect(d)
		}
	}
	room.recordLosses(t.Losses)
	t.nextSearch = start.Add(costFactor * time.Since(start))
}

// listCandidates returns the addresses whose calls may have stalled, and the upstreams that have stalled in the caller's pod.
// Envoy's socket does not show which service was called, so all that the pod has dialed are candidates.
func (t *tracker) listCandidates(c *caller) (candidates []netip.AddrPort, stalled map[netip.AddrPort]bool) {
	stalls, err := c.network.ListStalled()
	t.logError(c, err)
	stalled = make(map[netip.AddrPort]bool, len(stalls))
	mayBeService := false
	for _, s := range stalls {
		stalled[s.To] = true
		mayBeService = mayBeService || s.ForService
		if s.ForPodIP && c.pod.Services.State == model.ServicesOn {
			candidates = append(candidates, s.To)
		}
	}
	if mayBeService {
		dialed, err := c.network.ListDialed()
		t.logError(c, err)
		candidates = append(candidates, dialed...)
	}
	return candidates, stalled
}

// cacheDestinations returns a FindDestination that looks each address up only once, however many pods call it.
func (t *tracker) cacheDestinations() func(netip.AddrPort) Destination {
	known := map[netip.AddrPort]Destination{}
	return func(address netip.AddrPort) Destination {
		if _, ok := known[address]; !ok {
			known[address] = t.FindDestination(address)
		}
		return known[address]
	}
}

// probeSuspects counts the failures, and forgets the addresses that respond or have a new upstream.
func (t *tracker) probeSuspects(ctx context.Context) {
	count := 0
	for _, c := range t.callers {
		count += len(c.suspects)
	}
	probing, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	var probes sync.WaitGroup
	for _, c := range t.callers {
		for _, s := range c.suspects {
			for _, u := range s.startRound(max(1, maxPerNode/count)) {
				probes.Go(func() {
					if !c.network.IsSilent(probing, u) {
						s.hasResponded.Store(true)
					}
				})
			}
		}
	}
	probes.Wait()
	destinations := t.cacheDestinations()
	for _, c := range t.callers {
		maps.DeleteFunc(c.suspects, func(address netip.AddrPort, s *suspect) bool {
			return s.hasResponded.Load() || s.failures > maxFailures || ctx.Err() != nil || !s.narrowTo(destinations(address))
		})
	}
}

// writeRefusals returns the refusals that it has written.
func (t *tracker) writeRefusals(c *caller) (refusals []Refusal) {
	var refused []netip.AddrPort
	for address, s := range c.suspects {
		if !s.isUnreachable() {
			continue
		}
		if address.Port() == port.ServicesInbound && s.service == (model.ServiceKey{}) {
			address = netip.AddrPortFrom(address.Addr(), 0)
		}
		refused = append(refused, address)
		refusals = append(refusals, Refusal{Caller: c.pod, Service: s.service, Address: address.Addr(), Port: address.Port()})
	}
	if len(refused) == 0 && c.refused == 0 {
		return nil
	}
	err := c.network.Refuse(c.pod, refused)
	switch name := c.pod.Namespace + "/" + c.pod.Name; {
	case err != nil:
		t.logError(c, err)
	case len(refused) > c.refused:
		t.Log.Warn("refusing connections to unreachable addresses", "pod", name, "count", len(refused), "first", refused[0].String())
	case len(refused) == 0:
		t.Log.Info("stopped refusing connections to unreachable addresses", "pod", name)
	}
	if c.refused = len(refused); err != nil {
		return nil
	}
	return refusals
}

// logError logs a pod's first error, unless the pod was deleted.
func (t *tracker) logError(c *caller, err error) {
	if err != nil && !c.warned && !errors.Is(err, fs.ErrNotExist) {
		c.warned = true
		t.Log.Warn("cannot refuse connections to unreachable addresses", "attachment", c.pod.Key.String(), "error", err)
	}
}
