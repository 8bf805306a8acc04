package publisher

import (
	"net/netip"
	"slices"

	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

func (t *nameTable) changeTCP() {
	t.tcp = nil
	t.tcpChanges++
}

// setReady stores the TCP ports of a service on which a pod is healthy.
func (t *nameTable) setReady(key model.ServiceKey, ready []uint16) {
	n, known := t.services[key]
	if known && !slices.Equal(n.ready, ready) {
		n.ready = ready
		t.services[key] = n
		t.changeTCP()
	}
}

// tcpPorts returns the sorted union of all services' TCP ports under both addresses, up to the limit of a pod's
// capture.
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

// firstTCPPorts returns as many TCP ports as a pod's capture accepts. Exceeding that limit would stop every pod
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
