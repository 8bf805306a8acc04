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

// Stream is the server's end of one gRPC stream. It stores the client's
// subscriptions and what the client was sent and has acknowledged. It is the
// ConfigWatcher and the Callbacks of one delta server, which serves this stream
// alone; nothing else calls it.
type Stream struct {
	cache   *Cache
	id      uint64
	service Service
	since   time.Time

	// The fields below are guarded by cache.mu.

	// peer starts as StreamParams.Peer and becomes the admin socket path once the client reports one, because a
	// registrar in a container cannot see other containers' process IDs.
	peer string
	// admin is the path of the client's admin interface, empty if unknown.
	admin string
	// draining is true if the Envoy no longer opens listeners. See SetDraining.
	draining       bool
	closed         bool
	flushScheduled bool
	// answered is true once the client has acknowledged or rejected a response.
	answered bool
	node     *corev3.Node
	subs     [numKinds]*subscription
	// partners are the streams of the other service that belong to the same Envoy;
	// valid while pairing equals the cache's.
	partners []*Stream
	pairing  uint64
	// stopTimer stops the timer that is set for timerAt. It is nil if no timer is set.
	stopTimer func() bool
	timerAt   time.Time
	// deadline is the earliest time at which a gate times out or is to be checked again, found
	// while flushing; zero if there is none.
	deadline time.Time
}

// Open returns a new stream. The caller closes it.
func (c *Cache) Open(p StreamParams) *Stream {
	c.mu.Lock()
	defer c.flushAndUnlock()
	c.lastStream++
	c.pairing++
	st := &Stream{cache: c, id: c.lastStream, service: p.Service, peer: p.Peer, since: c.clock.Now()}
	c.streams[p.Service][st] = struct{}{}
	c.waits.recheckAll()
	c.demand.signal()
	c.scheduleAckCheckLocked()
	return st
}

// scheduleAckCheckLocked rechecks all awaits after firstAckTimeout, so that they stop waiting for a client that
// turned out to be unresponsive.
func (c *Cache) scheduleAckCheckLocked() {
	c.clock.AfterFunc(firstAckTimeout, func() {
		c.mu.Lock()
		defer c.flushAndUnlock()
		c.waits.recheckAll()
	})
}

// Close deletes the stream and its subscriptions. It may be called twice.
func (st *Stream) Close() {
	c := st.cache
	c.mu.Lock()
	defer c.flushAndUnlock()
	if st.closed {
		return
	}
	st.schedulePartnerFlush() // opens gates that waited for this stream
	st.closed = true
	delete(c.streams[st.service], st)
	c.pairing++
	for _, sub := range st.subs {
		if sub != nil {
			sub.closeLocked()
		}
	}
	if st.stopTimer != nil {
		st.stopTimer()
		st.stopTimer = nil
	}
	c.recheckBehindLocked()
	c.demand.signal()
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
	if st.closed {
		return nil, errClosed
	}
	st.identifyLocked(req.GetNode())
	kind, ok := st.service.lookupKind(req.GetTypeUrl())
	if !ok {
		st.refuseLocked(req, out)
		return nil, nil
	}
	sub := st.subscriptionLocked(kind)
	if nonce := req.GetResponseNonce(); nonce != "" {
		sub.handleAckLocked(nonce, req.GetErrorDetail())
	}
	sub.changeLocked(req, state.IsWildcard())
	sub.out = out
	sub.watch++
	watch := sub.watch
	st.scheduleFlush()
	if kind == OnDemandCluster || kind == WildcardCluster {
		st.schedulePartnerFlush() // an acknowledgement opens gates of load assignments and of on-demand clusters
	}
	return func() { sub.cancelWatch(watch) }, nil
}

// refuseLocked responds to a request for an unsupported type by reporting that none of the names exist. Without
// a response the client would wait, and an error would close the stream for every other type. The client
// keeps the resources that it holds: after a rollback, its listeners need them until they are replaced.
func (st *Stream) refuseLocked(req *discoveryv3.DeltaDiscoveryRequest, out chan gcpcache.DeltaResponse) {
	if req.GetResponseNonce() != "" && len(req.GetResourceNamesSubscribe()) == 0 {
		return // an acknowledgement
	}
	c := st.cache
	c.logs.add(func() {
		c.log.Warn("xDS client requested an unsupported resource type",
			"type", req.GetTypeUrl(), "stream", st.id, "service", st.service.String())
	})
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
	kind, ok := st.service.lookupKind(resp.GetTypeUrl())
	if !ok || st.subs[kind] == nil || st.subs[kind].flight == nil {
		return
	}
	st.subs[kind].flight.nonce = resp.GetNonce()
}

// scheduleFlush queues the stream to be flushed before the mutex is released.
func (st *Stream) scheduleFlush() {
	if !st.flushScheduled && !st.closed {
		st.flushScheduled = true
		st.cache.flushQueue[st.service] = append(st.cache.flushQueue[st.service], st)
	}
}

// schedulePartnerFlush queues the same Envoy's other streams to be flushed.
func (st *Stream) schedulePartnerFlush() {
	for _, partner := range st.partnersLocked() {
		partner.scheduleFlush()
	}
}

