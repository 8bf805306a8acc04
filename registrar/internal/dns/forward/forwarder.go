package forward

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/miekg/dns"
)

const (
	// tryInterval is how long a lookup waits for one resolver before it also queries the next. A late
	// response from the first resolver is still accepted.
	tryInterval = time.Second
	// lookupTimeout limits a lookup. Clients give up after 5 s (resolv.conf(5)), and unlike a timeout, an
	// earlier SERVFAIL can carry a reason.
	lookupTimeout = 4 * time.Second
)

// ErrNoUpstream is returned for a query when no resolver is configured.
var ErrNoUpstream = errors.New("no upstream resolver is configured; add one to the registrar's resolv.conf or set --dns-upstream")

// Config configures a Forwarder.
type Config struct {
	// Dial opens the socket of each attempt. Required.
	Dial DialFunc
	// Metrics is required.
	Metrics *Metrics
	// Now is the clock that times the demotion of failing resolvers; nil means time.Now.
	Now func() time.Time
	// TryInterval and Timeout replace the defaults of 1 s and 4 s when not 0.
	TryInterval, Timeout time.Duration
}

// Forwarder queries upstream resolvers for one pod. Pods do not share a Forwarder, because a resolver that a
// NetworkPolicy denies to one pod is healthy for the others. Safe for concurrent use.
type Forwarder struct {
	dial        DialFunc
	metrics     *Metrics
	tryInterval time.Duration
	timeout     time.Duration
	health      *health
}

// New returns a forwarder.
func New(cfg Config) *Forwarder {
	f := &Forwarder{dial: cfg.Dial, metrics: cfg.Metrics, tryInterval: cfg.TryInterval, timeout: cfg.Timeout}
	now := cfg.Now
	if now == nil {
		now = time.Now
	}
	f.health = newHealth(now)
	if f.tryInterval == 0 {
		f.tryInterval = tryInterval
	}
	if f.timeout == 0 {
		f.timeout = lookupTimeout
	}
	return f
}

// Request is one query to forward.
type Request struct {
	// Query is a well-formed message with one question. It is not modified.
	Query []byte
	// Upstreams are the resolvers to query, in order of preference.
	Upstreams []netip.AddrPort
	// TCP skips UDP. Otherwise TCP is used only after a truncated response.
	TCP bool
}

// Exchange returns the first usable response, with the ID of the query. It moves on to the next resolver if a
// resolver fails, responds with SERVFAIL, REFUSED or NOTIMP, or is slow. If there is no usable response, it
// returns the first such refusal, without a long wait for resolvers that have failed before. An error means
// that no resolver responded. Exchange returns within Config.Timeout, or when ctx is canceled.
func (f *Forwarder) Exchange(ctx context.Context, req Request) ([]byte, error) {
	if len(req.Upstreams) == 0 {
		return nil, ErrNoUpstream
	}
	start := time.Now()
	l := &lookup{f: f, req: req}
	l.queue, l.demoted = f.health.orderServers(req.Upstreams)
	// One attempt per resolver, plus one retry.
	l.results = make(chan attempt, len(l.queue)+1)
	reply, err := l.run(ctx)
	if err != nil {
		f.metrics.exhausted.Inc()
		return nil, err
	}
	f.metrics.seconds.Observe(time.Since(start).Seconds())
	copy(reply[:2], req.Query[:2])
	return reply, nil
}

// lookup is the state of one Exchange; only its goroutine touches it.
type lookup struct {
	f   *Forwarder
	req Request
	// queue holds the resolvers to query next.
	queue []netip.AddrPort
	// demoted are the resolvers that had failed before this lookup.
	demoted []netip.AddrPort
	// current is the resolver that was queried last. It is invalid once that resolver has responded or
	// failed.
	current netip.AddrPort
	// repeated is true once a resolver was queued again.
	repeated bool
	// running counts the pending attempts; healthy counts the pending attempts to resolvers that are not
	// demoted.
	running, healthy int
	results          chan attempt
	// refusal is the first refusal; it is returned if no resolver has a usable response.
	refusal []byte
	lastErr error
}

