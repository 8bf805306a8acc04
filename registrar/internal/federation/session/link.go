package session

import (
	"context"
	"crypto/x509"
	"errors"
	"log/slog"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const (
	// refusalLogInterval is the minimum time between log entries about refused callers that claim to be a
	// peer.
	refusalLogInterval = time.Hour
	// refusalStatusInterval is the minimum time between updates of the refused caller in the status. In a
	// cluster, each update is an API write that every registrar receives.
	refusalStatusInterval = time.Minute
)

// Reasons for this mesh to close a stream. The peer receives them with the code Aborted.
var (
	errReplaced = errors.New("another stream with this mesh replaced it")
	errChanged  = errors.New("the configuration of this mesh changed")
	errRemoved  = errors.New("this mesh is no longer a peer")
)

// link is the state of a peer that outlives its streams.
type link struct {
	name     string
	receiver Receiver
	log      *slog.Logger
	// changed wakes the dialer after the configuration changed or a stream that the peer opened has closed.
	changed chan struct{}

	mu     sync.Mutex
	peer   Peer
	active *stream
	// removed is true once the peer is no longer configured. No stream can begin after that.
	removed bool
	report  Status
	// refusals counts this mesh's objects that the peer refused, and refused counts the peer's objects that
	// this mesh refused.
	refusals, refused uint64
	// missing holds the IDs that were absent from the last catalog but have not been deleted yet.
	missing map[string]struct{}
	// connections are the connections that the peer opened, oldest first.
	connections []*connection
	// refusalLogged is when a refused caller was last logged, and refusalNoted is when report.RefusedCaller
	// was set.
	refusalLogged, refusalNoted time.Time
}

// stream is an authenticated stream with the peer.
type stream struct {
	// dialed is true if this mesh opened it.
	dialed bool
	// chain is the peer's certificate chain, and at is when it was verified.
	chain  []*x509.Certificate
	at     time.Time
	cancel context.CancelCauseFunc
	// done is closed once the stream passes nothing more to the Receiver.
	done chan struct{}
}

func newLink(p Peer, r Receiver, log *slog.Logger) *link {
	return &link{
		name: p.Name, receiver: r, log: log, changed: make(chan struct{}, 1), peer: p, missing: map[string]struct{}{},
		report: Status{Peer: p.Name, State: Connecting, Since: time.Now(), Answers: map[string]Answer{}},
	}
}

func (l *link) peerConfig() Peer {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.peer
}

// setConfig replaces the peer's configuration. It closes the active stream only if a session setting has changed (see
// sameSession), or if the peer's certificate is not valid under the new configuration.
func (l *link) setConfig(p Peer) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if p.equal(l.peer) {
		return
	}
	if l.active != nil && (!p.sameSession(l.peer) || p.verifyChain(l.active.chain, l.active.at) != nil) {
		l.active.cancel(errChanged)
	}
	l.peer = p
	l.wakeDialer()
}

func (l *link) wakeDialer() {
	select {
	case l.changed <- struct{}{}:
	default:
	}
}

// beginStream makes s the only stream with the peer, and returns once the previous stream has finished. If
// both meshes dialed, the stream opened by the lower trust domain wins. Otherwise the newer stream wins,
// because the older stream may be dead. It fails if the configuration no longer allows s, which can happen
// between the TLS handshake and the peer's first frame.
func (l *link) beginStream(ctx context.Context, own string, s *stream) error {
	for {
		l.mu.Lock()
		if err := l.checkStream(s); err != nil {
			l.mu.Unlock()
			return err
		}
		old := l.active
		if old == nil {
			l.active = s
			l.report.RefusedCaller = ""
			last := l.report.LastError
			l.mu.Unlock()
			l.setState(Syncing, last) // keep the error, because this stream may fail in the same way
			return nil
		}
		keepsDialed := own < l.peer.TrustDomain
		l.mu.Unlock()
		if old.dialed != s.dialed && old.dialed == keepsDialed {
			return errReplaced
		}
		old.cancel(errReplaced)
		select {
		case <-old.done:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// checkStream returns why a stream cannot begin. The caller holds mu.
func (l *link) checkStream(s *stream) error {
	if l.removed {
		return errRemoved
	}
	if err := l.peer.verifyChain(s.chain, s.at); err != nil {
		return status.Error(codes.Unauthenticated, err.Error())
	}
	return nil
}

// finishStream clears the active stream, so that another can begin.
func (l *link) finishStream(s *stream) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.active = nil
	close(s.done)
	if !s.dialed {
		l.wakeDialer()
	}
}

// hasStream reports whether there is a stream.
func (l *link) hasStream() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.active != nil
}

// recordRefusedCaller records why a caller that may be the peer was refused. Anyone can trigger this, so it
// leaves the state unchanged and limits the rate of logging.
func (l *link) recordRefusedCaller(reason string) {
	l.mu.Lock()
	due := l.active == nil && time.Since(l.refusalLogged) >= refusalLogInterval
	if l.active == nil && (l.report.RefusedCaller == "" || time.Since(l.refusalNoted) >= refusalStatusInterval) {
		l.report.RefusedCaller, l.refusalNoted = reason, time.Now()
	}
	if due {
		l.refusalLogged = time.Now()
	}
	l.mu.Unlock()
	if due {
		l.log.Warn("refused a caller that may be a peer", "peer", l.name, "error", reason, "hint", "registrar status shows the latest refusal")
	}
}

// markRemoved closes the active stream, if any, and prevents new streams.
func (l *link) markRemoved() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.removed = true
	if l.active != nil {
		l.active.cancel(errRemoved)
	}
}

// confirmMissing returns which missing objects to delete: all of them if sure is true, and otherwise only the
// objects that the previous catalog also lacked. The rest wait for the next catalog.
func (l *link) confirmMissing(missing []string, sure bool) []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	before := l.missing
	l.missing = map[string]struct{}{}
	if sure {
		return missing
	}
	var out []string
	for _, id := range missing {
		if _, twice := before[id]; twice {
			out = append(out, id)
			continue
		}
		l.missing[id] = struct{}{}
	}
	return out
}
