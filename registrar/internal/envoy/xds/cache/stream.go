package cache

import (
	"context"
	"errors"
	"slices"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	gcpcache "github.com/envoyproxy/go-control-plane/pkg/cache/v3"
	"github.com/envoyproxy/go-control-plane/pkg/server/delta/v3"
)

var (
	_ gcpcache.ConfigWatcher = (*Stream)(nil)
	_ delta.Callbacks        = (*Stream)(nil)

	errClosed = errors.New("xds stream is closed")
	errSotW   = errors.New("state-of-the-world xDS is not supported: set api_type DELTA_GRPC")
)

// envoyAgent is the user agent name in every Envoy's node message.
const envoyAgent = "envoy"

// StreamParams describes a stream that a server accepted.
type StreamParams struct {
	// Service that the stream belongs to.
	Service Service
	// Peer identifies the process at the other end: two streams with the same
	// non-empty Peer belong to one Envoy. Streams of different peers are paired by
	// node ID only if no stream has the same Peer.
	Peer string
}

// Stream is the server's end of one gRPC stream. It is the ConfigWatcher and the Callbacks of one delta server,
// which serves this stream alone; nothing else calls it.
type Stream struct {
	cache  *Cache
	client *client

	// The fields below are guarded by cache.mu.

	sender sender
	// stopTimer stops the timer that is set for timerAt. It is nil if no timer is set.
	stopTimer func() bool
	timerAt   time.Time
}

// Open returns a new stream. The caller closes it.
func (c *Cache) Open(p StreamParams) *Stream {
	c.mu.Lock()
	defer c.flushAndUnlock()
	cl := c.clients.add(p)
	st := &Stream{cache: c, client: cl, sender: sender{client: cl, clock: c.clock, reporter: &c.reporter}}
	c.streams[cl.id] = st
	c.store.waits.recheckAll()
	c.store.demand.signal()
	c.scheduleAckCheckLocked()
	return st
}

// scheduleAckCheckLocked rechecks all awaits after firstAckTimeout, so that they stop waiting for a client that
// turned out to be unresponsive.
func (c *Cache) scheduleAckCheckLocked() {
	c.clock.AfterFunc(firstAckTimeout, func() {
		c.mu.Lock()
		defer c.flushAndUnlock()
		c.store.waits.recheckAll()
	})
}

// Close deletes the stream and its subscriptions. It may be called twice.
func (st *Stream) Close() {
	c := st.cache
	c.mu.Lock()
	defer c.flushAndUnlock()
	if st.client.slot.closed {
		return
	}
	c.clients.remove(st.client)
	delete(c.streams, st.client.id)
	if st.stopTimer != nil {
		st.stopTimer()
		st.stopTimer = nil
	}
	c.store.recheckBehindLocked()
	c.store.demand.signal()
}

// CreateWatch implements ConfigWatcher; it is never reached by a delta server.
func (st *Stream) CreateWatch(*gcpcache.Request, gcpcache.Subscription, chan gcpcache.Response) (func(), error) {
	return nil, errSotW
}

// CreateDeltaWatch handles one request: first its acknowledgement or rejection,
// then its subscription changes. It also permits one more response.
func (st *Stream) CreateDeltaWatch(
	req *discoveryv3.DeltaDiscoveryRequest, state gcpcache.Subscription, out chan gcpcache.DeltaResponse,
) (cancel func(), err error) {
	c := st.cache
	c.mu.Lock()
	defer c.flushAndUnlock()
	if st.client.slot.closed {
		return nil, errClosed
	}
	st.identifyLocked(req.GetNode())
	kind, ok := st.client.service.lookupKind(req.GetTypeUrl())
	if !ok {
		st.refuseLocked(req, out)
		return nil, nil
	}
	sub := st.client.subscriptionLocked(kind)
	if nonce := req.GetResponseNonce(); nonce != "" {
		st.handleAckLocked(sub, nonce, req.GetErrorDetail())
	}
	st.client.changeLocked(sub, req, state.IsWildcard())
	sub.out = out
	sub.watch++
	watch := sub.watch
	st.client.slot.schedule()
	if kind == OnDemandCluster || kind == WildcardCluster {
		st.client.schedulePartnerFlush() // an acknowledgement opens gates of load assignments and of on-demand clusters
	}
	return func() { st.cancelWatch(sub, watch) }, nil
}

