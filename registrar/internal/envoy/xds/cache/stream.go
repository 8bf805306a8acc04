package cache

import (
	"context"
	"errors"
	"strings"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	gcpcache "github.com/envoyproxy/go-control-plane/pkg/cache/v3"
	"github.com/envoyproxy/go-control-plane/pkg/server/delta/v3"
	rpcstatus "google.golang.org/genproto/googleapis/rpc/status"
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
	// omitsModule is set by the first request. Only the delta server's goroutine uses it.
	omitsModule bool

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
// turned out to be unresponsive. An Envoy that has waited for another to reconnect then gets its listeners.
func (c *Cache) scheduleAckCheckLocked() {
	c.clock.AfterFunc(firstAckTimeout, func() {
		c.mu.Lock()
		defer c.flushAndUnlock()
		c.store.recheckBehindLocked()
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

// cancelWatch cancels a request's watch, which permitted one response.
func (st *Stream) cancelWatch(sub *subscription, watch uint64) {
	st.cache.mu.Lock()
	defer st.cache.mu.Unlock()
	if sub.watch == watch {
		sub.out = nil
	}
}

// handleAckLocked handles the acknowledgement or rejection of the response
// with the nonce. An unknown nonce is ignored.
func (st *Stream) handleAckLocked(sub *subscription, nonce string, detail *rpcstatus.Status) {
	f := sub.takeFlight(nonce)
	if f == nil {
		return
	}
	c := st.cache
	if !st.client.answered {
		st.client.answered = true
		c.store.waits.recheckAll() // it has resubscribed to everything that it held
	}
	if detail == nil {
		c.reporter.counters[sub.kind].Acknowledged++
		sub.acknowledgeLocked(f)
		return
	}
	c.reporter.counters[sub.kind].Rejected++
	r := Rejection{Stream: st.client.id, Node: st.client.node.GetId(), Reason: detail.GetMessage(), At: c.clock.Now()}
	bad, rest := sub.findRejected(f, r.Reason)
	if len(r.Reason) > maxReason {
		r.Reason = strings.ToValidUTF8(r.Reason[:maxReason], "") + "…"
	}
	names := sub.rejectLocked(f, bad, rest, &r)
	c.reporter.warn("envoy rejected configuration", "type", sub.kind.String(), "stream", r.Stream, "node", r.Node,
		"resources", names[:min(len(names), maxLoggedNames)], "reason", r.Reason, "retried", len(rest))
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
func (st *Stream) OnDeltaStreamClosed(context.Context, int64, *corev3.Node) { st.Close() }

// OnStreamDeltaRequest implements Callbacks.
func (st *Stream) OnStreamDeltaRequest(context.Context, int64, *discoveryv3.DeltaDiscoveryRequest) error {
	return nil
}

// OnStreamDeltaResponse stores the nonce that the delta server assigned to a
// response, just before it is written. It also omits the module if the client lacks it.
func (st *Stream) OnStreamDeltaResponse(
	_ context.Context, _ int64, _ *discoveryv3.DeltaDiscoveryRequest, resp *discoveryv3.DeltaDiscoveryResponse,
) {
	c := st.cache
	if st.omitsModule {
		c.rewriteWithoutModule(resp)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	kind, ok := st.client.service.lookupKind(resp.GetTypeUrl())
	if !ok || st.client.subs[kind] == nil || st.client.subs[kind].flight == nil {
		return
	}
	st.client.subs[kind].flight.nonce = resp.GetNonce()
}

func (st *Stream) identifyLocked(node *corev3.Node) {
	if st.client.node != nil {
		return
	}
	c := st.cache
	st.client.identify(node, c.admin(node), c.readRelease(node)) // node is not nil: the delta server guarantees it
	c.store.waits.recheckAll()                                   // an await may depend on whether this is an Envoy
	c.store.demand.signal()
	st.omitsModule = c.omitModule != nil && !c.hasModule(node)
	if node.GetUserAgentName() == envoyAgent && !st.client.isLocalEnvoyLocked() {
		c.reporter.warn("Envoy has an unexpected node ID; pods will not wait for it",
			"hint", "start it with the bootstrap that this node's registrar prints",
			"node", node.GetId(), "want", c.clients.nodeID, "stream", st.client.id)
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
