package services

import (
	"net/netip"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// owner is the Service or pod that determines an address's entries.
type owner struct {
	// uid is empty if there is neither.
	uid string
	// service is nil for a pod.
	service *model.KubeService
}

func (a *address) findOwner() owner {
	if s := a.findService(); s != nil {
		return owner{uid: s.UID, service: s}
	}
	if len(a.records) > 0 {
		return owner{uid: a.records[0].pod.UID}
	}
	return owner{}
}

// formerOwners holds the first owner since the last TakeChanges of each address that may have another one now.
type formerOwners map[netip.Addr]owner

// remember must be called before each change of the address's Services or records.
func (f formerOwners) remember(ip netip.Addr, a *address) {
	if current := a.findOwner(); current.uid != "" && f[ip].uid == "" {
		f[ip] = current
	}
}

// appendVacated appends the ports of an owner that the address has lost. A pod has port 0.
func (f formerOwners) appendVacated(to []netip.AddrPort, ip netip.Addr, a *address) []netip.AddrPort {
	former, ok := f[ip]
	if !ok || former.uid == a.findOwner().uid {
		return to
	}
	if former.service == nil {
		return append(to, netip.AddrPortFrom(ip, 0))
	}
	for _, p := range former.service.Ports {
		to = append(to, netip.AddrPortFrom(ip, p.Number))
	}
	return to
}

// RememberStoredOwners takes the listed mesh pods for the owners of their addresses, because the first records can already be those
// of their successors. Call it after applying a stored snapshot.
func (e *Engine) RememberStoredOwners() {
	for ip, a := range e.addresses {
		for _, l := range a.listings {
			if l.Meshed && l.Pod.UID != "" && len(a.services) == 0 {
				e.formerOwners[ip] = owner{uid: l.Pod.UID}
			}
		}
	}
}
