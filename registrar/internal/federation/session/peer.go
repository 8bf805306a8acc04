package session

import (
	"context"
	"crypto/x509"
	"slices"
)

// Peer is another mesh with which services are exchanged.
type Peer struct {
	// Name is the local name for the peer.
	Name string
	// TrustDomain is the peer's trust domain.
	TrustDomain string
	// Identity is the SPIFFE ID or DNS name that the peer must present.
	Identity string
	// Roots are the peer's CA certificates.
	Roots []*x509.Certificate
	// Address is the peer's host:port. If it is empty, the peer dials this mesh.
	Address string
	// Context is the token that this mesh sends when it dials, and requires when the peer dials. If it is
	// empty, any token is accepted.
	Context string
	// Policy is an opaque description of what this mesh accepts from the peer. A change restarts the stream,
	// because the peer sends a refused object only once per stream.
	Policy string
	// Catalog holds the objects for the peer. It must stay the same while the peer is configured.
	Catalog *Catalog
}

// sameSession reports whether a stream that began with p can continue with o, provided that the peer's
// certificate is still valid.
func (p Peer) sameSession(o Peer) bool {
	return p.TrustDomain == o.TrustDomain && p.Address == o.Address && p.Context == o.Context && p.Policy == o.Policy && p.Catalog == o.Catalog
}

func (p Peer) equal(o Peer) bool {
	return p.sameSession(o) && p.Identity == o.Identity && slices.EqualFunc(p.Roots, o.Roots, (*x509.Certificate).Equal)
}

// Change is one object as a peer sent it.
type Change struct {
	// ID is the peer's resource ID, which can be any string.
	ID string
	// Object is the encoded resource; nil deletes it.
	Object []byte
}

// Receiver handles the objects that peers send.
type Receiver interface {
	// Apply validates and stores a peer's changes, whose IDs are distinct. It returns one result per change,
	// in order, and the peer receives its gRPC status. Unavailable makes a Portolan mesh resend the object.
	// Calls for the same peer never overlap.
	Apply(ctx context.Context, peer string, changes []Change) []error
	// IDs returns the IDs of all known objects of a peer, including refused objects.
	IDs(peer string) []string
}
