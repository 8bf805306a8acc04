package services

import "net/netip"

// formerOwners holds the owners that addresses had at the last TakeChanges, if they may have changed since.
type formerOwners map[netip.Addr]string

// findOwner returns the UID of the Service or pod that determines the address's entries, or "".
func (a *address) findOwner() string {
	if s := a.findService(); s != nil {
		return s.UID
	}
	if len(a.records) > 0 {
		return a.records[0].pod.UID
	}
	return ""
}

// remember must be called before each change of the address's Services or records.
func (f formerOwners) remember(ip netip.Addr, a *address) {
	if _, ok := f[ip]; !ok && len(a.reported) > 0 {
		f[ip] = a.findOwner()
	}
}

// appendVacated appends the address's reported entries if they belong to an owner that it no longer has.
func (f formerOwners) appendVacated(to []netip.AddrPort, ip netip.Addr, a *address) []netip.AddrPort {
	if former := f[ip]; former != "" && former != a.findOwner() {
		for _, reported := range a.reported {
			to = append(to, netip.AddrPortFrom(ip, reported.port))
		}
	}
	return to
}
