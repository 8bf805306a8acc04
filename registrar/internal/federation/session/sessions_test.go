package session

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
)

// Both meshes get what the other offers, and every change of it, whichever of them dials.
func TestExchange(t *testing.T) {
	t.Parallel()
	for name, dials := range map[string][2]bool{"lower trust domain dials": {true, false}, "higher trust domain dials": {false, true}, "both dial": {true, true}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				_, a, b := startPair(t)
				address := func(dials bool, m *mesh) string {
					if dials {
						return m.trustDomain + ":15444"
					}
					return ""
				}
				a.catalog.Set("payments", []byte("1"))
				a.catalog.Set("orders", []byte("1"))
				b.catalog.Set("stock", []byte("1"))
				a.SetPeers([]Peer{b.asPeer(a.catalog, address(dials[0], b))})
				b.SetPeers([]Peer{a.asPeer(b.catalog, address(dials[1], a))})
				synctest.Wait()
				if a.formatObjects()+b.formatObjects() != "" {
					t.Fatalf("a partial catalog was sent: %s %s", a.formatObjects(), b.formatObjects())
				}
				a.catalog.Complete()
				b.catalog.Complete()
				time.Sleep(2 * time.Second) // fake time, in which a replaced stream is reopened
				if a.peerStatus(t).State != Synced || b.peerStatus(t).State != Synced || a.formatObjects() != "stock=1 " || b.formatObjects() != "orders=1 payments=1 " {
					t.Fatalf("a: %v %s, b: %v %s", a.peerStatus(t), a.formatObjects(), b.peerStatus(t), b.formatObjects())
				}
				a.catalog.Set("payments", []byte("2"))
				a.catalog.Delete("orders")
				b.setRefusal("evil", errRefused)
				a.catalog.Set("evil", []byte("1"))
				answers := a.peerStatus(t).Answers
				if b.formatObjects() != "payments=2 " || answers["payments"].Code != codes.OK || answers["evil"] != (Answer{codes.PermissionDenied, "fqdn: not yours"}) {
					t.Errorf("%s, %v", b.formatObjects(), answers)
				}
			})
		})
	}
}

// Objects withdrawn while disconnected are deleted when the stream is restored, even if no objects remain.
// Until then everything stays, and the state shows the loss.
func TestDeletionWhileDisconnected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n, a, b := startPair(t)
		a.catalog.Complete()
		b.catalog.Complete()
		a.catalog.Set("payments", []byte("1"))
		a.SetPeers([]Peer{b.asPeer(a.catalog, "")})
		b.SetPeers([]Peer{a.asPeer(b.catalog, "a.example:15444")})
		synctest.Wait()
		a.stop()
		if s := b.peerStatus(t); s.State != Stale || s.LastError == "" || b.formatObjects() != "payments=1 " {
			t.Fatalf("%+v %s", s, b.formatObjects())
		}
		time.Sleep(10 * time.Minute)
		a.catalog.Delete("payments")
		a.listener = n.listen("a.example:15444")
		a.start(t, a.ca.issueSVID(t, identityOf("a.example")), n.dial)
		a.SetPeers([]Peer{b.asPeer(a.catalog, "")})
		time.Sleep(2 * time.Minute)
		if s := b.peerStatus(t); s.State != Synced || s.LastError != "" || b.formatObjects() != "" {
			t.Errorf("%+v %s", s, b.formatObjects())
		}
	})
}

// A mesh that lost its memory can let the peer keep an object, and send or delete it later.
func TestKeptObject(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n, a, b := startPair(t)
		b.catalog.Complete()
		a.catalog.Complete()
		for _, id := range []string{"gone", "orders", "payments"} {
			a.catalog.Set(id, []byte("1"))
		}
		a.SetPeers([]Peer{b.asPeer(a.catalog, "")})
		b.SetPeers([]Peer{a.asPeer(b.catalog, "a.example:15444")})
		synctest.Wait()
		a.stop()
		a.catalog = NewCatalog()
		a.catalog.Keep("payments")
		a.catalog.Keep("orders")
		a.catalog.Keep("unknown")
		a.catalog.Complete()
		a.listener = n.listen("a.example:15444")
		a.start(t, a.ca.issueSVID(t, identityOf("a.example")), n.dial)
		a.SetPeers([]Peer{b.asPeer(a.catalog, "")})
		time.Sleep(2 * time.Minute) // fake time
		if s := b.peerStatus(t); s.State != Synced || b.formatObjects() != "orders=1 payments=1 " {
			t.Errorf("%+v %s", s, b.formatObjects())
		}
		a.catalog.Set("payments", []byte("2"))
		a.catalog.Keep("payments") // it is there
		a.catalog.Delete("orders")
		if s := b.peerStatus(t); s.State != Synced || b.formatObjects() != "payments=2 " {
			t.Errorf("%+v %s", s, b.formatObjects())
		}
	})
}

