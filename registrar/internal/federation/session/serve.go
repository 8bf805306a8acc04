package session

import (
	"context"
	"crypto/subtle"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	hamletdiscovery "github.com/portolan-mesh/portolan/api/hamlet/discovery/v1alpha2"
)

const (
	// minPingInterval is the shortest accepted time between pings. Other implementations ping every 20
	// seconds.
	minPingInterval = 10 * time.Second
	// handshakeTimeout limits how long an unauthenticated caller can hold a connection.
	handshakeTimeout = 10 * time.Second
	// idleTimeout is how long a connection without a stream stays open.
	idleTimeout = time.Minute
	// maxStreams limits the streams of one connection. A peer needs one, plus one during a handover.
	maxStreams = 4
)

// server implements the gRPC service. It is separate from Sessions, whose methods are for local use.
type server struct {
	hamletdiscovery.UnimplementedDiscoveryServiceServer
	sessions *Sessions
}

// Serve accepts streams from peers until ctx is canceled. It closes the listener.
func (s *Sessions) Serve(ctx context.Context, l net.Listener) error {
	g := grpc.NewServer(
		grpc.Creds(serverCredentials{credentials.NewTLS(s.tlsConfig(func(chain []*x509.Certificate, at time.Time) error {
			_, err := s.identifyCaller(chain, at)
			return err
		})), s}),
		grpc.MaxRecvMsgSize(maxReceived), grpc.InitialWindowSize(flowControlWindow), grpc.InitialConnWindowSize(flowControlWindow),
		grpc.MaxConcurrentStreams(maxStreams), grpc.ConnectionTimeout(handshakeTimeout), grpc.WaitForHandlers(true),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: pingInterval, Timeout: pingTimeout, MaxConnectionIdle: idleTimeout}),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: minPingInterval, PermitWithoutStream: true}),
	)
	hamletdiscovery.RegisterDiscoveryServiceServer(g, server{sessions: s})
	stop := context.AfterFunc(ctx, g.Stop)
	defer stop()
	if err := g.Serve(l); err != nil && ctx.Err() == nil {
		return fmt.Errorf("serve the sessions of other meshes on %s: %w", l.Addr(), err)
	}
	return nil
}

// identifyCaller returns the link of the peer that the chain authenticates.
func (s *Sessions) identifyCaller(chain []*x509.Certificate, at time.Time) (*link, error) {
	if len(chain) == 0 {
		return nil, errors.New("the caller has no certificate")
	}
	refusal := fmt.Errorf("the certificate of %s belongs to no peer of this mesh; check trustDomain and session.identity", certificateNames(chain[0]))
	for _, l := range s.listLinks() {
		err := l.peerConfig().verifyChain(chain, at)
		if err == nil {
			return l, nil
		}
		if l.peerConfig().isNamedBy(chain[0]) {
			refusal = errNotThePeer
			l.recordRefusedCaller(sanitizeText(fmt.Sprintf("a caller with the certificate of %s was refused: %v", certificateNames(chain[0]), err)))
		}
	}
	return nil, refusal
}

// EstablishStream implements the protocol's service.
func (s server) EstablishStream(f grpc.BidiStreamingServer[hamletdiscovery.BidirectionalStream, hamletdiscovery.BidirectionalStream]) error {
	conn, ok := acceptedConnection(f.Context())
	if !ok {
		return status.Error(codes.Unauthenticated, "the connection has no certificate")
	}
	conn.streamed.Store(true)
	chain := peerCertificates(f.Context())
	l, err := s.sessions.identifyCaller(chain, time.Now())
	if err != nil { // it was a peer at the handshake, and only a new connection can present another certificate
		_ = conn.Close()
		return status.Error(codes.Unauthenticated, err.Error())
	}
	err = s.serveStream(f, l, chain)
	l.recordStreamLoss(err)
	if errors.Is(err, errNotReading) {
		_ = conn.Close()
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	if s, ok := status.FromError(err); ok {
		return s.Err()
	}
	return status.Error(codes.Aborted, err.Error())
}

// serveStream runs a stream that a peer opened, and returns why it closed.
func (s server) serveStream(f grpc.BidiStreamingServer[hamletdiscovery.BidirectionalStream, hamletdiscovery.BidirectionalStream], l *link, chain []*x509.Certificate) error {
	first, err := firstFrame(f)
	if err != nil {
		return err
	}
	token := first.GetRequest().GetContext()
	if want := l.peerConfig().Context; want != "" && subtle.ConstantTimeCompare([]byte(token), []byte(want)) == 0 {
		return status.Error(codes.Unauthenticated, "the context does not match this mesh's session.context")
	}
	if err := checkSubscription(first.GetRequest()); err != nil {
		return err
	}
	if err := f.SendHeader(metadata.Pairs(header, "1")); err != nil {
		return err
	}
	md, _ := metadata.FromIncomingContext(f.Context())
	return s.sessions.runExchange(f.Context(), l, &replay{BidiStreamingServer: f, first: first}, streamParams{
		chain: chain, token: token, isPortolan: func() bool { return len(md.Get(header)) > 0 },
	})
}

// firstFrame returns the first frame, which must arrive within peerTimeout and contain a request.
func firstFrame(f grpc.BidiStreamingServer[hamletdiscovery.BidirectionalStream, hamletdiscovery.BidirectionalStream]) (*hamletdiscovery.BidirectionalStream, error) {
	type result struct {
		frame *hamletdiscovery.BidirectionalStream
		err   error
	}
	first := make(chan result, 1)
	go func() {
		frame, err := f.Recv()
		first <- result{frame, err}
	}()
	select {
	case r := <-first:
		if errors.Is(r.err, io.EOF) {
			return nil, status.Error(codes.InvalidArgument, "the stream ended before its first frame")
		}
		if r.err == nil && r.frame.GetRequest() == nil {
			return nil, status.Error(codes.InvalidArgument, "the first frame has no request")
		}
		return r.frame, r.err
	case <-time.After(peerTimeout):
		return nil, status.Error(codes.DeadlineExceeded, "no first frame within 30 seconds")
	}
}

// replay is a stream that redelivers its first frame, which has already been read.
type replay struct {
	grpc.BidiStreamingServer[hamletdiscovery.BidirectionalStream, hamletdiscovery.BidirectionalStream]
	first *hamletdiscovery.BidirectionalStream
}

// Recv is called by one goroutine.
func (r *replay) Recv() (*hamletdiscovery.BidirectionalStream, error) {
	if first := r.first; first != nil {
		r.first = nil
		return first, nil
	}
	return r.BidiStreamingServer.Recv()
}
