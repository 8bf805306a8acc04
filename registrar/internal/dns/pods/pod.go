package pods

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"sync"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/dns/table"
	"github.com/portolan-mesh/portolan/registrar/internal/sleep"
)

const (
	// aliveInterval is how often the capture is refreshed. It allows three attempts before the capture
	// expires after 5 s.
	aliveInterval = 1500 * time.Millisecond
	// aliveSlot divides aliveInterval. The pods of one slot are refreshed together, because waking the process costs
	// as much as a refresh.
	aliveSlot = 250 * time.Millisecond
	// aliveRetryDelay is the delay after a failed refresh within aliveFastRetryPeriod of opening the sockets.
	// It is short because the plugin programs the pod's rules at about the same time, and a query in between
	// would bypass the mesh.
	aliveRetryDelay      = 20 * time.Millisecond
	aliveFastRetryPeriod = 5 * time.Second
	// aliveSlowRetryDelay is the delay after later failures.
	aliveSlowRetryDelay = time.Second
	// minReopenDelay and maxReopenDelay are the initial and maximum delay before sockets are reopened.
	minReopenDelay = 20 * time.Millisecond
	maxReopenDelay = time.Second
	// drainTimeout is how long lookups may keep running during a graceful stop, after the capture was
	// withdrawn.
	drainTimeout      = time.Second
	drainPollInterval = 5 * time.Millisecond
)

// Alive keeps the capture of port 53 alive in one network namespace. Each call has a timeout and comes from
// one goroutine at a time. plugins/capture implements it.
type Alive interface {
	// Refresh extends the capture by another 5 s. It fails while the pod's rules are not programmed yet.
	Refresh() error
	// Withdraw stops the capture immediately.
	Withdraw() error
	// Close closes the namespace.
	Close() error
}

var (
	// errRemoved stops serving a pod immediately.
	errRemoved = errors.New("pod removed")
	// errStopping stops serving a pod gracefully.
	errStopping = errors.New("mesh DNS is stopping")
	// errHandedOver stops serving a pod that a successor process already serves.
	errHandedOver = errors.New("another mesh-DNS process serves")
)

// State is whether DNS is served in a pod.
type State uint8

const (
	// Failed pods have no sockets; opening is retried.
	Failed State = iota
	// Serving pods have all their sockets open.
	Serving
	// Disabled pods serve DNS themselves.
	Disabled
)

// Status is the status of one pod.
type Status struct {
	// State of the sockets.
	State State
	// Err explains why the state is Failed.
	Err string
	// Captured is true while the capture is kept alive.
	Captured bool
	// CaptureErr explains why Captured is false although the state is Serving.
	CaptureErr string
	// Overloaded is the result of forward.Share.WasRefused.
	Overloaded bool
}

// pod is served by one goroutine, run. cancel stops the goroutine, and done is closed when it exits.
type pod struct {
	set    *Set
	cancel context.CancelCauseFunc
	done   chan struct{}
	// tried is closed after the first attempt to open the sockets.
	tried chan struct{}

	mu     sync.Mutex
	conf   table.Pod
	status Status
}

func (p *pod) currentConfig() table.Pod {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.conf
}

func (p *pod) setConfig(conf table.Pod) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.conf = conf
}

func (p *pod) currentStatus() Status {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.status
}

// setStatus reports a change, and counts it.
func (p *pod) setStatus(s Status) {
	p.mu.Lock()
	old := p.status
	p.status = s
	p.mu.Unlock()
	if old == s {
		return
	}
	m := p.set.cfg.Metrics
	m.serving.Add(gaugeDelta(old.State == Serving, s.State == Serving))
	m.captured.Add(gaugeDelta(old.Captured, s.Captured))
	p.set.cfg.OnChange(p.currentConfig().Key)
}

func gaugeDelta(from, to bool) float64 {
	switch {
	case from == to:
		return 0
	case to:
		return 1
	}
	return -1
}

// run serves the pod until ctx is canceled. Only run changes the status.
func (p *pod) run(ctx context.Context) {
	defer close(p.done)
	defer func() { p.setStatus(Status{Err: "stopped"}) }()
	delay := minReopenDelay
	first := true
	for {
		opened, err := p.openAndServe(ctx, func() {
			if first {
				close(p.tried)
				first = false
			}
		})
		if ctx.Err() != nil {
			return
		}
		if opened {
			delay = minReopenDelay
		}
		p.set.cfg.Metrics.openErrors.Inc()
		p.setStatus(Status{State: Failed, Err: err.Error()})
		if first {
			close(p.tried)
			first = false
		}
		if !sleep.For(ctx, delay) {
			return
		}
		delay = min(2*delay, maxReopenDelay)
	}
}