// refuseLocked responds to a request for an unsupported type by reporting that none of the names exist. Without
// a response the client would wait, and an error would close the stream for every other type. The client
// keeps the resources that it holds: after a rollback, its listeners need them until they are replaced.
func (st *Stream) refuseLocked(req *discoveryv3.DeltaDiscoveryRequest, out chan gcpcache.DeltaResponse) {
	if req.GetResponseNonce() != "" && len(req.GetResourceNamesSubscribe()) == 0 {
		return // an acknowledgement
	}
	st.cache.reporter.warn("xDS client requested an unsupported resource type",
		"type", req.GetTypeUrl(), "stream", st.client.id, "service", st.client.service.String())
	if len(out) == cap(out) {
		return
	}
	resp := &discoveryv3.DeltaDiscoveryResponse{TypeUrl: req.GetTypeUrl()}
	for _, name := range req.GetResourceNamesSubscribe() {
		if _, holds := req.GetInitialResourceVersions()[name]; !holds && name != wildcardName {
			resp.RemovedResources = append(resp.RemovedResources, name)
		}
	}
	out <- &gcpcache.DeltaPassthroughResponse{
		DeltaRequest:           &discoveryv3.DeltaDiscoveryRequest{TypeUrl: req.GetTypeUrl()},
		NextVersionMap:         map[string]string{},
		DeltaDiscoveryResponse: resp,
	}
}

// OnDeltaStreamOpen implements Callbacks.
func (st *Stream) OnDeltaStreamOpen(context.Context, int64, string) error { return nil }

// OnDeltaStreamClosed implements Callbacks.
func (st *Stream) OnDeltaStreamClosed(int64, *corev3.Node) { st.Close() }

// OnStreamDeltaRequest implements Callbacks.
func (st *Stream) OnStreamDeltaRequest(int64, *discoveryv3.DeltaDiscoveryRequest) error { return nil }

// OnStreamDeltaResponse stores the nonce that the delta server assigned to a
// response, just before it is written.
func (st *Stream) OnStreamDeltaResponse(
	_ int64, _ *discoveryv3.DeltaDiscoveryRequest, resp *discoveryv3.DeltaDiscoveryResponse,
) {
	c := st.cache
	c.mu.Lock()
	defer c.mu.Unlock()
	kind, ok := st.client.service.lookupKind(resp.GetTypeUrl())
	if !ok || st.client.subs[kind] == nil || st.client.subs[kind].flight == nil {
		return
	}
	st.client.subs[kind].flight.nonce = resp.GetNonce()
}

// schedulePartnerFlush queues the same Envoy's other streams to be flushed.
func (cl *client) schedulePartnerFlush() {
	for _, partner := range cl.partnersLocked() {
		partner.slot.schedule()
	}
}

func (cl *client) subscriptionLocked(kind Kind) *subscription {
	if cl.subs[kind] == nil {
		cl.subs[kind] = newSubscription(cl.store, cl.slot, kind)
		cl.store.waits.recheckAll()
	}
	return cl.subs[kind]
}

func (st *Stream) identifyLocked(node *corev3.Node) {
	if st.client.node != nil {
		return
	}
	c := st.cache
	st.client.identify(node, c.admin(node)) // node is not nil: the delta server guarantees it
	c.store.waits.recheckAll()              // an await may depend on whether this is an Envoy
	c.store.demand.signal()
	if node.GetUserAgentName() == envoyAgent && !st.client.isLocalEnvoyLocked() {
		c.reporter.warn("Envoy has an unexpected node ID; pods will not wait for it",
			"hint", "start it with the bootstrap that this node's registrar prints",
			"node", node.GetId(), "want", c.clients.nodeID, "stream", st.client.id)
	}
}

// firstAckTimeout is how long a client may take to acknowledge its first response. Envoy acknowledges that
// response, which is empty, immediately.
const firstAckTimeout = 5 * time.Second

