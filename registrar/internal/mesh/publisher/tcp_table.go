package publisher

import (
	"net/netip"
	"slices"

	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// tcpTable holds the services that have TCP ports. Guarded by Ports.mu.
type tcpTable struct {
	services map[model.ServiceKey]tcpService
	// sorted is the result of tcpPorts, or nil if it must be computed again. leftOut is how many ports do not fit.
	sorted  []model.TCPPort
	leftOut int
	// unmapped holds the services that changed since the port map was last written, with their previous entry.
	unmapped map[model.ServiceKey]tcpService
}

// tcpService is one service's entry in a tcpTable.
type tcpService struct {
	address Address
	// tcp are the TCP ports, including closed ports, ascending.
	tcp []uint16
	// ready are the ports of tcp on which a pod is healthy.
	ready []uint16
}

func newTCPTable() tcpTable {
	return tcpTable{services: map[model.ServiceKey]tcpService{}, unmapped: map[model.ServiceKey]tcpService{}}
}

// set stores a service, and reports whether the table changed. A service without TCP ports is removed.
func (t *tcpTable) set(key model.ServiceKey, s tcpService) bool {
	old := t.services[key]
	switch {
	case len(old.tcp)+len(s.tcp) == 0, old.address == s.address && slices.Equal(old.tcp, s.tcp) && slices.Equal(old.ready, s.ready):
		return false
	case len(s.tcp) == 0:
		delete(t.services, key)
	default:
		t.services[key] = s
	}
	t.sorted = nil
	if _, ok := t.unmapped[key]; !ok {
		t.unmapped[key] = old
	}
	return true
}

// takeMapChanges returns the entries of the port map that changed since the last call.
func (t *tcpTable) takeMapChanges() map[netip.AddrPort]model.Destination {
	changes := map[netip.AddrPort]model.Destination{}
	// Deletions come first, because another service may have taken over an address.
	for _, old := range t.unmapped {
		for _, p := range old.appendTCP(nil) {
			changes[p.AddrPort] = model.NotCaptured
		}
	}
	for key := range t.unmapped {
		t.services[key].addMapEntries(changes)
	}
	// A new map, because iterating a cleared map costs as much as iterating it at its largest.
	t.unmapped = map[model.ServiceKey]tcpService{}
	return changes
}

// listMapEntries returns all entries of the port map.
func (t *tcpTable) listMapEntries() map[netip.AddrPort]model.Destination {
	all := map[netip.AddrPort]model.Destination{}
	for _, s := range t.services {
		s.addMapEntries(all)
	}
	return all
}

func (s tcpService) addMapEntries(to map[netip.AddrPort]model.Destination) {
	for _, p := range s.appendTCP(nil) {
		to[p.AddrPort] = model.ToMeshTCP
		if p.Closed {
			to[p.AddrPort] = model.Refused
		}
	}
}

// tcpPorts returns the sorted union of all services' TCP ports under both addresses, up to the limit of a pod's
// sets.
func (t *tcpTable) tcpPorts() []model.TCPPort {
	if t.sorted != nil {
		return t.sorted
	}
	t.sorted = []model.TCPPort{}
	for _, s := range t.services {
		t.sorted = s.appendTCP(t.sorted)
	}
	all := len(t.sorted)
	if all > cniv1.MaxTCPPorts {
		t.sorted = t.firstTCPPorts()
	}
	t.leftOut = all - len(t.sorted)
	slices.SortFunc(t.sorted, func(a, b model.TCPPort) int { return a.Compare(b.AddrPort) })
	return t.sorted
}

// firstTCPPorts returns as many TCP ports as a pod's sets accept. Exceeding that limit would stop every pod
// from joining. The ports of per-pod names are dropped first, because few applications use them.
func (t *tcpTable) firstTCPPorts() []model.TCPPort {
	var services, pods []model.ServiceKey
	for key := range t.services {
		if key == key.Whole() {
			services = append(services, key)
		} else {
			pods = append(pods, key)
		}
	}
	slices.SortFunc(services, model.ServiceKey.Compare)
	slices.SortFunc(pods, model.ServiceKey.Compare)
	var out []model.TCPPort
	for _, key := range slices.Concat(services, pods) {
		if more := t.services[key].appendTCP(out); len(more) <= cniv1.MaxTCPPorts {
			out = more
		}
	}
	return out
}

// appendTCP adds the service's TCP ports under both addresses.
func (s tcpService) appendTCP(to []model.TCPPort) []model.TCPPort {
	for _, a := range []netip.Addr{s.address.V4, s.address.V6} {
		for _, pt := range s.tcp {
			if a.IsValid() {
				to = append(to, model.TCPPort{AddrPort: netip.AddrPortFrom(a, pt), Closed: !slices.Contains(s.ready, pt)})
			}
		}
	}
	return to
}
