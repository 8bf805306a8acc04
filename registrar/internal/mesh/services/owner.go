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
	// listed is set for a pod that is only known from a stored slice.
	listed *model.PodRef
}

// hasAddress reports whether o is still the owner.
func (o owner) hasAddress(a *address) bool {
	current := a.findOwner()
	isPod := current.uid != "" && current.service == nil
	return current.uid == o.uid || isPod && o.listed != nil && isListedPod(a.records[0].pod, *o.listed)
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
	if !ok || former.hasAddress(a) {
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

// rememberListed takes a listed mesh pod for the owner, because the first record can already be that of its successor.
func (f formerOwners) rememberListed(ip netip.Addr, a *address, l listing) {
	if l.Meshed && l.Pod.UID != "" && len(a.services) == 0 {
		f[ip] = owner{uid: l.Pod.UID, listed: &l.Pod}
	}
}

// RememberStoredPods notes which pod has each address, because one can leave while no registrar runs. Call it after applying a
// stored snapshot.
func (e *Engine) RememberStoredPods() {
	for ip, a := range e.addresses {
		for _, l := range a.listings {
			e.formerOwners.rememberListed(ip, a, l)
			e.Pods.rememberListed(ip, a, l)
		}
	}
}
