package session

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"

	hamletdiscovery "github.com/portolan-mesh/portolan/api/hamlet/discovery/v1alpha2"
)

// An object that is too large for a frame is not sent, and the other objects arrive.
func TestObjectThatIsTooLarge(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, a, b := startPair(t)
		a.catalog.Set("large", make([]byte, 4<<20))
		a.catalog.Set("small", []byte("v"))
		a.catalog.Complete()
		b.catalog.Complete()
		a.SetPeers([]Peer{b.asPeer(a.catalog, "")})
		b.SetPeers([]Peer{a.asPeer(b.catalog, "a.example:15444")})
		s := a.peerStatus(t)
		if got := s.Answers["large"]; got.Code != codes.ResourceExhausted || !strings.HasPrefix(got.Message, "not sent: it has 4194") || b.formatObjects() != "small=v " || b.peerStatus(t).State != Synced {
			t.Errorf("%+v, %s", s, b.formatObjects())
		}
		registry := prometheus.NewRegistry()
		registry.MustRegister(a.Collector())
		families, err := registry.Gather()
		if err != nil {
			t.Fatal(err)
		}
		for _, want := range []string{
			`name:"portolan_federation_refusals_total"`, `label:{name:"offered_by" value:"own"} label:{name:"peer" value:"b.example"} counter:{value:1}`,
			`label:{name:"peer" value:"b.example"} label:{name:"state" value:"synced"} gauge:{value:1}`,
		} {
			if got := strings.ReplaceAll(fmt.Sprint(families), "  ", " "); !strings.Contains(got, want) {
				t.Errorf("%s\nlacks %s", got, want)
			}
		}
	})
}

// If an object grows too large, the peer keeps the last version that it received until the object is deleted,
// even if the whole catalog is resent.
func TestObjectThatGrewTooLarge(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n, a, b := startPair(t)
		a.catalog.Set("large", []byte("v"))
		a.catalog.Complete()
		b.catalog.Complete()
		a.SetPeers([]Peer{b.asPeer(a.catalog, "")})
		b.SetPeers([]Peer{a.asPeer(b.catalog, "a.example:15444")})
		synctest.Wait()
		a.catalog.Set("large", make([]byte, 4<<20))
		a.stop()
		a.listener = n.listen("a.example:15444")
		a.start(t, a.ca.issueSVID(t, identityOf("a.example")), n.dial)
		a.SetPeers([]Peer{b.asPeer(a.catalog, "")})
		time.Sleep(2 * time.Minute)
		if s := b.peerStatus(t); s.State != Synced || b.formatObjects() != "large=v " {
			t.Errorf("%+v %s", s, b.formatObjects())
		}
		if got := a.peerStatus(t).Answers["large"]; got.Code != codes.ResourceExhausted {
			t.Errorf("%+v", got)
		}
		a.catalog.Delete("large")
		synctest.Wait()
		if b.formatObjects() != "" {
			t.Errorf("after its end: %s", b.formatObjects())
		}
	})
}

// If an object changes faster than the peer acknowledges it, only its latest state is sent.
func TestOnlyTheLastStateIsSent(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a, connect := startWithRawPeer(t)
		a.catalog.Set("first", []byte("v"))
		r := connect()
		r.subscribe()
		first := r.nextFrame().GetResponse()
		for i := range 100 {
			a.catalog.Set("second", []byte{byte(i)})
		}
		r.send(ackFrame(first.GetNonce(), nil))
		if got := r.nextFrame().GetResponse().GetResource().GetValue(); len(got) != 1 || got[0] != 99 {
			t.Errorf("%v", got)
		}
	})
}

// freezable is a connection that, once frozen, swallows everything without an error.
type freezable struct {
	net.Conn
	frozen chan struct{}
	closed chan struct{}
	once   sync.Once
}

func (f *freezable) Read(b []byte) (int, error) {
	n, err := f.Conn.Read(b)
	select {
	case <-f.frozen:
		<-f.closed
		return 0, net.ErrClosed
	default:
		return n, err
	}
}

func (f *freezable) Write(b []byte) (int, error) {
	select {
	case <-f.frozen:
		return len(b), nil
	default:
		return f.Conn.Write(b)
	}
}

func (f *freezable) Close() error {
	f.once.Do(func() { close(f.closed) })
	return f.Conn.Close()
}

