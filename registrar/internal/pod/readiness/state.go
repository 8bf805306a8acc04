package readiness

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/host/listen"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// The mesh's own ports in a pod's netns.
const (
	inboundPort      = port.MeshInbound
	outboundHTTPPort = port.MeshHTTP
	outboundTCPPort  = port.MeshTCP
)

// Spec describes what to watch in a pod.
type Spec struct {
	// Netns is the path of the pod's network namespace, Interface the name of the pod's
	// interface in it.
	Netns, Interface string
	// Addresses are the pod's own addresses. Envoy uses them as source and destination when it dials the pod's
	// applications.
	Addresses []netip.Addr
	// Since is when the pod was added, or zero if that is unknown.
	Since time.Time
	// Hops is the last reported State.Hops, or nil if the pod was stored without hops.
	Hops map[uint16]model.Hop
	// ReadyFor returns how long the pod has been Ready. It is nil for a pod that is always Ready. It is called while
	// the table is read, and must not wait for the Watcher.
	ReadyFor func() time.Duration
	// Ports are the ports that the pod serves.
	Ports []uint16
	// Inbound is true if the pod has an inbound listener. A client-only pod has none.
	Inbound bool
	// Unnamed is true if the pod has no outbound listeners for mesh names.
	Unnamed bool
	// ServicePorts is set if the pod has the listeners for Kubernetes Services. It returns the ports to report in
	// State.Closed. It is called at each poll, and must not wait for the Watcher.
	ServicePorts func() []uint16
	// OnDemandPorts are never reported in State.Closed.
	OnDemandPorts []annotation.PortRange
}

// expectedPorts returns the ports that listen in a healthy pod. If all of them do, a lookup is enough and the table is
// not dumped.
func (s Spec) expectedPorts() []uint16 {
	var out []uint16
	if !s.Unnamed {
		out = append(out, outboundHTTPPort, outboundTCPPort)
	}
	if s.Inbound {
		out = append(out, inboundPort)
	}
	return append(out, s.Ports...)
}

// State describes the listening sockets in a pod's network namespace. It is an immutable value.
type State struct {
	// Inbound is true if 15008 listens on every address of the pod.
	Inbound bool
	// OutboundHTTP and OutboundTCP are true if 127.0.0.1:15001 and 127.0.0.1:15002, respectively, are listening.
	OutboundHTTP, OutboundTCP bool
	// Listening are the pod's ports on which Envoy can reach the application, in ascending order.
	Listening []uint16
	// ServiceListeners are the mesh's ports for Kubernetes Services that are listening, in ascending order.
	ServiceListeners []uint16
	// MarkedPortUsed is true if port 15007 is listening at any of the pod's addresses. ServiceListeners requires all of them.
	MarkedPortUsed bool
	// Closed are the addresses of the pod, with the ports from Spec.ServicePorts, on which nothing listens. They are
	// sorted by port.
	Closed []netip.AddrPort
	// AssumesOpen is true if Closed ignores a port, because it listens on demand or is flapping.
	AssumesOpen bool
	// Hops says where the applications are dialed, for the ports that have a decision.
	Hops map[uint16]model.Hop
	// Misbound are the pod's ports that listen only on addresses that Envoy does not dial, and that are not merely
	// waiting for the loopback decision. They are sorted by port.
	Misbound []Misbound
	// Listeners describes all ports on which the applications listen; see listen.Snapshot.Describe. It is empty unless
	// one of the pod's ports is unreachable.
	Listeners string
	// Err says why the table could not be read. The other fields then hold the last known state, or are empty if the
	// table was never read. A caller with better information should keep its own.
	Err error
}

// Misbound is a port that listens only where the mesh cannot reach it.
type Misbound struct {
	// Port is one of the pod's ports.
	Port uint16
	// Addrs are the addresses that it listens on, in ascending order.
	Addrs []netip.Addr
}

