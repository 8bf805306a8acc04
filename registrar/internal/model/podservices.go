package model

import (
	"cmp"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/portolan-mesh/portolan/api/port"
)

// ServicesState says how far a pod has joined the path for Kubernetes Services and pod addresses. The string values
// are persisted.
type ServicesState string

// The states. A running pod joins through ServicesStandby, and returns to that state when it leaves.
const (
	// ServicesOff means that the pod has nothing of that path.
	ServicesOff ServicesState = ""
	// ServicesStandby means that the pod has the listeners and the rules for replies, so open connections work.
	// Its new connections are not captured, and its record lacks ServicesKey.
	ServicesStandby ServicesState = "standby"
	// ServicesOn means that the pod's new connections are captured too, and that its record has ServicesKey.
	ServicesOn ServicesState = "on"
)

// PodServices holds a local pod's settings for Kubernetes Services and pod addresses.
type PodServices struct {
	State ServicesState `json:",omitempty"`
	// Name is the pod's main name when it joined, a DNS label. Reported replaces it in the metrics of these calls, and is
	// normally the name of the pod's component. Neither changes, because Envoy would close the connections of the listeners
	// that contain the name.
	Name     string `json:",omitempty"`
	Reported string `json:",omitempty"`
	// PortsListed is set if Pod.Ports come from the pod's annotations, rather than from the default.
	PortsListed bool `json:",omitempty"`
	// ContainerPorts are the TCP ports that the pod's containers declare, in ascending order.
	ContainerPorts []uint16 `json:",omitempty"`
	// Marked is set if the pod has the listener at port.ServicesMarked, and OnlyMarked if it lacks the listener at
	// port.ServicesInbound. A running pod never loses a listener, because its open connections would close.
	Marked     bool `json:",omitempty"`
	OnlyMarked bool `json:",omitempty"`
	// AcceptsAffinity allows AffinityKey in the pod's record. A pod whose stored data lacks it gets it once Envoy has
	// confirmed its new listeners.
	AcceptsAffinity bool `json:",omitempty"`
	// FromStart is set if the pod has been ServicesOn since before its containers started; see FromStartKey.
	FromStart bool `json:",omitempty"`
	// Exported is set once the pod has been an endpoint of an exported Service. Its packet filter then exempts port.MeshInbound,
	// which the application could use in other pods. It stays set, because the peers' connections must drain.
	Exported bool `json:",omitempty"`
}

// ReportedName returns the pod's name in its listeners for Kubernetes Services, or "" if it has none.
func (s PodServices) ReportedName() string { return cmp.Or(s.Reported, s.Name) }

// NameKey holds Pod.ReportedName in a pod's record, if that is not the record's service.
const NameKey = "aether.io/name"

// FromStartKey marks the record of a pod with PodServices.FromStart. No connection to such a pod is older than its label, so a
// node that receives the record late resets its pods' plaintext connections to it.
const FromStartKey = "aether.io/from-start"

// ListInboundPorts returns the ports of the pod's inbound listeners for Kubernetes Services, in ascending order.
func (s PodServices) ListInboundPorts() (ports []uint16) {
	if s.HasListeners() && s.Marked {
		ports = append(ports, port.ServicesMarked)
	}
	if s.HasListeners() && !s.OnlyMarked {
		ports = append(ports, port.ServicesInbound)
	}
	return ports
}

// ListPorts returns the ports of all the pod's listeners for Kubernetes Services, in ascending order.
func (s PodServices) ListPorts() []uint16 {
	if !s.HasListeners() {
		return nil
	}
	return append([]uint16{port.ServicesHTTP, port.ServicesTCP, port.ServicesPod}, s.ListInboundPorts()...)
}

// LimitMode returns the mode that the pod's listeners support on a node with this mode.
func (s PodServices) LimitMode(node PortMode) PortMode {
	switch {
	case !s.Marked:
		return PortModeOnly15009
	case s.OnlyMarked:
		return PortModeTarget
	}
	return node
}