// When a connection silently dies, both sides notice within two minutes, even if the stream is idle.
func TestFrozenLink(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n, a, b := startPair(t)
		a.catalog.Complete()
		b.catalog.Complete()
		frozen := make(chan struct{})
		b.dial = func(ctx context.Context, address string) (net.Conn, error) {
			conn, err := n.dial(ctx, address)
			if err != nil {
				return nil, err
			}
			return &freezable{Conn: conn, frozen: frozen, closed: make(chan struct{})}, nil
		}
		a.SetPeers([]Peer{b.asPeer(a.catalog, "")})
		b.SetPeers([]Peer{a.asPeer(b.catalog, "a.example:15444")})
		time.Sleep(time.Hour)
		if s := a.peerStatus(t); s.State != Synced || time.Since(s.Since) < time.Hour {
			t.Fatalf("an idle stream does not last: %+v", s)
		}
		close(frozen)
		time.Sleep(2 * time.Minute)
		if a.peerStatus(t).State != Stale || b.peerStatus(t).State == Synced {
			t.Errorf("a: %+v, b: %+v", a.peerStatus(t), b.peerStatus(t))
		}
	})
}

// Retries do not accumulate in memory while a peer keeps failing to store an object.
func TestRetriesAreForgotten(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := newLink(Peer{Name: "peer", Catalog: NewCatalog()}, newStore(), slog.New(slog.DiscardHandler))
		x := newExchange(l, nil, "", nil)
		for range 3 {
			x.sendAgain(sent{StreamResponse: upsertFrame("", "1", "v").GetResponse()})
			x.sendAgain(sent{StreamResponse: &hamletdiscovery.StreamResponse{ResourceUrl: syncedURL}})
			time.Sleep(peerTimeout)
			synctest.Wait()
		}
		if _, ok, _ := x.queue.next(); len(x.retry) > 0 || ok || !x.marker {
			t.Errorf("%d timers are left, marker: %v", len(x.retry), x.marker)
		}
	})
}

// A connection without a stream is closed, so that a peer cannot accumulate connections.
func TestIdleSessionConnection(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, connect := startWithRawPeer(t)
		r := connect()
		r.subscribe()
		if err := r.stream.CloseSend(); err != nil {
			t.Fatal(err)
		}
		if err := r.awaitClose(); !errors.Is(err, io.EOF) {
			t.Error(err)
		}
		if got := r.conn.GetState(); got != connectivity.Ready {
			t.Errorf("immediately: %s", got)
		}
		time.Sleep(2 * time.Minute)
		if got := r.conn.GetState(); got == connectivity.Ready {
			t.Error("it is open after two minutes")
		}
	})
}

// A peer that opens connection after connection keeps the last four, each of which can hold a large
// frame. The newest is served.
func TestManyConnections(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, connect := startWithRawPeer(t)
		var all []rawPeer
		for range 10 {
			all = append(all, connect())
			synctest.Wait()
		}
		open := 0
		for _, r := range all {
			if r.conn.GetState() == connectivity.Ready {
				open++
			}
		}
		if open != maxConnections {
			t.Errorf("%d connections are open", open)
		}
		last := all[len(all)-1]
		last.subscribe()
		last.send(upsertFrame("n", "i", "v"))
		if got := last.nextFrame().GetRequest(); got.GetResponseNonce() != "n" {
			t.Errorf("%v", got)
		}
	})
}

// Certificates that anyone can create fill neither the log nor memory, update the status at most once a
// minute, and do not change the state.
func TestUnauthenticatedCallers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		l := newLink(Peer{Name: "b", TrustDomain: "b.example", Identity: identityOf("b.example"), Roots: []*x509.Certificate{newAuthority(t, "b.example").cert}}, nil, slog.New(slog.NewTextHandler(&log, nil)))
		s := New(Config{})
		s.links["b"] = l
		for i, tt := range []struct {
			after time.Duration
			// reported is the caller in the status.
			reported int
		}{{0, 0}, {refusalStatusInterval - 1, 0}, {1, 2}, {refusalLogInterval, 3}} {
			time.Sleep(tt.after)
			self := newAuthority(t, "x").issueSVID(t, fmt.Sprintf("spiffe://b.example/%d%s", i, strings.Repeat("x", 2*maxText)))
			if _, err := s.identifyCaller([]*x509.Certificate{self.Leaf}, time.Now()); err == nil {
				t.Error("it is accepted")
			}
			got := l.copyStatus()
			want := fmt.Sprintf("a caller with the certificate of spiffe://b.example/%dx", tt.reported)
			if got.State != Connecting || got.LastError != "" || !strings.HasPrefix(got.RefusedCaller, want) || len(got.RefusedCaller) > maxText+3 {
				t.Errorf("after caller %d: %+v, want caller %d", i, got, tt.reported)
			}
		}
		if lines := strings.Count(log.String(), "\n"); lines != 2 {
			t.Errorf("%d lines in the log, want one an hour", lines)
		}
	})
}
