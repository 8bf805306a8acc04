package projection

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"net/netip"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	// minHostBits and maxHostBits limit the size of the IPv4 range: /30 has two addresses, /8 has sixteen million.
	minHostBits = 2
	maxHostBits = 24
)

// vipPool allocates one virtual address per address family to every service. Both have the same host part, the
// offset in the range, so only one number is allocated. The first and the last offset are never allocated, because
// tools may mistake them for the network and broadcast address.
//
// The wanted offset is a hash of the service's key. If another service has or had it, the next free one is used.
// Guarantees:
//
//   - an address belongs to one service, and a service keeps its address, even across
//     a restart (Entry) and while it is forgotten, until the address is reused or dropped;
//   - a service whose wanted offset is free gets it, whatever else exists. So
//     without collisions the addresses depend on the keys alone;
//   - services that appear between two reads of the Engine, as all do during the
//     first sync, get addresses ordered by key, so their order of arrival does not
//     matter. If two collide at different times, the earlier one keeps the offset;
//   - unused addresses are allocated first. The address of a forgotten service
//     is reused only if no unused one is left, and only if it was released
//     before the time set by Reusable.
//
// Services that get no address share the last address in the range, which is never allocated. It serves HTTP
// requests that name the service; see Engine.Shape.
type vipPool struct {
	v4, v6 netip.Prefix
	base4  uint32
	size   uint32 // offsets 1..size may be allocated
	slots  map[uint32]vipSlot
	byKey  map[model.ServiceKey]uint32
	// reusable is the time before which released addresses may be reused.
	reusable time.Time
	// exhausted is set if an allocation failed and nothing was released since. Without it, every change to a
	// service without an address would search the whole range again.
	exhausted bool
}

// vipSlot is an offset that was allocated.
type vipSlot struct {
	key model.ServiceKey
	// released is when its service was forgotten; zero while it is known.
	released time.Time
}

// validateRanges checks the two ranges of virtual addresses.
func validateRanges(v4, v6 netip.Prefix) error {
	if !v4.IsValid() || !v4.Addr().Is4() {
		return fmt.Errorf("virtual IPv4 range %s is not an IPv4 prefix; use one such as 198.18.0.0/15", v4)
	}
	bits := 32 - v4.Bits()
	if bits < minHostBits || bits > maxHostBits {
		return fmt.Errorf("virtual IPv4 range %s: the prefix length must be %d to %d", v4, 32-maxHostBits, 32-minHostBits)
	}
	if !v6.IsValid() || !v6.Addr().Is6() || v6.Addr().Is4In6() {
		return fmt.Errorf("virtual IPv6 range %s is not an IPv6 prefix; use one such as fd70:6f72:746f::/64", v6)
	}
	if 128-v6.Bits() < bits {
		return fmt.Errorf("virtual IPv6 range %s is smaller than the IPv4 range %s", v6, v4)
	}
	for _, p := range []netip.Prefix{v4, v6} {
		if p != p.Masked() {
			return fmt.Errorf("virtual range %s has host bits set; use %s", p, p.Masked())
		}
	}
	return nil
}

// newVIPPool returns an empty pool. validateRanges must have accepted the ranges.
func newVIPPool(v4, v6 netip.Prefix) *vipPool {
	base := v4.Addr().As4()
	return &vipPool{
		v4: v4, v6: v6,
		base4: binary.BigEndian.Uint32(base[:]),
		size:  1<<(32-v4.Bits()) - 2,
		slots: map[uint32]vipSlot{},
		byKey: map[model.ServiceKey]uint32{},
	}
}

// restore allocates a saved address to key. It returns false for an address outside
// the ranges, as after a change of flags, and an error if another key has it.
func (p *vipPool) restore(key model.ServiceKey, v4 netip.Addr, released time.Time) (bool, error) {
	if own, ok := p.byKey[key]; ok {
		return false, fmt.Errorf("it is saved twice, with offsets %d and that of %s", own, v4)
	}
	offset, ok := p.offsetOf(v4)
	if !ok || !v4.Is4() {
		return false, nil
	}
	if slot, taken := p.slots[offset]; taken {
		return false, fmt.Errorf("address %s belongs to both %s and %s", v4, slot.key, key)
	}
	p.slots[offset] = vipSlot{key: key, released: released}
	p.byKey[key] = offset
	return true, nil
}

// allocate assigns key its previous address or a free address. If an address had to be reused, evicted is the
// forgotten service that lost it. ok is false if the pool is exhausted.
func (p *vipPool) allocate(key model.ServiceKey) (evicted model.ServiceKey, ok bool) {
	if offset, own := p.byKey[key]; own {
		p.slots[offset] = vipSlot{key: key}
		return model.ServiceKey{}, true
	}
	var offset uint32
	if len(p.slots) < int(p.size) {
		offset, ok = p.probeOffset(key, func(_ vipSlot, given bool) bool { return !given })
	}
	if !ok {
		if !p.exhausted {
			offset, ok = p.probeOffset(key, func(s vipSlot, _ bool) bool { return p.mayReuse(s) })
		}
		if !ok {
			p.exhausted = true
			return model.ServiceKey{}, false
		}
		evicted = p.slots[offset].key
		delete(p.byKey, evicted)
	}
	p.slots[offset] = vipSlot{key: key}
	p.byKey[key] = offset
	return evicted, true
}

