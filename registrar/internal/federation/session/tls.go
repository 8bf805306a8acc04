package session

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/spiffe/go-spiffe/v2/bundle/x509bundle"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"

	"github.com/portolan-mesh/portolan/registrar/internal/identity/certpath"
)

// verifyChain returns an error unless the chain has the peer's identity, is signed by one of the peer's roots,
// and is valid at the given time.
func (p Peer) verifyChain(chain []*x509.Certificate, at time.Time) error {
	if len(chain) == 0 {
		return errors.New("no certificate")
	}
	if !strings.Contains(p.Identity, "://") {
		_, err := certpath.Verify(chain, p.Roots, x509.VerifyOptions{DNSName: p.Identity, CurrentTime: at, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny}})
		return err
	}
	domain, err := spiffeid.TrustDomainFromString(p.TrustDomain)
	if err != nil {
		return err
	}
	id, _, err := certpath.VerifySVID(chain, x509bundle.FromX509Authorities(domain, p.Roots), at)
	if err != nil {
		return err
	}
	if id.String() != p.Identity {
		return fmt.Errorf("it identifies %s, not %s", id, p.Identity)
	}
	return nil
}

// tlsConfig returns the TLS configuration for both client and server. It presents this mesh's certificate and
// accepts a chain that passes verify. A renewed certificate is used from the next connection on.
func (s *Sessions) tlsConfig(verify func(chain []*x509.Certificate, at time.Time) error) *tls.Config {
	return &tls.Config{
		MinVersion:           tls.VersionTLS12,
		GetCertificate:       s.serverCertificate,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return s.cfg.Certificate() },
		ClientAuth:           tls.RequireAnyClientCert,
		InsecureSkipVerify:   true, //nolint:gosec // VerifyConnection checks more than the default: the peer's own roots and identity.
		VerifyConnection: func(state tls.ConnectionState) error {
			return verify(state.PeerCertificates, time.Now())
		},
	}
}

// serverCredentials wraps the server's TLS credentials to limit the connections of each peer, and to let a
// stream handler close its connection. Otherwise a peer that stops reading would hold its connection and
// gRPC's send buffers.
type serverCredentials struct {
	credentials.TransportCredentials
	sessions *Sessions
}

// peerAuthInfo is the AuthInfo of a connection that a peer opened.
type peerAuthInfo struct {
	credentials.TLSInfo
	connection *connection
}

// ServerHandshake implements credentials.TransportCredentials.
func (b serverCredentials) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	this := &connection{Conn: raw}
	conn, info, err := b.TransportCredentials.ServerHandshake(this)
	if err != nil {
		b.sessions.reportHandshake(this, err)
		return nil, nil, err
	}
	proven, ok := info.(credentials.TLSInfo)
	if !ok {
		return nil, nil, errors.New("the connection has no certificate")
	}
	l, err := b.sessions.identifyCaller(proven.State.PeerCertificates, time.Now())
	if err != nil {
		return nil, nil, err
	}
	l.addConnection(this)
	return conn, peerAuthInfo{TLSInfo: proven, connection: this}, nil
}

// Clone implements credentials.TransportCredentials.
func (b serverCredentials) Clone() credentials.TransportCredentials {
	return serverCredentials{b.TransportCredentials.Clone(), b.sessions}
}

// peerCertificates returns the certificates that the other side of a stream presented.
func peerCertificates(ctx context.Context) []*x509.Certificate {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return nil
	}
	switch info := p.AuthInfo.(type) {
	case peerAuthInfo:
		return info.State.PeerCertificates
	case credentials.TLSInfo:
		return info.State.PeerCertificates
	}
	return nil
}

// acceptedConnection returns the connection of a stream that a peer opened.
func acceptedConnection(ctx context.Context) (*connection, bool) {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return nil, false
	}
	info, ok := p.AuthInfo.(peerAuthInfo)
	return info.connection, ok
}