// String formats the port and its addresses for messages.
func (m Misbound) String() string {
	addrs := make([]string, len(m.Addrs))
	for i, a := range m.Addrs {
		addrs[i] = a.String()
	}
	return fmt.Sprintf("%d (only on %s)", m.Port, strings.Join(addrs, ", "))
}

// Equal reports whether two states are the same.
func (s State) Equal(o State) bool {
	return s.sameListeners(o) && errorText(s.Err) == errorText(o.Err) && s.Listeners == o.Listeners &&
		slices.EqualFunc(s.Misbound, o.Misbound, func(a, b Misbound) bool { return a.Port == b.Port && slices.Equal(a.Addrs, b.Addrs) })
}

// sameListeners compares the fields that affect traffic.
func (s State) sameListeners(o State) bool {
	return s.Inbound == o.Inbound && s.OutboundHTTP == o.OutboundHTTP && s.OutboundTCP == o.OutboundTCP && slices.Equal(s.Listening, o.Listening) &&
		maps.Equal(s.Hops, o.Hops) && slices.Equal(s.ServiceListeners, o.ServiceListeners) && slices.Equal(s.Closed, o.Closed) &&
		s.AssumesOpen == o.AssumesOpen && s.MarkedPortUsed == o.MarkedPortUsed
}

func errorText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

// place is a bit set of the addresses that the mesh dials and on which a port listens.
type place uint8

const (
	// podAddress is the pod's own address. For the mesh's ports it stands for the address that they should listen on.
	podAddress place = 1 << iota
	// loopback is 127.0.0.1 and ::1, to the extent that they can be dialed from one of the pod's addresses.
	loopback
)

// onlyIf returns p if there is true, and the empty set otherwise.
func (p place) onlyIf(there bool) place {
	if there {
		return p
	}
	return 0
}

// observation says where the watched ports listen.
type observation map[uint16]place

// outboundAddr returns the address at which the outbound listeners of every pod listen.
func outboundAddr() netip.Addr { return netip.AddrFrom4([4]byte{127, 0, 0, 1}) }

// locatePorts finds where the pod's watched ports listen in a snapshot.
func locatePorts(s listen.Snapshot, spec Spec) observation {
	out := observation{
		inboundPort:      podAddress.onlyIf(!slices.ContainsFunc(spec.Addresses, func(a netip.Addr) bool { return !s.Reaches(netip.AddrPortFrom(a, inboundPort)) })),
		outboundHTTPPort: podAddress.onlyIf(s.Bound(netip.AddrPortFrom(outboundAddr(), outboundHTTPPort))),
		outboundTCPPort:  podAddress.onlyIf(s.Bound(netip.AddrPortFrom(outboundAddr(), outboundTCPPort))),
	}
	for _, p := range spec.Ports {
		for _, a := range spec.Addresses {
			out[p] |= podAddress.onlyIf(s.Reaches(netip.AddrPortFrom(a, p)))
		}
		for _, path := range model.LoopbackPaths(spec.Addresses) {
			out[p] |= loopback.onlyIf(s.Reaches(netip.AddrPortFrom(path.To, p)))
		}
	}
	return out
}

// mergeFrom adds the places in other to o.
func (o observation) mergeFrom(other observation) {
	for number, where := range other {
		o[number] |= where
	}
}

// hasAll reports whether all of the ports are listening somewhere.
func (o observation) hasAll(ports []uint16) bool {
	return !slices.ContainsFunc(ports, func(p uint16) bool { return o[p] == 0 })
}

// findMisbound lists the ports that are listening, but not on one of the pod's own addresses.
func findMisbound(s listen.Snapshot, seen observation, ports []uint16) []Misbound {
	var out []Misbound
	for _, p := range ports {
		if addrs := s.Addrs(p); addrs != nil && seen[p]&podAddress == 0 {
			out = append(out, Misbound{p, addrs})
		}
	}
	return out
}