// mayReuse reports whether another service may get the address of a forgotten one.
func (p *vipPool) mayReuse(s vipSlot) bool {
	return !s.released.IsZero() && s.released.Before(p.reusable)
}

// countFree returns how many addresses new services can get.
func (p *vipPool) countFree() int {
	n := int(p.size) - len(p.slots)
	for _, s := range p.slots {
		if p.mayReuse(s) {
			n++
		}
	}
	return n
}

// probeOffset returns the first offset that fits accepts, starting at key's wanted offset.
func (p *vipPool) probeOffset(key model.ServiceKey, fits func(s vipSlot, given bool) bool) (uint32, bool) {
	wanted := wantedOffset(key, p.size)
	for i := range p.size {
		offset := 1 + (wanted-1+i)%p.size
		if slot, given := p.slots[offset]; fits(slot, given) {
			return offset, true
		}
	}
	return 0, false
}

// wantedOffset returns a hash of key in 1..size. Never change it: addresses must
// stay the same after an upgrade.
func wantedOffset(key model.ServiceKey, size uint32) uint32 {
	sum := sha256.Sum256([]byte(key.String()))
	return 1 + uint32(binary.BigEndian.Uint64(sum[:8])%uint64(size))
}

// release marks the address of a forgotten service as released; it stays
// reserved for that service.
func (p *vipPool) release(key model.ServiceKey, now time.Time) {
	if offset, ok := p.byKey[key]; ok {
		p.slots[offset] = vipSlot{key: key, released: now}
		p.exhausted = false
	}
}

// dropReusable makes the reusable addresses unused, except those that keep selects, and returns their former services.
func (p *vipPool) dropReusable(keep func(netip.Addr) bool) (dropped []model.ServiceKey) {
	for offset, slot := range p.slots {
		if !p.mayReuse(slot) {
			continue
		}
		if v4, v6 := p.addrsAt(offset); !keep(v4) && !keep(v6) {
			delete(p.slots, offset)
			delete(p.byKey, slot.key)
			dropped = append(dropped, slot.key)
		}
	}
	return dropped
}

// releasedAt returns when key's address was released; ok is false if key has none or is known.
func (p *vipPool) releasedAt(key model.ServiceKey) (at time.Time, ok bool) {
	slot := p.slots[p.byKey[key]]
	return slot.released, slot.key == key && !slot.released.IsZero()
}

// addrsOf returns key's addresses, or invalid addresses if it has none.
func (p *vipPool) addrsOf(key model.ServiceKey) (v4, v6 netip.Addr) {
	offset, ok := p.byKey[key]
	if !ok {
		return netip.Addr{}, netip.Addr{}
	}
	return p.addrsAt(offset)
}

// sharedAddrs returns the addresses with the last offset, which is never allocated to a service.
func (p *vipPool) sharedAddrs() (v4, v6 netip.Addr) { return p.addrsAt(p.size + 1) }

// addrsAt returns the addresses with this offset.
func (p *vipPool) addrsAt(offset uint32) (v4, v6 netip.Addr) {
	var a4 [4]byte
	binary.BigEndian.PutUint32(a4[:], p.base4+offset)
	a6 := p.v6.Addr().As16()
	host := binary.BigEndian.Uint32(a6[12:]) + offset
	binary.BigEndian.PutUint32(a6[12:], host)
	return netip.AddrFrom4(a4), netip.AddrFrom16(a6)
}

// offsetOf returns the host part of an address of either range; ok is false if it
// cannot be allocated.
func (p *vipPool) offsetOf(a netip.Addr) (uint32, bool) {
	var offset uint32
	switch {
	case p.v4.Contains(a):
		b := a.As4()
		offset = binary.BigEndian.Uint32(b[:]) - p.base4
	case p.v6.Contains(a):
		b, base := a.As16(), p.v6.Addr().As16()
		if [12]byte(b[:12]) != [12]byte(base[:12]) {
			return 0, false
		}
		offset = binary.BigEndian.Uint32(b[12:]) - binary.BigEndian.Uint32(base[12:])
	}
	return offset, offset >= 1 && offset <= p.size
}

// contains reports whether a is in one of the ranges, allocated or not.
func (p *vipPool) contains(a netip.Addr) bool { return p.v4.Contains(a) || p.v6.Contains(a) }

// wasAllocated reports whether address a is allocated or is reserved for a forgotten service.
func (p *vipPool) wasAllocated(a netip.Addr) bool {
	offset, ok := p.offsetOf(a)
	_, given := p.slots[offset]
	return ok && given
}

// ownerOf returns the known service that has address a.
func (p *vipPool) ownerOf(a netip.Addr) (model.ServiceKey, bool) {
	offset, ok := p.offsetOf(a)
	if !ok {
		return model.ServiceKey{}, false
	}
	slot, given := p.slots[offset]
	return slot.key, given && slot.released.IsZero()
}
