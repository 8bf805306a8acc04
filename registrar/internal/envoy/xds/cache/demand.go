package cache

import (
	"maps"
	"slices"
	"strings"
)

// Demand lists the resource names that streams have subscribed to or unsubscribed from since the last call to
// TakeDemand.
type Demand struct {
	// Wanted lists the names that a stream subscribes to and the cache does not hold. Each is reported once,
	// and the publisher must resolve it with Batch.Set or Batch.Absent. WildcardCluster and Listener keys never
	// appear, because their sets are complete and a name that is not held does not exist.
	Wanted []Key
	// Dropped lists the names that no longer have a subscriber, held or not. A publisher that keeps a resource
	// only while it is subscribed to passes them to Evict.
	Dropped []Key
}

// demand collects the next Demand. Each name is in at most one of the sets, so
// it cannot grow beyond the number of names. Guarded by Cache.mu.
type demand struct {
	wanted, dropped map[Key]struct{}
	ready           chan struct{}
}

func newDemand() demand {
	return demand{
		wanted:  make(map[Key]struct{}),
		dropped: make(map[Key]struct{}),
		ready:   make(chan struct{}, 1),
	}
}

func (d *demand) addWanted(key Key) {
	d.wanted[key] = struct{}{}
	d.signal()
}

func (d *demand) addDropped(key Key) {
	delete(d.wanted, key)
	d.dropped[key] = struct{}{}
	d.signal()
}

// cancelDrop removes key from the dropped set because a stream subscribed again.
func (d *demand) cancelDrop(key Key) { delete(d.dropped, key) }

// subscribe counts a subscription to e by name, and requests e from the publisher if it is still unresolved.
func (d *demand) subscribe(e *entry) {
	e.named++
	d.cancelDrop(e.key)
	if !e.key.Kind.isComplete() && e.wantedVersion() == versionUnknown && !e.asked {
		e.asked = true
		d.addWanted(e.key)
	}
}

// unsubscribe reverses subscribe.
func (d *demand) unsubscribe(e *entry) {
	e.named--
	if e.named == 0 && !e.key.Kind.isComplete() {
		e.asked = false
		d.addDropped(e.key)
	}
}

// cancelWant removes a key that was resolved before TakeDemand from the wanted set.
func (d *demand) cancelWant(key Key) { delete(d.wanted, key) }

func (d *demand) signal() {
	select {
	case d.ready <- struct{}{}:
	default:
	}
}

// DemandReady returns a channel that receives a value when there may be new demand for TakeDemand, after Release, and
// when a stream opens or closes. Only one goroutine may receive from it.
func (c *Cache) DemandReady() <-chan struct{} { return c.store.demand.ready }

// TakeDemand returns the demand since the last call, sorted. A name that was dropped and subscribed to again in
// between is reported only if it is unresolved.
func (c *Cache) TakeDemand() Demand {
	c.mu.Lock()
	defer c.mu.Unlock()
	out := Demand{
		Wanted:  slices.SortedFunc(maps.Keys(c.store.demand.wanted), Key.Compare),
		Dropped: slices.SortedFunc(maps.Keys(c.store.demand.dropped), Key.Compare),
	}
	clear(c.store.demand.wanted)
	clear(c.store.demand.dropped)
	return out
}

// Demanded returns the names of a kind that streams subscribe to, held or not, sorted.
func (c *Cache) Demanded(kind Kind) []string { return c.FindDemanded(kind, "") }

// FindDemanded is like Demanded for the names with a prefix.
func (c *Cache) FindDemanded(kind Kind, prefix string) []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	var names []string
	for name, e := range c.store.entries[kind] {
		if strings.HasPrefix(name, prefix) && e.named > 0 {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// Evict removes and returns the keys that no stream subscribes to by name. The other keys stay, because a
// stream may have subscribed again since TakeDemand and must not lose what it was just sent. WildcardCluster
// and Listener keys also stay, since they are sent without a subscription by name.
func (c *Cache) Evict(keys ...Key) (evicted []Key) {
	c.mu.Lock()
	defer c.flushAndUnlock()
	c.store.seq++
	for _, key := range keys {
		if e := c.store.entries[key.Kind][key.Name]; key.Kind.isComplete() || (e != nil && e.named > 0) {
			continue
		}
		c.store.removeLocked(key)
		evicted = append(evicted, key)
	}
	return evicted
}

// Has reports whether the cache holds a resource for the key.
func (c *Cache) Has(key Key) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.store.entries[key.Kind][key.Name]
	return e != nil && e.isHeld()
}

// Subscribed reports whether a stream subscribes to the key by name.
func (c *Cache) Subscribed(key Key) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.store.entries[key.Kind][key.Name]
	return e != nil && e.named > 0
}