// unresponsiveLocked reports whether the client receives responses but acknowledges none
// on either of its streams. It is not a working Envoy, so nothing waits for it; otherwise
// it could keep pods from starting.
func (cl *client) unresponsiveLocked() bool {
	since := cl.since
	if cl.store.released.After(since) {
		since = cl.store.released
	}
	if cl.answered || cl.store.held || cl.set.clock.Now().Sub(since) < firstAckTimeout {
		return false
	}
	return !slices.ContainsFunc(cl.partnersLocked(), func(partner *client) bool {
		return partner.answered && partner.pairsLocked(cl)
	})
}

// isLocalEnvoyLocked reports whether the client is an Envoy of this node, or has not
// identified itself yet. Other clients, such as debugging tools, are served, but
// nothing waits for them.
func (cl *client) isLocalEnvoyLocked() bool {
	if cl.node == nil {
		return true
	}
	return cl.node.GetUserAgentName() == envoyAgent && (cl.set.nodeID == "" || cl.node.GetId() == cl.set.nodeID)
}

// partnersLocked returns the streams of the other service that belong to the same Envoy. For an ADS stream
// these are the on-demand streams with the same peer or, if there are none, with the same node ID; for an
// on-demand stream, the ADS streams that have it as a partner. During a hot restart the old and the new Envoy
// have the same node ID, and the peer distinguishes them.
func (cl *client) partnersLocked() []*client {
	if cl.pairing == cl.set.pairing {
		return cl.partners
	}
	cl.pairing = cl.set.pairing
	cl.partners = nil
	if cl.service == OnDemand {
		for ads := range cl.set.byService[ADS] {
			for _, od := range ads.partnersLocked() {
				if od == cl {
					cl.partners = append(cl.partners, ads)
				}
			}
		}
		return cl.partners
	}
	var byNode []*client
	for od := range cl.set.byService[OnDemand] {
		switch {
		case cl.peer != "" && od.peer == cl.peer:
			cl.partners = append(cl.partners, od)
		case cl.node.GetId() != "" && od.node.GetId() == cl.node.GetId():
			byNode = append(byNode, od)
		}
	}
	if cl.partners == nil {
		cl.partners = byNode
	}
	return cl.partners
}

// pairsLocked reports whether a partner certainly belongs to the same Envoy. While an
// Envoy has opened only one of its streams, partnersLocked may return a stream of another
// Envoy with the same node ID.
func (cl *client) pairsLocked(partner *client) bool { return cl.peer == partner.peer }

// flushLocked sends what can be sent, kind by kind, and sets the deadline for closed gates.
func (s *sender) flushLocked() {
	s.deadline = time.Time{}
	for _, sub := range s.client.subs {
		if sub != nil {
			s.sendLocked(sub)
		}
	}
	for _, kind := range []Kind{WildcardCluster, Secret} {
		if sub := s.client.subs[kind]; sub != nil && len(sub.dirty) > 0 {
			s.sendLocked(sub) // removals wait for listeners and routes, which were sent after them
		}
	}
}

// checkAtLocked schedules another check of the gates no later than at.
func (s *sender) checkAtLocked(at time.Time) {
	if s.deadline.IsZero() || at.Before(s.deadline) {
		s.deadline = at
	}
}

// flushLocked sends what can be sent and sets the timer for closed gates.
func (st *Stream) flushLocked() {
	st.sender.flushLocked()
	deadline := st.sender.deadline
	if deadline.IsZero() || (st.stopTimer != nil && !st.timerAt.After(deadline)) {
		return
	}
	if st.stopTimer != nil {
		st.stopTimer()
	}
	c := st.cache
	st.timerAt = deadline
	st.stopTimer = c.clock.AfterFunc(deadline.Sub(c.clock.Now()), func() {
		c.mu.Lock()
		defer c.flushAndUnlock()
		st.stopTimer = nil
		st.client.slot.schedule()
		st.client.schedulePartnerFlush() // a cluster whose gate times out at the same moment is sent before its load assignment
	})
}

// ID returns the stream's number in logs and in Status.
func (st *Stream) ID() uint64 { return st.client.id }
