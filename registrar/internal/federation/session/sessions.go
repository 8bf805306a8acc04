package session

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Config configures Sessions. All fields are required.
type Config struct {
	// TrustDomain is this mesh's trust domain.
	TrustDomain string
	// Certificate returns this mesh's session certificate, with Leaf set. It is called for each connection.
	Certificate func() (*tls.Certificate, error)
	// Receiver handles the objects that peers send.
	Receiver Receiver
	// Log receives problems that need an operator's attention.
	Log *slog.Logger
}

// Sessions keeps one stream with each peer.
type Sessions struct {
	cfg Config
	// dial opens a connection; nil is the default.
	dial func(ctx context.Context, address string) (net.Conn, error)

	mu    sync.Mutex
	links map[string]*link
	// wanted are the configured peers, and changed is signaled after they are set.
	wanted  []Peer
	changed chan struct{}
}

// New returns Sessions without peers.
func New(cfg Config) *Sessions {
	return &Sessions{cfg: cfg, links: map[string]*link{}, changed: make(chan struct{}, 1)}
}

// SetPeers replaces the peers. Streams with unchanged peers stay open.
func (s *Sessions) SetPeers(peers []Peer) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.wanted = slices.Clone(peers)
	select {
	case s.changed <- struct{}{}:
	default:
	}
}

// Run dials the peers that have an address, until ctx is canceled. Peers that dial this mesh also need Serve.
func (s *Sessions) Run(ctx context.Context) {
	var dialers sync.WaitGroup
	defer dialers.Wait()
	stops := map[string]context.CancelFunc{}
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.changed:
		}
		s.mu.Lock()
		for name, l := range s.links {
			if !slices.ContainsFunc(s.wanted, func(p Peer) bool { return p.Name == name }) {
				delete(s.links, name)
				l.markRemoved()
				stops[name]()
				delete(stops, name)
			}
		}
		for _, p := range s.wanted {
			if l, ok := s.links[p.Name]; ok {
				l.setConfig(p)
				continue
			}
			l := newLink(p, s.cfg.Receiver, s.cfg.Log)
			s.links[p.Name] = l
			linkCtx, stop := context.WithCancel(ctx)
			stops[p.Name] = stop
			dialers.Go(func() { s.maintainStream(linkCtx, l) })
		}
		s.mu.Unlock()
	}
}

// Status returns the status of each peer, sorted by name.
func (s *Sessions) Status() []Status {
	var out []Status
	for _, l := range s.listLinks() {
		out = append(out, l.copyStatus())
	}
	slices.SortFunc(out, func(a, b Status) int { return strings.Compare(a.Peer, b.Peer) })
	return out
}

func (s *Sessions) listLinks() []*link {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := make([]*link, 0, len(s.links))
	for _, l := range s.links {
		out = append(out, l)
	}
	return out
}

// recordStreamLoss records why a stream closed or could not be opened.
func (l *link) recordStreamLoss(err error) {
	if errors.Is(err, errReplaced) || l.hasStream() {
		return
	}
	state, reason := Stale, sanitizeText(status.Convert(err).Message())
	switch {
	case errors.Is(err, io.EOF):
		reason = "the peer closed the stream"
	case errors.Is(err, context.Canceled) || status.Code(err) == codes.Canceled: // a server gets no further detail
		reason = "the connection ended"
	}
	switch status.Code(err) {
	case codes.Unauthenticated, codes.PermissionDenied, codes.InvalidArgument:
		state = Denied
	case codes.Unavailable:
		// gRPC has no dedicated code for a certificate that this side rejects.
		if strings.Contains(reason, "authentication handshake failed") {
			state = Denied
		}
	default:
	}
	before := l.copyStatus()
	if state == Stale && before.LastReceived.IsZero() {
		state = Connecting
	}
	l.setState(state, reason)
	if before.LastError != reason {
		l.log.Warn("no session with a peer", "peer", l.name, "state", state, "error", reason)
	}
}
