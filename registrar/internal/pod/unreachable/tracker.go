// Package unreachable refuses a pod's connections to the pod IPs that do not respond to it. Envoy accepts a captured
// connection before it dials, so a client's TCP health check would otherwise pass for a pod on a failed node.
//
// A wrong refusal is an outage. Each caller therefore has its own refusals, which last only while test connections
// from its own network namespace keep failing. A NetworkPolicy can block a single port, so a refusal covers only the port
// that does not respond, unless that is port 15009.
package unreachable

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"net/netip"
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
	// minFailures consecutive probes must fail before an address is refused.
	minFailures = 3
	// After maxFailures, an address is forgotten until another connection stalls. Otherwise, one call that a
	// NetworkPolicy blocks would cause probes for the life of both pods.
	maxFailures = 600
	// maxPerCaller and maxPerNode limit the probes of one round. Further addresses are not refused.
	maxPerCaller = 128
	maxPerNode   = 1024
	// reservedPerCaller addresses do not count against maxPerNode. One caller's port scan must not leave another caller
	// without room.
	reservedPerCaller = 8
	// costFactor limits the searches for stalled connections to a tenth of a core, even if all pods lose packets.
	costFactor = 10
)

// Network operates on the network namespace of one calling pod.
type Network interface {
	// ListStalled returns the addresses to which a mesh connection is retransmitting its SYN.
	ListStalled() ([]netip.AddrPort, error)
	// Probe opens and closes a connection as Envoy would. It is called concurrently.
	Probe(ctx context.Context, to netip.AddrPort) model.DialResult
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
	// FindOwner returns the pod that has an address, if connections to that address are captured.
	FindOwner func(netip.Addr) (model.PodRef, bool)
	// NewNetwork returns the Network for the path of a network namespace.
	NewNetwork func(netns string) Network
	// Report receives all current refusals after each round, and owns the slice.
	Report func([]Refusal)
	// Losses receives the namespaces whose addresses do not fit.
	Losses *fairshare.Losses
	Log    *slog.Logger
}

// Refusal is a pod IP to which a pod's new connections are refused.
type Refusal struct {
	Caller  model.Pod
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

// suspect is an address that has not responded to a caller since a connection stalled.
type suspect struct {
	owner    model.PodRef
	failures int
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
			for _, address := range t.writeRefusals(c) {
				refusals = append(refusals, Refusal{Caller: c.pod, Address: address.Addr(), Port: address.Port()})
			}
		}
		t.Report(refusals)
	}
}

// setCallers adds the new pods, and removes the refusals of those that have left.
func (t *tracker) setCallers(pods []model.Pod) {
	previous := t.callers
	t.callers = make(map[string]*caller, len(previous))
	for _, pod := range pods {
		if pod.Services.State != model.ServicesOn || t.callers[pod.Netns] != nil {
			continue
		}
		c := previous[pod.Netns]
		if c == nil || !c.pod.Since.Equal(pod.Since) { // a new attachment can have another namespace at the same path
			c = &caller{network: t.NewNetwork(pod.Netns), suspects: map[netip.AddrPort]*suspect{}}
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
	room := newRoom(t.callers)
	for _, c := range t.callers {
		stalled, err := c.network.ListStalled()
		t.logError(c, err)
		for _, address := range stalled {
			if c.suspects[address] != nil {
				continue
			}
			owner, ok := t.FindOwner(address.Addr())
			if !ok {
				continue
			}
			if !room.admit(c) {
				break
			}
			c.suspects[address] = &suspect{owner: owner}
		}
	}
	room.recordLosses(t.Losses)
	t.nextSearch = start.Add(costFactor * time.Since(start))
}

// probeSuspects counts the failures, and forgets the addresses that respond or belong to another pod now. A reset is a
// response, and a probe that could not be sent proves nothing.
func (t *tracker) probeSuspects(ctx context.Context) {
	var probes sync.WaitGroup
	for _, c := range t.callers {
		for address, s := range c.suspects {
			probes.Go(func() {
				ctx, cancel := context.WithTimeout(ctx, probeTimeout)
				defer cancel()
				s.failures++
				if result := c.network.Probe(ctx, address); result != model.DialTimedOut && result != model.DialNoRoute {
					s.failures = 0
				}
			})
		}
	}
	probes.Wait()
	for _, c := range t.callers {
		for address, s := range c.suspects {
			if owner, ok := t.FindOwner(address.Addr()); !ok || owner != s.owner || s.failures == 0 || s.failures > maxFailures || ctx.Err() != nil {
				delete(c.suspects, address)
			}
		}
	}
}

// writeRefusals returns the addresses that it has refused.
func (t *tracker) writeRefusals(c *caller) (refused []netip.AddrPort) {
	for address, s := range c.suspects {
		switch {
		case s.failures < minFailures:
		case address.Port() == port.ServicesInbound:
			refused = append(refused, netip.AddrPortFrom(address.Addr(), 0))
		default:
			refused = append(refused, address)
		}
	}
	if len(refused) == 0 && c.refused == 0 {
		return nil
	}
	err := c.network.Refuse(c.pod, refused)
	switch name := c.pod.Namespace + "/" + c.pod.Name; {
	case err != nil:
		t.logError(c, err)
	case len(refused) > c.refused:
		t.Log.Warn("refusing connections to unreachable pod IPs", "pod", name, "count", len(refused), "first", refused[0].String())
	case len(refused) == 0:
		t.Log.Info("stopped refusing connections to pod IPs", "pod", name)
	}
	if c.refused = len(refused); err != nil {
		return nil
	}
	return refused
}

// logError logs a pod's first error, unless the pod was deleted.
func (t *tracker) logError(c *caller, err error) {
	if err != nil && !c.warned && !errors.Is(err, fs.ErrNotExist) {
		c.warned = true
		t.Log.Warn("cannot refuse connections to unreachable pod IPs", "attachment", c.pod.Key.String(), "error", err)
	}
}