// Only the configured identity, signed by the peer's CA, opens a session, and the status says what is wrong.
// An unauthenticated caller cannot change the peer's state.
func TestIdentity(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name string
		// id is the identity in b's certificate. other means that another mesh signed it.
		id    string
		other bool
		peer  func(p *Peer)
		// state is a's expected state, and want must appear in its status. Both are empty if the session must
		// succeed.
		state State
		want  string
	}{
		{name: "the peer", id: identityOf("b.example")},
		{
			name: "the peer by a DNS name",
			id:   identityOf("b.example"),
			peer: func(p *Peer) { p.Identity = "federation.b.example" },
		},
		{
			name: "identity of the peer, signed by another mesh",
			id:   identityOf("b.example"), other: true,
			state: Connecting, want: "certificate signed by unknown authority",
		},
		{
			name:  "another workload of the peer",
			id:    "spiffe://b.example/ns/shop/sa/web",
			state: Connecting, want: "it identifies spiffe://b.example/ns/shop/sa/web, not spiffe://b.example/ns/portolan-system/sa/portolan-federation",
		},
		{
			name: "wrong context", id: identityOf("b.example"),
			peer:  func(p *Peer) { p.Context = "secret" },
			state: Denied, want: "the context does not match this mesh's session.context",
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n, a, b := startPair(t)
				b.stop()
				b.listener = n.listen("b.example:15444")
				signer := b.ca
				if tt.other {
					signer = newAuthority(t, "c.example")
				}
				b.start(t, signer.issueSVID(t, tt.id), n.dial)
				a.catalog.Complete()
				b.catalog.Complete()
				p := b.asPeer(a.catalog, "")
				if tt.peer != nil {
					tt.peer(&p)
				}
				a.SetPeers([]Peer{p})
				synctest.Wait()
				b.SetPeers([]Peer{a.asPeer(b.catalog, "a.example:15444")})
				got := a.peerStatus(t)
				if tt.want == "" {
					if got.State != Synced {
						t.Errorf("%+v; b: %+v", got, b.peerStatus(t))
					}
					return
				}
				if got.State != tt.state || !strings.Contains(got.LastError+got.RefusedCaller, tt.want) || b.peerStatus(t).State != Denied {
					t.Errorf("got  %+v, b: %+v\nwant %s", got, b.peerStatus(t), tt.want)
				}
				if strings.Contains(got.LastError, "secret") || strings.Contains(b.peerStatus(t).LastError, "secret") {
					t.Error("the status has the context")
				}
			})
		})
	}
}

// A stream survives unrelated configuration changes, and closes immediately when its peer is removed or its
// roots change. A peer that is added again reconnects.
func TestSetPeers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, a, b := startPair(t)
		a.catalog.Complete()
		b.catalog.Complete()
		a.SetPeers([]Peer{b.asPeer(a.catalog, "")})
		b.SetPeers([]Peer{a.asPeer(b.catalog, "a.example:15444")})
		before := a.peerStatus(t)
		more := b.asPeer(a.catalog, "")
		more.Roots = append(more.Roots, newAuthority(t, "b.example").cert)
		time.Sleep(time.Second)
		a.SetPeers([]Peer{more})
		if after := a.peerStatus(t); after.State != Synced || after.Since != before.Since {
			t.Fatalf("a root more ended the stream: %+v, before %+v", after, before)
		}
		other := more
		other.Roots = more.Roots[1:]
		a.SetPeers([]Peer{other})
		if s := b.peerStatus(t); s.State == Synced {
			t.Fatalf("the stream goes on without the root: %+v", s)
		}
		a.SetPeers([]Peer{more})
		time.Sleep(2 * time.Minute)
		if s := b.peerStatus(t); s.State != Synced {
			t.Fatalf("%+v", s)
		}
		a.SetPeers(nil)
		if s := b.peerStatus(t); s.State == Synced || len(a.Status()) != 0 {
			t.Errorf("the stream goes on without the peer: %+v", s)
		}
		a.SetPeers([]Peer{more})
		time.Sleep(2 * time.Minute)
		if a.peerStatus(t).State != Synced || b.peerStatus(t).State != Synced {
			t.Errorf("added again: %+v, %+v", a.peerStatus(t), b.peerStatus(t))
		}
	})
}