// attempt is the result of one resolver.
type attempt struct {
	server netip.AddrPort
	reply  []byte
	err    error
}

// run performs the lookup until Config.Timeout expires or outer is canceled. Probes may run longer.
func (l *lookup) run(outer context.Context) ([]byte, error) {
	ctx, cancel := context.WithTimeout(outer, l.f.timeout)
	defer cancel()
	timer := time.NewTimer(l.f.tryInterval)
	defer timer.Stop()
	l.startAttempt(ctx)
	for {
		select {
		case a := <-l.results:
			if ctx.Err() != nil {
				return l.giveUp()
			}
			if reply := l.handleResult(a); reply != nil {
				return reply, nil
			}
			if l.running == 0 && len(l.queue) == 0 {
				return l.giveUp()
			}
		case <-timer.C:
			l.handleTimeout(outer)
			if l.refusal != nil && l.healthy == 0 && len(l.queue) == 0 {
				return l.giveUp()
			}
		case <-ctx.Done():
			return l.giveUp()
		}
		if len(l.queue) > 0 {
			l.startAttempt(ctx)
			timer.Reset(l.f.tryInterval)
		}
	}
}

// startAttempt queries the next resolver. Its goroutine exits when ctx is canceled, and never blocks on
// sending its result.
func (l *lookup) startAttempt(ctx context.Context) {
	server := l.queue[0]
	l.queue, l.current = l.queue[1:], server
	l.addRunning(server, 1)
	go func() {
		reply, err := l.f.queryUpstream(ctx, server, l.req)
		l.results <- attempt{server: server, reply: reply, err: err}
	}()
}

// addRunning adds n to the count of pending attempts.
func (l *lookup) addRunning(server netip.AddrPort, n int) {
	l.running += n
	if !slices.Contains(l.demoted, server) {
		l.healthy += n
	}
}

// handleTimeout is called when the current resolver has not responded in time. Canceling ctx stops any probe
// that it starts.
func (l *lookup) handleTimeout(ctx context.Context) {
	if !l.current.IsValid() {
		return
	}
	if l.f.health.recordTimeout(l.current) {
		go l.f.probeUpstream(ctx, l.current, l.req.TCP)
	}
	l.f.metrics.failures.timeout.Inc()
	l.lastErr = fmt.Errorf("%s: no answer within %s", l.current, l.f.tryInterval)
	// One lost UDP packet must not fail a lookup.
	if !l.repeated && (l.refusal == nil || l.healthy > 0) {
		l.repeated = true
		l.queue = append(l.queue, l.current)
	}
}

// handleResult returns the reply if it completes the lookup.
func (l *lookup) handleResult(a attempt) []byte {
	l.addRunning(a.server, -1)
	if a.server == l.current {
		l.current = netip.AddrPort{}
	}
	// A resolver that failed or refused would immediately do so again, so a retry is useful only after a
	// timeout.
	l.queue = slices.DeleteFunc(l.queue, func(s netip.AddrPort) bool { return s == a.server })
	if a.err != nil {
		l.f.health.recordFailure(a.server)
		l.f.metrics.failures.network.Inc()
		l.lastErr = fmt.Errorf("%s: %w", a.server, a.err)
		return nil
	}
	l.f.health.recordSuccess(a.server)
	switch a.reply[3] & 0xf {
	case dns.RcodeServerFailure, dns.RcodeRefused, dns.RcodeNotImplemented:
		l.f.metrics.failures.rcode.Inc()
		if l.refusal == nil {
			l.refusal = a.reply
		}
		return nil
	}
	return a.reply
}

func (l *lookup) giveUp() ([]byte, error) {
	if l.refusal != nil {
		return l.refusal, nil
	}
	if l.lastErr == nil {
		l.lastErr = context.DeadlineExceeded
	}
	return nil, fmt.Errorf("no upstream resolver answered: %w", l.lastErr)
}
