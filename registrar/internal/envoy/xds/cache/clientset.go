package cache

// clientSet holds the clients of all open streams. Guarded by Cache.mu.
type clientSet struct {
	store *store
	clock Clock
	// nodeID and release are as in Config.
	nodeID, release string
	byService       [numServices]map[*client]struct{}
	// lastID is the number of the newest stream.
	lastID uint64
	// pairing changes whenever a stream opens, is identified or closes.
	pairing uint64
}

func newClientSet(resources *store, clock Clock, nodeID, release string) *clientSet {
	cs := &clientSet{store: resources, clock: clock, nodeID: nodeID, release: release}
	for s := range numServices {
		cs.byService[s] = make(map[*client]struct{})
	}
	return cs
}

// add returns the client of a new stream.
func (cs *clientSet) add(p StreamParams) *client {
	cs.lastID++
	cs.pairing++
	cl := &client{
		set: cs, store: cs.store, slot: cs.store.flushes.openSlot(cs.lastID, p.Service),
		id: cs.lastID, service: p.Service, peer: p.Peer, since: cs.clock.Now(),
	}
	cs.byService[p.Service][cl] = struct{}{}
	return cl
}

// remove deletes a client and its subscriptions.
func (cs *clientSet) remove(cl *client) {
	cl.schedulePartnerFlush() // opens gates that waited for this stream
	cs.store.flushes.closeSlot(cl.slot)
	delete(cs.byService[cl.service], cl)
	cs.pairing++
	for _, sub := range cl.subs {
		if sub != nil {
			sub.closeLocked()
		}
	}
}