// Accepts reports whether the pod has the inbound listener that callers with this mode reach.
func (s PodServices) Accepts(mode PortMode) bool {
	if mode.DialsTarget() {
		return s.Marked
	}
	return !s.OnlyMarked
}

// HasListeners reports whether the pod has the listeners for Kubernetes Services and pod addresses.
func (s PodServices) HasListeners() bool { return s.State != ServicesOff }

// RefusedDials counts the connections from a pod's address that the kernel has refused, because their destination is Refused.
type RefusedDials struct {
	From  netip.Addr
	To    netip.AddrPort
	Count uint64
}

// Destination says what the kernel does with a new connection to an address and port.
type Destination uint32

// The values are stored in a BPF map, which outlives the process.
const (
	// NotCaptured means that the connection bypasses the mesh.
	NotCaptured Destination = iota
	// ToServiceHTTP is an HTTP port of a Kubernetes Service.
	ToServiceHTTP
	// ToServiceTCP is any other port of a Kubernetes Service.
	ToServiceTCP
	// ToPod is a pod's address. Its key has port 0, which stands for all ports that have no entry.
	ToPod
	// Refused is a port without a usable endpoint, or a closed port of a pod.
	Refused
	// ToMeshTCP is a raw TCP port of a mesh hostname. Only the port map has such entries.
	ToMeshTCP
)

const (
	// noClosedPorts is the value of ServicesKey if no port is known to be closed.
	noClosedPorts = "true"
	closedPrefix  = "closed="
	// partialEntry is the last entry of a list that may omit closed ports.
	partialEntry = "?"
	// maxClosedLength is the longest metadata value of a record.
	maxClosedLength = 253
)

// FormatClosedPorts returns the value of ServicesKey for a pod with these addresses, at most one per family. closed
// are the watched ports on which nothing listens. The value is "true" or a list such as "closed=8080,9090/6", where
// the suffix limits a port to one IP family. Ports that do not fit are omitted, and count as open. In that case, or if
// partial is set, the list's last entry is "?".
func FormatClosedPorts(addresses []netip.Addr, closed []netip.AddrPort, partial bool) string {
	byPort := map[uint16][]netip.Addr{}
	var numbers []uint16
	for _, c := range closed {
		if byPort[c.Port()] == nil {
			numbers = append(numbers, c.Port())
		}
		byPort[c.Port()] = append(byPort[c.Port()], c.Addr())
	}
	slices.Sort(numbers)
	value, separator := "", closedPrefix
	for _, n := range numbers {
		entry := separator + strconv.Itoa(int(n))
		if at := byPort[n]; len(at) < len(addresses) {
			entry += "/" + formatFamily(at[0])
		}
		if len(value)+len(entry)+len(","+partialEntry) > maxClosedLength {
			partial = true
			break
		}
		value, separator = value+entry, ","
	}
	if partial {
		return value + separator + partialEntry
	}
	if value == "" {
		return noClosedPorts
	}
	return value
}

// OmitsClosedPorts reports whether a watched port may be closed although a value of ServicesKey does not list it.
func OmitsClosedPorts(value string) bool { return strings.HasSuffix(value, partialEntry) }

// ParseClosedPorts is the reverse of FormatClosedPorts. It skips entries that it does not understand, which a
// newer version may have written.
func ParseClosedPorts(addresses []netip.Addr, value string) []netip.AddrPort {
	list, ok := strings.CutPrefix(value, closedPrefix)
	if !ok {
		return nil
	}
	var out []netip.AddrPort
	for entry := range strings.SplitSeq(list, ",") {
		text, family, limited := strings.Cut(entry, "/")
		n, err := port.ParseNumber(text)
		for _, a := range addresses {
			if err == nil && (!limited || family == formatFamily(a)) {
				out = append(out, netip.AddrPortFrom(a, n))
			}
		}
	}
	return out
}

func formatFamily(a netip.Addr) string {
	if a.Is4() {
		return "4"
	}
	return "6"
}
