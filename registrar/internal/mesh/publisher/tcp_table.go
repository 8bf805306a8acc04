package publisher

import (
	"net/netip"
	"slices"

	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// changeTCP records that a service's TCP ports or addresses differ from its old entry.
func (t *nameTable) changeTCP(key model.ServiceKey, old serviceNames) {
	if len(old.tcp)+len(t.services[key].tcp) == 0 {
		return
	}
	t.tcp = nil
	t.tcpChanges++
	if _, ok := t.unmapped[key]; !ok {
		t.unmapped[key] = old
	}
}

// setReady stores the TCP ports of a service on which a pod is healthy.
func (t *nameTable) setReady(key model.ServiceKey, ready []uint16) {
	old, known := t.services[key]
	if known && !slices.Equal(old.ready, ready) {
		n := old
		n.ready = ready
		t.services[key] = n
		t.changeTCP(key, old)
	}
}

// takeMapChanges returns the entries of the port map that changed since the last call.
func (t *nameTable) takeMapChanges() map[netip.AddrPort]model.Destination {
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
	t.unmapped = map[model.ServiceKey]serviceNames{}
	return changes
}

// listMapEntries returns all entries of the port map.
func (t *nameTable) listMapEntries() map[netip.AddrPort]model.Destination {
	all := map[netip.AddrPort]model.Destination{}
	for _, n := range t.services {
		n.addMapEntries(all)
	}
	return all
}

func (n serviceNames) addMapEntries(to map[netip.AddrPort]model.Destination) {
	for _, p := range n.appendTCP(nil) {
		to[p.AddrPort] = model.ToMeshTCP
		if p.Closed {
			to[p.AddrPort] = model.Refused
		}
	}
}

// tcpPorts returns the sorted union of all services' TCP ports under both addresses, up to the limit of a pod's
// sets.
func (t *nameTable) tcpPorts() []model.TCPPort {
	if t.tcp != nil {
		return t.tcp
	}
	t.tcp = []model.TCPPort{}
	for _, n := range t.services {
		t.tcp = n.appendTCP(t.tcp)
	}
	all := len(t.tcp)
	if all > cniv1.MaxTCPPorts {
		t.tcp = t.firstTCPPorts()
	}
	t.leftOut = all - len(t.tcp)
	slices.SortFunc(t.tcp, func(a, b model.TCPPort) int { return a.Compare(b.AddrPort) })
	return t.tcp
}

// firstTCPPorts returns as many TCP ports as a pod's sets accept. Exceeding that limit would stop every pod
// from joining. The ports of per-pod names are dropped first, because few applications use them.
func (t *nameTable) firstTCPPorts() []model.TCPPort {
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
func (n serviceNames) appendTCP(to []model.TCPPort) []model.TCPPort {
	for _, a := range []netip.Addr{n.address.V4, n.address.V6} {
		for _, pt := range n.tcp {
			if a.IsValid() {
				to = append(to, model.TCPPort{AddrPort: netip.AddrPortFrom(a, pt), Closed: !slices.Contains(n.ready, pt)})
			}
		}
	}
	return to
}
