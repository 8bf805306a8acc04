package forward

import (
	"net/netip"
	"sync"
	"time"
)

const (
	// failuresToDemote is the number of consecutive failures after which a resolver is queried last. One lost
	// datagram is not enough.
	failuresToDemote = 3
	// demotionPeriod is how long a resolver stays demoted before lookups try it again.
	demotionPeriod = 10 * time.Second
	// maxTrackedServers limits memory use if the lists of resolvers keep changing.
	maxTrackedServers = 64
)

// health tracks which resolvers fail, so that a failing first resolver does not delay every lookup by
// tryInterval. It changes only the order; every resolver stays in use.
type health struct {
	now     func() time.Time
	mu      sync.Mutex
	servers map[netip.AddrPort]*serverHealth
}

type serverHealth struct {
	failures     int
	demotedUntil time.Time
	// probing is true while a probe is running.
	probing bool
}

func newHealth(now func() time.Time) *health {
	return &health{now: now, servers: map[netip.AddrPort]*serverHealth{}}
}

// orderServers returns all resolvers with the demoted resolvers last and, separately, the demoted resolvers.
func (h *health) orderServers(servers []netip.AddrPort) (all, demoted []netip.AddrPort) {
	h.mu.Lock()
	defer h.mu.Unlock()
	now := h.now()
	all = make([]netip.AddrPort, 0, len(servers))
	for _, s := range servers {
		if e := h.servers[s]; e != nil && now.Before(e.demotedUntil) {
			demoted = append(demoted, s)
			continue
		}
		all = append(all, s)
	}
	return append(all, demoted...), demoted
}

func (h *health) recordFailure(server netip.AddrPort) {
	h.mu.Lock()
	defer h.mu.Unlock()
	e := h.countLocked(server)
	e.probing = false
	if e.failures >= failuresToDemote {
		e.demotedUntil = h.now().Add(demotionPeriod)
	}
}

// recordTimeout counts a lookup that timed out. The cause may be a slow authoritative server for that name,
// so recordTimeout does not demote the resolver. Instead it returns true when a probe should decide.
func (h *health) recordTimeout(server netip.AddrPort) (probe bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	e := h.countLocked(server)
	if e.failures < failuresToDemote || e.probing || h.now().Before(e.demotedUntil) {
		return false
	}
	e.probing = true
	return true
}

// countLocked counts a failure. The count outlasts a demotion, so one more failure demotes the resolver
// again.
func (h *health) countLocked(server netip.AddrPort) *serverHealth {
	e := h.servers[server]
	if e == nil {
		if len(h.servers) >= maxTrackedServers {
			clear(h.servers)
		}
		e = &serverHealth{}
		h.servers[server] = e
	}
	e.failures++
	return e
}

func (h *health) recordSuccess(server netip.AddrPort) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.servers, server)
}
