package pods

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"runtime"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"

	"github.com/portolan-mesh/portolan/registrar/internal/dns/forward"
	"github.com/portolan-mesh/portolan/registrar/internal/dns/responder"
	"github.com/portolan-mesh/portolan/registrar/internal/dns/table"
	"github.com/portolan-mesh/portolan/registrar/internal/host/conntrack"
)

const (
	// maxQuery is the largest datagram that is read, in bytes. Clients stay far below it, and a larger one is dropped.
	maxQuery = 4096
	// maxReadErrors is the number of consecutive read errors after which a socket is reopened.
	maxReadErrors = 16
	// fairShare is the number of datagrams served from one socket before yielding to other pods. The
	// scheduler alone would preempt only after 10 ms.
	fairShare = 64
	// readErrorDelay keeps a failing socket from spinning the CPU.
	readErrorDelay = 10 * time.Millisecond
)

// Responder decides how to handle a query; *responder.Responder implements it.
type Responder interface {
	Respond(q responder.Query) responder.Decision
}

// Forwarder queries upstream resolvers; *forward.Forwarder implements it.
type Forwarder interface {
	Exchange(ctx context.Context, req forward.Request) ([]byte, error)
}

// service answers on the sockets of one pod while they are open.
type service struct {
	responder Responder
	forwarder Forwarder
	share     *forward.Share
	relay     *relay
	metrics   *Metrics
	log       *slog.Logger
	// pod is read for each query; it changes when the pod's upstreams do.
	pod func() table.Pod
	// upstreams returns the resolvers for pods that specify none.
	upstreams func() []netip.AddrPort

	// running tracks the loops, connections and lookups; reading tracks the loops that read datagrams.
	running, reading sync.WaitGroup
	// streams counts the relayed TCP connections.
	streams atomic.Int32
	// failed receives the first error of a loop whose socket was not closed by us.
	failed chan error

	mu sync.Mutex
	// conns are the open TCP connections, guarded by mu; nil once the service has stopped.
	conns map[net.Conn]struct{}
}

// start serves the sockets until they are closed. Canceling ctx aborts the lookups.
func (s *service) start(ctx context.Context, socks *sockets) {
	s.failed = make(chan error, len(socks.udp)+len(socks.tcp))
	s.conns = map[net.Conn]struct{}{}
	for _, c := range socks.udp {
		s.reading.Add(1)
		s.running.Go(func() {
			defer s.reading.Done()
			s.reportFailure(s.serveUDP(ctx, c))
		})
	}
	for _, l := range socks.tcp {
		s.running.Go(func() { s.reportFailure(s.serveTCP(ctx, l)) })
	}
}

func (s *service) reportFailure(err error) {
	if !errors.Is(err, net.ErrClosed) && !errors.Is(err, os.ErrDeadlineExceeded) {
		s.failed <- err
	}
}

// stop closes the connections and waits for all goroutines. The caller must first close the sockets and
// cancel the context passed to start.
func (s *service) stop() {
	s.mu.Lock()
	for c := range s.conns {
		_ = c.Close()
	}
	s.conns = nil
	s.mu.Unlock()
	s.running.Wait()
	s.relay.origins.close()
}

func (s *service) serveUDP(ctx context.Context, conn *net.UDPConn) error {
	buf, local := make([]byte, maxQuery+1), conn.LocalAddr().(*net.UDPAddr).AddrPort()
	errs := 0
	for served := 1; ; served++ {
		if served%fairShare == 0 {
			runtime.Gosched()
		}
		n, from, err := conn.ReadFromUDPAddrPort(buf)
		if err != nil {
			if errs++; errors.Is(err, net.ErrClosed) || errors.Is(err, os.ErrDeadlineExceeded) || errs > maxReadErrors {
				return err
			}
			time.Sleep(readErrorDelay)
			continue
		}
		errs = 0
		if n > maxQuery {
			s.metrics.udp.count(responder.Dropped)
			continue
		}
		s.handleQuery(ctx, query{raw: buf[:n], received: conntrack.Tuple{From: from, To: local}}, func(reply []byte) {
			if _, err := conn.WriteToUDPAddrPort(reply, from); err != nil {
				s.metrics.writeErrors.Inc()
			}
		})
	}
}