// A stream outlives the certificates that it began with, and the next one uses the renewed ones.
func TestRenewedCertificates(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, a, b := startPair(t)
		for _, m := range []*mesh{a, b} {
			m.cfg.Certificate = func() (*tls.Certificate, error) { // valid for an hour from now
				cert := m.ca.issueSVID(t, identityOf(m.trustDomain))
				return &cert, nil
			}
			m.catalog.Complete()
		}
		a.SetPeers([]Peer{b.asPeer(a.catalog, "")})
		b.SetPeers([]Peer{a.asPeer(b.catalog, "a.example:15444")})
		before := b.peerStatus(t)
		time.Sleep(3 * time.Hour)
		a.SetPeers([]Peer{b.asPeer(a.catalog, "")}) // looks at the stream again
		a.catalog.Set("payments", []byte("1"))
		if after := b.peerStatus(t); after.State != Synced || after.Since != before.Since || b.formatObjects() != "payments=1 " {
			t.Fatalf("%+v %s, before %+v", after, b.formatObjects(), before)
		}
		b.SetPeers(nil)
		if s := a.peerStatus(t); s.State == Synced {
			t.Fatalf("the stream goes on without its other end: %+v", s)
		}
		b.SetPeers([]Peer{a.asPeer(b.catalog, "a.example:15444")})
		time.Sleep(2 * time.Minute)
		if a.peerStatus(t).State != Synced || b.peerStatus(t).State != Synced {
			t.Errorf("a new stream: %+v, %+v", a.peerStatus(t), b.peerStatus(t))
		}
	})
}

// The exchange also works over TCP, with a catalog of a thousand objects.
func TestLoopback(t *testing.T) {
	t.Parallel()
	listen := func() net.Listener {
		l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		return l
	}
	a, b := newMesh(t, "a.example", listen(), nil), newMesh(t, "b.example", listen(), nil)
	ids := make([]string, 1000)
	for i := range ids {
		ids[i] = "service-" + strings.Repeat("x", i%7) + string(rune('a'+i%26)) + time.Duration(i).String()
		a.catalog.Set(ids[i], []byte("1"))
	}
	a.catalog.Complete()
	a.SetPeers([]Peer{b.asPeer(a.catalog, "")})
	b.SetPeers([]Peer{a.asPeer(b.catalog, a.listener.Addr().String())})
	awaitStore(t, b.store, func() bool { return len(b.IDs("")) == len(ids) })
	for _, id := range ids[1:] {
		a.catalog.Delete(id)
	}
	awaitStore(t, b.store, func() bool { return b.formatObjects() == ids[0]+"=1 " })
}

// awaitStore waits until the condition holds, checking after each change of the store.
func awaitStore(t *testing.T, s *store, holds func() bool) {
	t.Helper()
	for !holds() {
		select {
		case <-s.changed:
		case <-t.Context().Done():
			t.Fatal(context.Cause(t.Context()))
		}
	}
}

// A mesh without a certificate does not fall back to a cleartext connection.
func TestNoCertificate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, a, b := startPair(t)
		b.cfg.Certificate = func() (*tls.Certificate, error) { return nil, errors.New("there is none yet") }
		a.SetPeers([]Peer{b.asPeer(a.catalog, "")})
		b.SetPeers([]Peer{a.asPeer(b.catalog, "a.example:15444")})
		if s := b.peerStatus(t); !strings.Contains(s.LastError, "there is none yet") {
			t.Errorf("%+v", s)
		}
	})
}
