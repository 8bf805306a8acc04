package cache

import (
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
)

// client is what is known about the other end of one stream: its identity and its subscriptions. An Envoy is two
// clients, one for each service.
type client struct {
	set     *clientSet
	store   *store
	slot    *flushSlot
	id      uint64
	service Service
	since   time.Time

	// The fields below are guarded by Cache.mu.

	// peer starts as StreamParams.Peer and becomes the admin socket path once the client reports one, because a
	// registrar in a container cannot see other containers' process IDs.
	peer string
	// admin is the path of the client's admin interface, empty if unknown.
	admin string
	// draining is true if the Envoy no longer opens listeners. See SetDraining.
	draining bool
	// answered is true once the client has acknowledged or rejected a response.
	answered bool
	node     *corev3.Node
	subs     [numKinds]*subscription
	// partners are the clients of the other service that belong to the same Envoy;
	// valid while pairing equals the set's.
	partners []*client
	pairing  uint64
}

// clientSet holds the clients of all open streams. Guarded by Cache.mu.
type clientSet struct {
	store *store
	clock Clock
	// nodeID is Config.NodeID.
	nodeID    string
	byService [numServices]map[*client]struct{}
	// lastID is the number of the newest stream.
	lastID uint64
	// pairing changes whenever a stream opens, is identified or closes.
	pairing uint64
}

func newClientSet(resources *store, clock Clock, nodeID string) *clientSet {
	cs := &clientSet{store: resources, clock: clock, nodeID: nodeID}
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

// identify stores the client's node message and its admin socket path, which may be empty.
func (cl *client) identify(node *corev3.Node, admin string) {
	cl.node, cl.admin = node, admin
	if admin != "" {
		cl.peer = admin
	}
	cl.set.pairing++
}