func (st *Stream) subscriptionLocked(kind Kind) *subscription {
	if st.subs[kind] == nil {
		st.subs[kind] = newSubscription(st, kind)
		st.cache.waits.recheckAll()
	}
	return st.subs[kind]
}

func (st *Stream) identifyLocked(node *corev3.Node) {
	if st.node != nil {
		return
	}
	st.node = node // not nil: the delta server guarantees it
	c := st.cache
	if st.admin = c.admin(node); st.admin != "" {
		st.peer = st.admin
	}
	c.pairing++
	c.waits.recheckAll() // an await may depend on whether this is an Envoy
	c.demand.signal()
	if node.GetUserAgentName() == envoyAgent && !st.isLocalEnvoyLocked() {
		got := node.GetId()
		c.logs.add(func() {
			c.log.Warn("Envoy has an unexpected node ID; pods will not wait for it",
				"hint", "start it with the bootstrap that this node's registrar prints",
				"node", got, "want", c.nodeID, "stream", st.id)
		})
	}
}

// firstAckTimeout is how long a client may take to acknowledge its first response. Envoy acknowledges that
// response, which is empty, immediately.
const firstAckTimeout = 5 * time.Second

// unresponsiveLocked reports whether the client receives responses but acknowledges none
// on either of its streams. It is not a working Envoy, so nothing waits for it; otherwise
// it could keep pods from starting.
func (st *Stream) unresponsiveLocked() bool {
	c, since := st.cache, st.since
	if c.released.After(since) {
		since = c.released
	}
	if st.answered || c.held || c.clock.Now().Sub(since) < firstAckTimeout {
		return false
	}
	return !slices.ContainsFunc(st.partnersLocked(), func(partner *Stream) bool {
		return partner.answered && partner.pairsLocked(st)
	})
}

// isLocalEnvoyLocked reports whether the client is an Envoy of this node, or has not
// identified itself yet. Other clients, such as debugging tools, are served, but
// nothing waits for them.
func (st *Stream) isLocalEnvoyLocked() bool {
	if st.node == nil {
		return true
	}
	return st.node.GetUserAgentName() == envoyAgent && (st.cache.nodeID == "" || st.node.GetId() == st.cache.nodeID)
}

// partnersLocked returns the streams of the other service that belong to the same Envoy. For an ADS stream
// these are the on-demand streams with the same peer or, if there are none, with the same node ID; for an
// on-demand stream, the ADS streams that have it as a partner. During a hot restart the old and the new Envoy
// have the same node ID, and the peer distinguishes them.
func (st *Stream) partnersLocked() []*Stream {
	c := st.cache
	if st.pairing == c.pairing {
		return st.partners
	}
	st.pairing = c.pairing
	st.partners = nil
	if st.service == OnDemand {
		for ads := range c.streams[ADS] {
			for _, od := range ads.partnersLocked() {
				if od == st {
					st.partners = append(st.partners, ads)
				}
			}
		}
		return st.partners
	}
	var byNode []*Stream
	for od := range c.streams[OnDemand] {
		switch {
		case st.peer != "" && od.peer == st.peer:
			st.partners = append(st.partners, od)
		case st.node.GetId() != "" && od.node.GetId() == st.node.GetId():
			byNode = append(byNode, od)
		}
	}
	if st.partners == nil {
		st.partners = byNode
	}
	return st.partners
}

// pairsLocked reports whether a partner certainly belongs to the same Envoy. While an
// Envoy has opened only one of its streams, partnersLocked may return a stream of another
// Envoy with the same node ID.
func (st *Stream) pairsLocked(partner *Stream) bool { return st.peer == partner.peer }

// flushLocked sends what can be sent, kind by kind, and sets the timer
// for closed gates.
func (st *Stream) flushLocked() {
	if st.closed {
		return
	}
	st.deadline = time.Time{}
	for _, sub := range st.subs {
		if sub != nil {
			sub.sendLocked()
		}
	}
	for _, kind := range []Kind{WildcardCluster, Secret} {
		if sub := st.subs[kind]; sub != nil && len(sub.dirty) > 0 {
			sub.sendLocked() // removals wait for listeners and routes, which were sent after them
		}
	}
	st.armLocked()
}

// checkAtLocked schedules another check of the gates no later than at.
func (st *Stream) checkAtLocked(at time.Time) {
	if st.deadline.IsZero() || at.Before(st.deadline) {
		st.deadline = at
	}
}

func (st *Stream) armLocked() {
	if st.deadline.IsZero() || (st.stopTimer != nil && !st.timerAt.After(st.deadline)) {
		return
	}
	if st.stopTimer != nil {
		st.stopTimer()
	}
	c := st.cache
	st.timerAt = st.deadline
	st.stopTimer = c.clock.AfterFunc(st.deadline.Sub(c.clock.Now()), func() {
		c.mu.Lock()
		defer c.flushAndUnlock()
		st.stopTimer = nil
		st.scheduleFlush()
		st.schedulePartnerFlush() // a cluster whose gate times out at the same moment is sent before its load assignment
	})
}

// ID returns the stream's number in logs and in Status.
func (st *Stream) ID() uint64 { return st.id }
