package session

import (
	"context"
	"crypto/x509"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	hamletdiscovery "github.com/portolan-mesh/portolan/api/hamlet/discovery/v1alpha2"
	"github.com/portolan-mesh/portolan/registrar/internal/host/nodesocket"
)

const (
	// header is the gRPC metadata key by which Portolan meshes recognize each other.
	header = "portolan-federation"
	// maxReceived is the largest accepted frame, the same as in other implementations.
	maxReceived = 4 << 20
	// flowControlWindow limits what gRPC buffers from a peer that sends faster than its objects are stored.
	flowControlWindow = 1 << 20
	// pingInterval exceeds the 40 seconds that other implementations require. They close the connection after
	// more frequent pings.
	pingInterval = time.Minute
	pingTimeout  = 20 * time.Second
	// The retry delay starts at minRetryDelay and doubles after each failure, up to maxRetryDelay.
	minRetryDelay = time.Second
	maxRetryDelay = time.Minute
	// closeTimeout is how long this mesh waits for a stream to close gracefully.
	closeTimeout = time.Second
)

// maintainStream keeps a stream to the peer open while the peer has an address, until ctx is canceled.
func (s *Sessions) maintainStream(ctx context.Context, l *link) {
	retry := minRetryDelay
	for ctx.Err() == nil {
		p := l.peerConfig()
		if p.Address == "" || l.hasStream() {
			select {
			case <-ctx.Done():
			case <-l.changed:
				retry = minRetryDelay
			}
			continue
		}
		err := s.dialPeer(ctx, l, p)
		if ctx.Err() != nil {
			return
		}
		if l.copyStatus().State == Synced {
			retry = minRetryDelay
		}
		l.recordStreamLoss(err)
		select {
		case <-ctx.Done():
		case <-l.changed:
			retry = minRetryDelay
		case <-time.After(retry + rand.N(retry/2)): //nolint:gosec // The jitter is no secret.
			retry = min(2*retry, maxRetryDelay)
		}
	}
}

// dialPeer opens a stream and returns why it closed.
func (s *Sessions) dialPeer(ctx context.Context, l *link, p Peer) error {
	var proven, answered atomic.Bool
	options := []grpc.DialOption{
		grpc.WithTransportCredentials(credentials.NewTLS(s.tlsConfig(func(chain []*x509.Certificate, at time.Time) error {
			err := p.verifyChain(chain, at)
			proven.Store(err == nil)
			return err
		}))),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: pingInterval, Timeout: pingTimeout, PermitWithoutStream: true}),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxReceived)), grpc.WithInitialWindowSize(flowControlWindow), grpc.WithInitialConnWindowSize(flowControlWindow),
	}
	if dial := s.chooseDialer(p.Address); dial != nil {
		options = append(options, grpc.WithContextDialer(dial))
	}
	// Let the dialer resolve the name, because gRPC's resolver would also query DNS for a service config.
	conn, err := grpc.NewClient("passthrough:///"+p.Address, options...)
	if err != nil {
		return err
	}
	defer conn.Close()
	err = s.openStream(ctx, l, hamletdiscovery.NewDiscoveryServiceClient(conn), streamParams{dialed: true, token: p.Context, responded: &answered})
	if proven.Load() && !answered.Load() && (errors.Is(err, io.EOF) || status.Code(err) == codes.Unavailable) {
		// In TLS 1.3, the client learns that its certificate was rejected only when it uses the connection.
		return status.Errorf(codes.Unauthenticated, "the peer closed the connection before its first frame (%s): it does not accept the certificate of this mesh, or expects a different session.context", status.Convert(err).Message())
	}
	return err
}

// chooseDialer returns nil if HTTPS_PROXY applies to the address, because gRPC uses a proxy only with its own dialer.
func (s *Sessions) chooseDialer(address string) func(context.Context, string) (net.Conn, error) {
	if s.dial != nil {
		return s.dial
	}
	if proxy, err := http.ProxyFromEnvironment(&http.Request{URL: &url.URL{Scheme: "https", Host: address}}); err != nil || proxy != nil {
		return nil
	}
	return func(ctx context.Context, address string) (net.Conn, error) {
		return nodesocket.NewDialer().DialContext(ctx, "tcp", address)
	}
}

// openStream opens a stream on a client connection and runs the exchange.
func (s *Sessions) openStream(ctx context.Context, l *link, client hamletdiscovery.DiscoveryServiceClient, c streamParams) error {
	// The stream outlives ctx, so that it can be closed gracefully.
	streamCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	stopOpening := context.AfterFunc(ctx, cancel)
	frames, err := client.EstablishStream(metadata.AppendToOutgoingContext(streamCtx, header, "1"))
	stopOpening()
	if err != nil {
		return err
	}
	c.chain = peerCertificates(frames.Context()) //nolint:contextcheck // Only the context of the stream has the certificate.
	c.isPortolan = func() bool {
		c.responded.Store(true)
		md, err := frames.Header()
		return err == nil && len(md.Get(header)) > 0
	}
	return s.runExchange(ctx, l, frames, c)
}

// streamParams holds what differs between the dialing and the accepting side of a stream.
type streamParams struct {
	dialed bool
	// chain is the peer's verified certificate chain.
	chain []*x509.Certificate
	token string
	// isPortolan is called once the first frame has arrived.
	isPortolan func() bool
	// responded is set when the first frame from a dialed peer arrives.
	responded *atomic.Bool
}

// runExchange runs the exchange on a stream with an authenticated peer.
func (s *Sessions) runExchange(ctx context.Context, l *link, f frames, c streamParams) error {
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	this := &stream{dialed: c.dialed, chain: c.chain, at: time.Now(), cancel: end, done: make(chan struct{})}
	if err := l.beginStream(ctx, s.cfg.TrustDomain, this); err != nil {
		return err
	}
	x := newExchange(l, f, c.token, c.isPortolan)
	err := x.run(ctx)
	l.finishStream(this)
	if c.dialed && ctx.Err() != nil {
		select {
		case <-x.readerDone:
		case <-time.After(closeTimeout):
		}
	}
	return err
}
