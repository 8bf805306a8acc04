package services

import (
	"cmp"
	"net/netip"
	"slices"
	"time"
	"unique"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// record is the part of a registry record that the Engine uses.
type record struct {
	uid string
	pod model.PodRef
	// identity is the SPIFFE ID.
	identity unique.Handle[string]
	// addresses are the addresses at which the pod accepts mutual TLS.
	addresses []netip.Addr
	closed    []netip.AddrPort
	// tcpPorts are the ports that the pod's annotation declares as raw TCP.
	tcpPorts []uint16
	// balancing holds the pod's annotations, and ready the value of model.ReadyKey.
	balancing    annotation.PortBalancing
	ready, since time.Time
	local        bool
	// omitsClosed is set if closed may be incomplete.
	omitsClosed bool
	// acceptsAffinity is set if the record has model.AffinityKey, and fromStart if it has model.FromStartKey.
	acceptsAffinity, fromStart bool
}

// compareClaims orders the records of one address. A pod on this node comes first, then the newer pod.
func compareClaims(a, b *record) int {
	switch {
	case a.local == b.local:
		return cmp.Or(b.since.Compare(a.since), cmp.Compare(b.uid, a.uid))
	case a.local:
		return -1
	}
	return 1
}

// SetRecord adds or replaces a record of the registry. Pass every record: only a record without model.ServicesKey
// allows plaintext to a pod that has had the key. For the same reason, apply the stored slices first.
func (e *Engine) SetRecord(ep model.Endpoint) {
	e.DeleteRecord(ep.UID)
	pod := identifyPod(ep)
	value, ok := ep.Metadata[model.ServicesKey]
	if !ok {
		e.allowPlaintext(pod, ep.Addresses)
		return
	}
	r := &record{
		uid: ep.UID, pod: pod, identity: unique.Make(ep.Identity.SPIFFE()), addresses: model.Pod{Addresses: ep.Addresses}.Own(),
		since: ep.Since, local: ep.Node == e.node, omitsClosed: model.OmitsClosedPorts(value),
	}
	r.balancing, _ = annotation.ParseBalancing(ep.Metadata) // the pod's node reports invalid entries
	_, r.acceptsAffinity = ep.Metadata[model.AffinityKey]
	_, r.fromStart = ep.Metadata[model.FromStartKey]
	r.ready = model.ParseReadyTime(ep.Metadata)
	r.closed = model.ParseClosedPorts(r.addresses, value)
	for _, p := range ep.Ports {
		if p.Protocol == port.TCP {
			r.tcpPorts = append(r.tcpPorts, p.Number)
		}
	}
	e.records[r.uid] = r
	for _, ip := range r.addresses {
		a := e.ensureAddress(ip)
		e.formerOwners.remember(ip, a)
		a.records = append(a.records, r)
		slices.SortFunc(a.records, compareClaims)
		e.touchAddress(ip, a)
	}
}

func identifyPod(ep model.Endpoint) model.PodRef {
	return model.PodRef{Namespace: ep.Identity.Namespace, Name: ep.PodName, UID: ep.PodUID}
}

// DeleteRecord removes a record. Its pod gets no calls while a slice still lists it.
func (e *Engine) DeleteRecord(uid string) {
	r := e.records[uid]
	if r == nil {
		return
	}
	delete(e.records, uid)
	for _, ip := range r.addresses {
		a := e.addresses[ip]
		e.formerOwners.remember(ip, a)
		a.records = slices.DeleteFunc(a.records, func(o *record) bool { return o == r })
		e.touchAddress(ip, a)
	}
}

// touchAddress handles a change of an address's records.
func (e *Engine) touchAddress(ip netip.Addr, a *address) {
	e.dirty[ip] = struct{}{}
	e.joinListings(a)
	for _, l := range a.listings {
		e.touchService(serviceOf(l.slice))
	}
}

// allowPlaintext forgets that a pod has accepted mutual TLS, unless another of its records says that it still does.
func (e *Engine) allowPlaintext(pod model.PodRef, ips []netip.Addr) {
	for _, ip := range ips {
		if a := e.addresses[ip]; a != nil {
			for _, l := range a.listings {
				if (l.Meshed || l.Unconfirmed) && isListedPod(pod, l.Pod) && a.findRecord(l.Pod) == nil {
					e.setMeshed(l, false)
				}
			}
		}
	}
}
