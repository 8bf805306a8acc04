package traffic

import (
	"slices"
	"sync"
	"time"
)

// closeTimeout is how long Envoy may take to count a connection that the kernel no longer has.
const closeTimeout = time.Minute

// Sockets holds the bytes that each open connection has carried, by a key that is unique to the connection.
type Sockets map[string]uint64

// ByteMeter counts the bytes of raw TCP flows while their connections are open. Envoy counts a connection's bytes only when it
// closes, and the kernel only until then, so the meter combines both. The zero value is ready, and safe for concurrent use.
type ByteMeter struct {
	mu sync.Mutex
	// updated is when the latest sample was applied.
	updated time.Time
	ports   map[Flow]*meteredPort
	// advances holds, by caller and service, what closed connections have added before Envoy counts them. The key has no port,
	// because Envoy may count a call to a pod IP without its port once it has closed.
	advances map[Flow][]advance
}

// meteredPort is the state of the flows with one value of FindPort.
type meteredPort struct {
	sockets Sockets
	// lacksSockets is set if Envoy has connections that no pod has, as for the ingress.
	lacksSockets bool
	// closed holds the last Call.ClosedBytes of each flow, and totals holds its Call.Bytes.
	closed, totals map[Flow]uint64
}

type advance struct {
	bytes uint64
	at    time.Time
}

// FindPort returns the caller, the service and the port, which is all that a socket says about its flow.
func (f Flow) FindPort() Flow { return Flow{Caller: f.Caller, Service: f.Service, Port: f.Port} }

// Measure sets Call.Bytes of the raw TCP calls, which must be all of the node. open has their connections by FindPort. It must have been read after the calls, so
// that no connection is in both, and both must have been read after the given start.
func (m *ByteMeter) Measure(calls []Call, open map[Flow]Sockets, start time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	byPort, hasHTTP := map[Flow][]*Call{}, map[Flow]bool{}
	for i, c := range calls {
		if !c.IsRawTCP() {
			hasHTTP[c.FindPort()] = true
		} else if !IsInOtherMesh(c.Caller) { // its sockets are in that mesh
			byPort[c.FindPort()] = append(byPort[c.FindPort()], &calls[i])
		}
	}
	if !start.Before(m.updated) { // an overlapping sample may be the older one, and would revive closed connections
		m.addSample(byPort, open)
	}
	for key, flows := range byPort {
		p, connections := m.ports[key], 0
		for _, c := range flows {
			connections += c.Open
		}
		// Sockets do not say which of them carry HTTP.
		if p == nil || p.lacksSockets || hasHTTP[key] && connections > 0 && len(open[key]) > connections {
			continue
		}
		for _, c := range flows {
			c.Bytes = new(p.totals[c.Flow])
		}
	}
}

func (m *ByteMeter) addSample(byPort map[Flow][]*Call, open map[Flow]Sockets) {
	if m.ports == nil {
		m.ports, m.advances = map[Flow]*meteredPort{}, map[Flow][]advance{}
	}
	m.updated = time.Now()
	for key, p := range m.ports {
		if byPort[key] == nil {
			m.addOpen(p, &Call{Flow: key}, nil)
			delete(m.ports, key)
		}
	}
	for key, flows := range byPort {
		if m.ports[key] == nil {
			m.ports[key] = &meteredPort{closed: map[Flow]uint64{}, totals: map[Flow]uint64{}}
		}
		m.addOpen(m.ports[key], slices.MaxFunc(flows, func(a, b *Call) int { return a.Open - b.Open }), open[key])
	}
	for key, flows := range byPort {
		for _, c := range flows {
			m.addClosed(m.ports[key], c)
		}
	}
	for key, list := range m.advances { // an Envoy that was killed never counts its connections
		m.advances[key] = slices.DeleteFunc(list, func(a advance) bool { return a.bytes == 0 || m.updated.Sub(a.at) >= closeTimeout })
		if len(m.advances[key]) == 0 {
			delete(m.advances, key)
		}
	}
}

// addOpen adds what a port's sockets have gained to its flow with the most connections.
func (m *ByteMeter) addOpen(p *meteredPort, busiest *Call, sockets Sockets) {
	if busiest.Open == 0 {
		sockets = nil // they carry HTTP, or Envoy has not connected them yet
	}
	var gone uint64
	for id, bytes := range p.sockets {
		if _, isOpen := sockets[id]; !isOpen {
			gone += bytes
		}
	}
	for id, bytes := range sockets {
		p.totals[busiest.Flow] += bytes - min(bytes, p.sockets[id])
	}
	if key := (Flow{Caller: busiest.Caller, Service: busiest.Service}); gone > 0 {
		m.advances[key] = append(m.advances[key], advance{gone, m.updated})
	}
	p.lacksSockets = busiest.Open > 0 && len(sockets)+len(p.sockets) == 0
	p.sockets = sockets
}

// addClosed adds the bytes of a flow's closed connections, without those that were added while they were open.
func (m *ByteMeter) addClosed(p *meteredPort, c *Call) {
	gained := subtractCounter(c.ClosedBytes, p.closed[c.Flow])
	p.lacksSockets = p.lacksSockets && gained == 0 // short connections close before they are listed
	advances := m.advances[Flow{Caller: c.Caller, Service: c.Service}]
	for i, a := range advances {
		repeated := min(gained, a.bytes)
		gained, advances[i].bytes = gained-repeated, a.bytes-repeated
	}
	p.closed[c.Flow] = c.ClosedBytes
	p.totals[c.Flow] += gained
}