// query is one message with its origin.
type query struct {
	raw []byte
	// received has the addresses after the redirect.
	received conntrack.Tuple
	// stream is nil for UDP.
	stream *streamRelay
	// release is called once, after the query was answered or dropped. May be nil.
	release func()
}

// handleQuery answers a query inline if it can. Otherwise it forwards the query from a separate goroutine, so
// that a slow resolver never delays a mesh name. q.raw may be reused after handleQuery returns; reply may be
// called later, from another goroutine.
func (s *service) handleQuery(ctx context.Context, q query, reply func([]byte)) {
	done := func() {
		if q.release != nil {
			q.release()
		}
	}
	count := &s.metrics.udp
	isTCP := q.stream != nil
	if isTCP {
		count = &s.metrics.tcp
	}
	pod := s.pod()
	if len(pod.Upstreams) == 0 {
		pod.Upstreams = s.upstreams()
	}
	d := s.decideQuery(responder.Query{Raw: q.raw, TCP: isTCP, IPv6: pod.IPv6, IPv6Only: pod.IPv6Only, Searches: pod.Searches, OwnName: pod.OwnName})
	origin, isRelayed := s.relay.chooseServer(pod, q, d)
	if isRelayed {
		d.Outcome = responder.Forwarded
	}
	count.count(d.Outcome)
	switch {
	case isRelayed && isTCP:
		s.relayMessage(ctx, q.stream, origin, q.raw)
		done()
	case isRelayed:
		s.relayDatagram(ctx, pod.Namespace, origin, slices.Clone(q.raw), reply)
	case d.Outcome != responder.Forwarded:
		sendReply(reply, d.Reply)
		done()
	case !s.share.TryAcquire(pod.Namespace):
		// Omit the extended error, which would cost more than the refusal itself.
		s.metrics.overload.Inc()
		sendReply(reply, d.ServerFailure(0, ""))
		done()
	default:
		req := forward.Request{Query: append([]byte(nil), q.raw...), Upstreams: pod.Upstreams, TCP: isTCP}
		s.running.Go(func() {
			defer done()
			defer s.share.Release()
			sendReply(reply, s.forwardQuery(ctx, req, d))
		})
	}
}

func sendReply(reply func([]byte), msg []byte) {
	if msg != nil {
		reply(msg)
	}
}

// forwardQuery returns the response for the client, or nil if the service stops meanwhile.
func (s *service) forwardQuery(ctx context.Context, req forward.Request, d responder.Decision) []byte {
	defer s.recoverPanic(req.Query)
	msg, err := s.forwarder.Exchange(ctx, req)
	if ctx.Err() != nil {
		return nil
	}
	if err != nil {
		return d.ServerFailure(dns.ExtendedErrorCodeNoReachableAuthority, "mesh DNS: "+err.Error())
	}
	if msg = responder.Fit(msg, d.Limit); msg == nil {
		return d.ServerFailure(dns.ExtendedErrorCodeInvalidData, "mesh DNS: the upstream resolver's answer could not be read")
	}
	return msg
}

// decideQuery returns the responder's decision.
func (s *service) decideQuery(q responder.Query) responder.Decision {
	d := responder.Decision{Outcome: responder.Dropped}
	func() {
		defer s.recoverPanic(q.Raw)
		d = s.responder.Respond(q)
	}()
	return d
}

// recoverPanic is deferred wherever bytes from a pod or a resolver are parsed. If the parser panics, that
// query is dropped, counted and logged, and all other pods are still served.
func (s *service) recoverPanic(query []byte) {
	if p := recover(); p != nil {
		s.metrics.panics.Inc()
		s.log.Error("a message made the parser panic; please report it", "panic", p, "query", query, "stack", string(debug.Stack()))
	}
}