// openAndServe opens the sockets, calls opened, and serves until ctx is canceled, a socket fails or the
// namespace disappears from its path. It reports whether the sockets were open.
func (p *pod) openAndServe(ctx context.Context, opened func()) (bool, error) {
	conf := p.currentConfig()
	socks, err := p.set.openPodSockets(ctx, conf)
	if err != nil {
		return false, err
	}
	// Lookups may outlive ctx while the capture is withdrawn and the service drains.
	lookups, endLookups := context.WithCancel(context.WithoutCancel(ctx))
	defer endLookups()
	s := p.set.newService(p, socks.dialer)
	s.start(lookups, socks)
	p.setStatus(Status{State: Serving, CaptureErr: "not captured yet"})
	opened()

	err = p.keepAlive(ctx, watch{service: s, netns: conf.Netns, id: socks.id})

	switch cause := context.Cause(ctx); {
	case errors.Is(cause, errHandedOver):
		socks.stopReceiving()
		s.reading.Wait() // after this, every query that needs no upstream lookup is answered
		drainLookups(s)
	case errors.Is(cause, errStopping):
		drainLookups(s)
	}
	endLookups()
	closeErr := socks.close()
	s.stop()
	return true, errors.Join(err, closeErr)
}

// drainLookups waits up to drainTimeout for running lookups to finish.
func drainLookups(s *service) {
	deadline := time.After(drainTimeout)
	poll := time.NewTicker(drainPollInterval)
	defer poll.Stop()
	for s.share.InUse()+s.relay.share.InUse()+int(s.streams.Load()) > 0 {
		select {
		case <-deadline:
			return
		case <-poll.C:
		}
	}
}

// watch is what keepAlive checks.
type watch struct {
	service *service
	netns   string
	id      netnsID
}

// checkNetns returns an error if the pod is gone, that is, its path is missing or refers to another
// namespace. Our sockets keep the namespace alive, so this must be checked even while the registrar is
// unavailable.
func (w watch) checkNetns() error {
	id, err := netnsIDAt(w.netns)
	if err != nil {
		return fmt.Errorf("the network namespace is gone: %w", err)
	}
	if id != w.id {
		return fmt.Errorf("%s is another network namespace now", w.netns)
	}
	return nil
}

// keepAlive refreshes the capture until ctx is canceled, a socket fails or the pod is gone. It then withdraws
// the capture, unless another process or another interface of the pod keeps it alive. It returns nil if ctx
// was canceled.
func (p *pod) keepAlive(ctx context.Context, w watch) error {
	c := &capture{open: func() (Alive, error) { return p.set.cfg.OpenAlive(w.netns) }}
	defer func() {
		c.close(errors.Is(context.Cause(ctx), errHandedOver) || p.set.sharesNetns(p.currentConfig().Key))
	}()
	eager := time.Now().Add(aliveFastRetryPeriod)
	var next time.Duration
	for {
		select {
		case <-ctx.Done():
			return nil
		case err := <-w.service.failed:
			return fmt.Errorf("a socket failed: %w", err)
		case <-time.After(next):
		}
		if err := w.checkNetns(); err != nil {
			return err
		}
		first := !p.currentStatus().Captured
		if err := c.refresh(); err != nil {
			p.set.cfg.Metrics.aliveErrors.Inc()
			p.setStatus(Status{State: Serving, CaptureErr: err.Error()})
			next = aliveSlowRetryDelay
			if time.Now().Before(eager) {
				next = aliveRetryDelay
			}
			continue
		}
		p.setStatus(Status{State: Serving, Captured: true, Overloaded: w.service.share.WasRefused() || w.service.relay.share.WasRefused()})
		next = aliveInterval
		if first {
			// Spread out the refreshes of pods that were opened together.
			next -= rand.N(aliveInterval).Truncate(aliveSlot) //nolint:gosec // G404: jitter needs no secure randomness
		}
		next -= time.Duration(time.Now().UnixNano()) % aliveSlot
	}
}

// capture opens an Alive lazily, and reopens it after an error.
type capture struct {
	open  func() (Alive, error)
	alive Alive
}

func (c *capture) refresh() error {
	if c.alive == nil {
		alive, err := c.open()
		if err != nil {
			return err
		}
		c.alive = alive
	}
	if err := c.alive.Refresh(); err != nil {
		_ = c.alive.Close()
		c.alive = nil
		return err
	}
	return nil
}

// close withdraws the capture unless keep is set. It ignores errors, which mean that the pod and its capture
// are gone.
func (c *capture) close(keep bool) {
	if c.alive == nil {
		return
	}
	if !keep {
		_ = c.alive.Withdraw()
	}
	_ = c.alive.Close()
}

// listenAddresses returns the addresses to which a pod's capture redirects DNS. They always include IPv6,
// because a pod without an IPv6 address in the mesh may still reach an IPv6 nameserver through another
// interface.
func listenAddresses(port uint16) []netip.AddrPort {
	return []netip.AddrPort{
		netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), port),
		netip.AddrPortFrom(netip.IPv6Loopback(), port),
	}
}
