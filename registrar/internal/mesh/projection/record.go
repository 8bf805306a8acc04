package projection

import (
	"fmt"
	"net/netip"
	"slices"
	"unique"

	"github.com/portolan-mesh/portolan/api/authority"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// record is the stored state of one pod. It holds only what views need, with common values interned. It dominates
// memory use (about 300 bytes per pod including its map entries), so add fields with care.
type record struct {
	uid        string
	generation uint64
	since      int64 // unix nanoseconds; see outranks
	addr       netip.Addr
	// other is the pod's address in the other IP family, or nil. A pointer keeps the records of single-stack clusters small.
	other   *netip.Addr
	service *service
	// profile has the ports and their health; nil for a pure client.
	profile  *profile
	metadata map[string]string
	// pod is the pod's name.
	pod string
	// byPodName is the same pod as an endpoint of its per-pod name. It is nil for pods without a hostname, and is
	// attached, replaced and detached together with this record.
	byPodName *record
	identity  unique.Handle[model.Identity]
	place     unique.Handle[place]
	weight    uint32
	// local is set if the pod runs on this node.
	local bool
	// attached is set if the record is an endpoint of its service. Pods without ports and records whose address
	// belongs to another record are not attached.
	attached bool
}

// findOtherAddress returns the value for record.other.
func findOtherAddress(addresses []netip.Addr) *netip.Addr {
	for _, a := range addresses {
		if a.Unmap().Is4() != addresses[0].Unmap().Is4() && a.IsGlobalUnicast() {
			return new(a.Unmap())
		}
	}
	return nil
}

// readOther returns the value for ClusterEndpoint.Other.
func (r *record) readOther() netip.AddrPort {
	if r.other == nil {
		return netip.AddrPort{}
	}
	return netip.AddrPortFrom(*r.other, 0)
}

// place is where a pod runs. The pods of a node share one copy.
type place struct {
	// node is the pod's node; only the registrar there may write the pod's record.
	node     string
	locality model.Locality
}

// validateEndpoint returns an error for an invalid record, which indicates a bug in its writer.
func validateEndpoint(ep model.Endpoint) error {
	switch {
	case ep.UID == "":
		return fmt.Errorf("it has no UID")
	case !authority.ValidLabel(ep.Service.Name) || !authority.ValidLabel(ep.Service.Namespace):
		return fmt.Errorf("service %q is not two DNS labels", ep.Service)
	case ep.Identity.TrustDomain == "" || ep.Identity.Account == "":
		return fmt.Errorf("identity %q is incomplete", ep.Identity.SPIFFE())
	case ep.Identity.Namespace != ep.Service.Namespace:
		// Accepting it would let a workload impersonate a service in another namespace.
		return fmt.Errorf("identity %q is not in the service's namespace %q", ep.Identity.SPIFFE(), ep.Service.Namespace)
	case len(ep.Addresses) == 0 || !ep.Addresses[0].IsValid() || ep.Addresses[0].Zone() != "":
		return fmt.Errorf("it has no usable address")
	case ep.Weight < 1 || ep.Weight > 65535:
		return fmt.Errorf("weight %d is not in 1-65535", ep.Weight)
	}
	hasDefault := len(ep.Ports) == 0
	for i, p := range ep.Ports {
		if p.Number == 0 || i > 0 && ep.Ports[i-1].Number >= p.Number {
			return fmt.Errorf("ports are not ascending from 1 at %d", p.Number)
		}
		hasDefault = hasDefault || p.Number == ep.Default
	}
	if !hasDefault {
		return fmt.Errorf("default port %d is not among its ports", ep.Default)
	}
	return nil
}

// adjustRecordCount adds n to the record count of each service that this record belongs to.
func (r *record) adjustRecordCount(n int) {
	r.service.recordCount += n
	if r.byPodName != nil {
		r.byPodName.service.recordCount += n
	}
}

// hasNamesOf reports whether o is an endpoint of the same services.
func (r *record) hasNamesOf(o *record) bool {
	if r.byPodName == nil || o.byPodName == nil {
		return r.service == o.service && r.byPodName == o.byPodName
	}
	return r.service == o.service && r.byPodName.service == o.byPodName.service
}

// outranks reports whether r wins the address that both records claim. A pod on this node wins first, because this
// registrar knows that it is running. Next comes a healthy pod, then the pod that was added later, regardless of
// the order in which the records arrived. The UID breaks ties. Health ranks above time because the timestamps come
// from different nodes' clocks: with a fast clock, a terminated pod would keep the address.
//
// This registrar cannot verify other nodes' records or timestamps. A compromised node can claim any address, and
// only the pod's own node can tell, so the pod keeps its address on that node. When an address is reused
// legitimately, its previous node no longer has a record for it, because DEL withdraws the record before the
// address is freed.
//
// Rejected: letting the first record keep the address, which depends on event order and lets a node claim the
// addresses of future pods. Also rejected: checking the nodes' pod CIDRs, which many networks ignore and which
// requires permission to read every node.
func (r *record) outranks(o *record) bool {
	if r.local != o.local {
		return r.local
	}
	if r.isHealthy() != o.isHealthy() {
		return r.isHealthy()
	}
	if r.since != o.since {
		return r.since > o.since
	}
	return r.uid > o.uid
}

// isHealthy reports whether a port of the pod is healthy; a pod without ports is not.
func (r *record) isHealthy() bool { return r.profile != nil && r.profile.healthy }

// findSlowStart returns the slow start of one of the pod's ports.
func (r *record) findSlowStart(number uint16) model.SlowStart {
	window := r.profile.balancing.Find(number).SlowStart()
	if window == 0 {
		return model.SlowStart{}
	}
	return model.SlowStart{Ready: model.ParseReadyTime(r.metadata), Window: window}
}

// addressTable maps addresses to records. An address has one owner; other records with the same address, usually of
// terminated pods whose removal has not arrived yet, are shadowed.
type addressTable struct {
	owner  map[netip.Addr]*record
	shadow map[netip.Addr][]*record
	// contested are the addresses that pods of several nodes claimed at the last takeContests; changed are the
	// addresses to check at the next call. A claim that is withdrawn and made again in between is not reported.
	contested, changed map[netip.Addr]struct{}
}

// Contest is an address that pods of several nodes claim: either it was reused before the previous pod's record was
// removed, or a node claims an address that it does not own. Owner has the address; Other gets no requests while
// the owner's record exists.
type Contest struct {
	Addr         netip.Addr
	Owner, Other Claim
}

// Claim is the record of a pod that claims an address.
type Claim struct {
	UID     string
	Node    string
	Service model.ServiceKey
}

func (r *record) toClaim() Claim {
	return Claim{UID: r.uid, Node: r.place.Value().node, Service: r.service.key}
}

// findRival returns a record that claims the address from a node other than the owner's, or nil.
func (t *addressTable) findRival(a netip.Addr) *record {
	for _, r := range t.shadow[a] {
		if r.place.Value().node != t.owner[a].place.Value().node {
			return r
		}
	}
	return nil
}

// checkContested checks whether records of several nodes claim the address now.
func (t *addressTable) checkContested(a netip.Addr) {
	_, was := t.contested[a]
	if is := t.findRival(a) != nil; is != was {
		t.changed[a] = struct{}{}
	}
}

// takeContests returns the addresses that are contested now and were not at the
// last call, sorted.
func (t *addressTable) takeContests() []Contest {
	var news []Contest
	for a := range t.changed {
		r := t.findRival(a)
		_, was := t.contested[a]
		switch {
		case r == nil:
			delete(t.contested, a)
		case !was:
			t.contested[a] = struct{}{}
			news = append(news, Contest{Addr: a, Owner: t.owner[a].toClaim(), Other: r.toClaim()})
		}
	}
	clear(t.changed)
	slices.SortFunc(news, func(a, b Contest) int { return a.Addr.Compare(b.Addr) })
	return news
}

// claim makes r the owner of its address, unless the current owner outranks it. lost is the previous owner.
func (t *addressTable) claim(r *record) (owns bool, lost *record) {
	cur := t.owner[r.addr]
	if cur == nil {
		t.owner[r.addr] = r
		return true, nil
	}
	defer t.checkContested(r.addr)
	if !r.outranks(cur) {
		t.shadow[r.addr] = append(t.shadow[r.addr], r)
		return false, nil
	}
	t.owner[r.addr] = r
	t.shadow[r.addr] = append(t.shadow[r.addr], cur)
	return true, cur
}

// hasShadowed reports whether several records claim the address.
func (t *addressTable) hasShadowed(a netip.Addr) bool { return len(t.shadow[a]) > 0 }

// release removes r. If r owned the address, next is its new owner.
func (t *addressTable) release(r *record) (next *record) {
	rest := t.shadow[r.addr]
	if len(rest) > 0 {
		defer t.checkContested(r.addr)
	}
	if t.owner[r.addr] != r {
		for i := range rest {
			if rest[i] == r {
				rest[i] = rest[len(rest)-1]
				t.setShadow(r.addr, rest[:len(rest)-1])
				break
			}
		}
		return nil
	}
	if len(rest) == 0 {
		delete(t.owner, r.addr)
		return nil
	}
	best := 0
	for i := range rest {
		if rest[i].outranks(rest[best]) {
			best = i
		}
	}
	next = rest[best]
	rest[best] = rest[len(rest)-1]
	t.setShadow(r.addr, rest[:len(rest)-1])
	t.owner[r.addr] = next
	return next
}

func (t *addressTable) setShadow(a netip.Addr, rest []*record) {
	if len(rest) == 0 {
		delete(t.shadow, a)
		return
	}
	t.shadow[a] = rest
}
