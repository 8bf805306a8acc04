package session

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	grpcstatus "google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	hamletdiscovery "github.com/portolan-mesh/portolan/api/hamlet/discovery/v1alpha2"
	hamlettypes "github.com/portolan-mesh/portolan/api/hamlet/types/v1alpha2"
)

// rawPeer is the client of another implementation. It sends raw bytes, so it can break any rule.
type rawPeer struct {
	t      *testing.T
	conn   *grpc.ClientConn
	stream grpc.ClientStream
}

// rawCodec passes bytes.
type rawCodec struct{}

func (rawCodec) Marshal(v any) ([]byte, error) { return *v.(*[]byte), nil }
func (rawCodec) Unmarshal(data []byte, v any) error {
	*v.(*[]byte) = bytes.Clone(data)
	return nil
}
func (rawCodec) Name() string { return "proto" }

// dialRaw opens a stream to m as the mesh b; headers are pairs.
func dialRaw(t *testing.T, n *network, m, b *mesh, headers ...string) rawPeer {
	t.Helper()
	as := New(Config{TrustDomain: b.trustDomain, Certificate: func() (*tls.Certificate, error) { return b.cfg.Certificate() }})
	conn, err := grpc.NewClient("passthrough:///"+m.trustDomain+":15444", grpc.WithContextDialer(n.dial), grpc.WithInitialWindowSize(1<<16),
		grpc.WithTransportCredentials(credentials.NewTLS(as.tlsConfig(m.asPeer(nil, "").verifyChain))),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 20 * time.Second, PermitWithoutStream: true}))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	r, err := openRaw(t, conn, headers...)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// openRaw opens a stream on a connection.
func openRaw(t *testing.T, conn *grpc.ClientConn, headers ...string) (rawPeer, error) {
	t.Helper()
	ctx, cancel := context.WithCancel(metadata.AppendToOutgoingContext(context.Background(), headers...))
	t.Cleanup(cancel)
	late := time.AfterFunc(24*time.Hour, cancel) // on the bubble's clock, which keepalives would advance forever
	t.Cleanup(func() { late.Stop() })
	stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true},
		hamletdiscovery.DiscoveryService_EstablishStream_FullMethodName, grpc.ForceCodec(rawCodec{}))
	return rawPeer{t: t, conn: conn, stream: stream}, err
}

func (r rawPeer) send(f *hamletdiscovery.BidirectionalStream) {
	r.t.Helper()
	b, err := proto.Marshal(f)
	if err != nil {
		r.t.Fatal(err)
	}
	r.sendBytes(b)
}

func (r rawPeer) sendBytes(b []byte) {
	r.t.Helper()
	if err := r.stream.SendMsg(&b); err != nil {
		r.t.Fatal(err)
	}
}

func (r rawPeer) subscribe() {
	r.t.Helper()
	r.send(&hamletdiscovery.BidirectionalStream{Request: &hamletdiscovery.StreamRequest{ResourceUrl: hamlettypes.URL, Context: "c"}})
}

func (r rawPeer) receive() (*hamletdiscovery.BidirectionalStream, error) {
	var b []byte
	if err := r.stream.RecvMsg(&b); err != nil {
		return nil, err
	}
	f := &hamletdiscovery.BidirectionalStream{}
	return f, proto.Unmarshal(b, f)
}

// nextFrame returns the next frame after the subscription of the other end.
func (r rawPeer) nextFrame() *hamletdiscovery.BidirectionalStream {
	r.t.Helper()
	f, err := r.receive()
	if err == nil && f.GetRequest() != nil && f.GetRequest().GetResponseNonce() == "" {
		f, err = r.receive()
	}
	if err != nil {
		r.t.Fatal(err)
	}
	return f
}

// awaitClose returns why the other end closed the stream.
func (r rawPeer) awaitClose() error {
	for {
		if _, err := r.receive(); err != nil {
			return err
		}
	}
}

func upsertFrame(nonce, id, value string) *hamletdiscovery.BidirectionalStream {
	return &hamletdiscovery.BidirectionalStream{Response: &hamletdiscovery.StreamResponse{
		Nonce: nonce, ResourceUrl: hamlettypes.URL, ResourceId: id, Operation: hamletdiscovery.StreamResponse_UPSERT,
		Resource: &anypb.Any{TypeUrl: hamlettypes.URL, Value: []byte(value)}, Context: "c",
	}}
}

func ackFrame(nonce string, s *status.Status) *hamletdiscovery.BidirectionalStream {
	return &hamletdiscovery.BidirectionalStream{Request: &hamletdiscovery.StreamRequest{ResponseNonce: nonce, Status: s, Context: "c"}}
}

// startWithRawPeer returns a mesh a whose peer b is another implementation, which connect starts.
func startWithRawPeer(t *testing.T) (a *mesh, connect func(headers ...string) rawPeer) {
	t.Helper()
	n, a, b := startPair(t)
	a.catalog.Complete()
	a.SetPeers([]Peer{b.asPeer(a.catalog, "")})
	synctest.Wait()
	return a, func(headers ...string) rawPeer { return dialRaw(t, n, a, b, headers...) }
}

// A frame that violates the protocol closes the stream with a code and a message that names the rule.
func TestBrokenFrames(t *testing.T) {
	t.Parallel()
	url := func(text string) *hamletdiscovery.BidirectionalStream {
		return &hamletdiscovery.BidirectionalStream{Request: &hamletdiscovery.StreamRequest{ResourceUrl: text}}
	}
	for _, tt := range []struct {
		name string
		send func(r rawPeer)
		code codes.Code
		want string
	}{
		{"empty first frame", func(r rawPeer) { r.sendBytes(nil) }, codes.InvalidArgument, "the first frame has no request"},
		{"unknown type in the first frame", func(r rawPeer) { r.send(url("x")) }, codes.InvalidArgument, `resource_url "x" is unknown; only type.googleapis.com/federation.types.v1alpha2.FederatedService is supported`},
		{"unknown type later", func(r rawPeer) { r.subscribe(); r.send(url("x")) }, codes.InvalidArgument, `resource_url "x" is unknown`},
		{"nonce that is too long to repeat it", func(r rawPeer) { r.subscribe(); r.send(upsertFrame(strings.Repeat("n", 1025), "i", "v")) }, codes.InvalidArgument, "a nonce or resource_url has 1025 bytes, at most 1024 are allowed"},
		{"no first frame", func(rawPeer) {}, codes.DeadlineExceeded, "no first frame within 30 seconds"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a, connect := startWithRawPeer(t)
				r := connect()
				tt.send(r)
				err := r.awaitClose()
				if grpcstatus.Code(err) != tt.code || !strings.Contains(err.Error(), tt.want) {
					t.Errorf("got  %v\nwant %v %s", err, tt.code, tt.want)
				}
				again := connect() // and the next stream is served
				again.subscribe()
				again.send(upsertFrame("n", "i", "v"))
				if got := again.nextFrame().GetRequest(); got.GetResponseNonce() != "n" || a.formatObjects() != "i=v " {
					t.Errorf("%v, %s", got, a.formatObjects())
				}
			})
		})
	}
}

// Each response gets one acknowledgment with a status, and an invalid response changes nothing.
func TestAnswers(t *testing.T) {
	t.Parallel()
	change := func(f func(r *hamletdiscovery.StreamResponse)) *hamletdiscovery.BidirectionalStream {
		out := upsertFrame("n", "i", "v")
		f(out.GetResponse())
		return out
	}
	for _, tt := range []struct {
		name  string
		frame *hamletdiscovery.BidirectionalStream
		code  codes.Code
		want  string
		store string
	}{
		{"upsert", upsertFrame("n", "i", "v"), codes.OK, "", "i=v "},
		{"upsert of an empty object", upsertFrame("n", "i", ""), codes.OK, "", "i= "},
		{"refused by the receiver", upsertFrame("n", "evil", "v"), codes.PermissionDenied, "fqdn: not yours", ""},
		{"delete of an unknown object, without contents", change(func(r *hamletdiscovery.StreamResponse) {
			r.Operation, r.Resource = hamletdiscovery.StreamResponse_DELETE, nil
		}), codes.OK, "", ""},
		{"unknown operation", change(func(r *hamletdiscovery.StreamResponse) { r.Operation = 7 }), codes.InvalidArgument, "operation: 7 is neither UPSERT nor DELETE", ""},
		{"no ID", change(func(r *hamletdiscovery.StreamResponse) { r.ResourceId = "" }), codes.InvalidArgument, "resource_id: 0 bytes, 1-1024 are allowed", ""},
		{"ID of two lines", change(func(r *hamletdiscovery.StreamResponse) { r.ResourceId = "a\nb" }), codes.InvalidArgument, `resource_id: "a\nb" has a control character`, ""},
		{"other type", change(func(r *hamletdiscovery.StreamResponse) { r.ResourceUrl = "x" }), codes.InvalidArgument, `resource_url: "x" was not subscribed`, ""},
		{"contents of another type", change(func(r *hamletdiscovery.StreamResponse) { r.Resource.TypeUrl = "x" }), codes.InvalidArgument, `resource.type_url: "x" is not of the type in resource_url`, ""},
		{"marker of the end from another implementation", change(func(r *hamletdiscovery.StreamResponse) { r.ResourceUrl = syncedURL }), codes.InvalidArgument, "resource_url: ", ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a, connect := startWithRawPeer(t)
				a.setRefusal("evil", errRefused)
				r := connect()
				r.subscribe()
				r.send(tt.frame)
				got := r.nextFrame().GetRequest()
				if got.GetStatus() == nil || got.GetResponseNonce() != "n" || got.GetContext() != "c" ||
					codes.Code(got.GetStatus().GetCode()) != tt.code || !strings.HasPrefix(got.GetStatus().GetMessage(), tt.want) || a.formatObjects() != tt.store {
					t.Errorf("%v, %s", got, a.formatObjects())
				}
			})
		})
	}
}

// Another implementation gets one object at a time, and nothing that it refused is sent again.
func TestOneObjectAtATime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a, connect := startWithRawPeer(t)
		for i := range 3 {
			a.catalog.Set(fmt.Sprint(i), []byte("v"))
		}
		r := connect()
		r.subscribe()
		ids := map[string]bool{}
		for _, s := range []*status.Status{{}, {}, {Code: 14, Message: "no"}} {
			got := r.nextFrame().GetResponse()
			ids[got.GetResourceId()] = true
			if got.GetResource().GetTypeUrl() != hamlettypes.URL || got.GetOperation() != hamletdiscovery.StreamResponse_UPSERT || got.GetContext() != "c" {
				t.Errorf("%v", got)
			}
			time.Sleep(20 * time.Second)
			r.send(ackFrame(got.GetNonce(), s))
			synctest.Wait()
		}
		time.Sleep(time.Minute)
		a.catalog.Delete("0")
		if got := r.nextFrame().GetResponse(); len(ids) != 3 || got.GetOperation() != hamletdiscovery.StreamResponse_DELETE || got.GetResourceId() != "0" || string(got.GetResource().GetValue()) != "v" {
			t.Errorf("%v, %v", ids, got)
		}
	})
}

// Other implementations ping every 20 seconds. An idle stream outlasts that.
func TestPings(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, connect := startWithRawPeer(t)
		r := connect()
		r.subscribe()
		time.Sleep(5 * time.Minute)
		r.send(upsertFrame("n", "i", "v"))
		if got := r.nextFrame().GetRequest(); got.GetResponseNonce() != "n" {
			t.Errorf("%v", got)
		}
	})
}

// A peer that does not acknowledge objects loses its stream.
func TestPeerThatDoesNotAcknowledge(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a, connect := startWithRawPeer(t)
		a.catalog.Set("1", []byte("v"))
		r := connect()
		r.subscribe()
		if err := r.awaitClose(); grpcstatus.Code(err) != codes.DeadlineExceeded || !strings.Contains(err.Error(), "no acknowledgment of an object within 30 seconds") {
			t.Errorf("%v", err)
		}
	})
}

// A peer that sends without reading is cut off.
func TestPeerThatDoesNotRead(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a, connect := startWithRawPeer(t)
		r := connect()
		r.subscribe()
		sent := make(chan int)
		go func() {
			frame, err := proto.Marshal(upsertFrame(strings.Repeat("n", 1000), "i", "v"))
			count := 0
			for ; err == nil; count++ {
				err = r.stream.SendMsg(&frame)
			}
			sent <- count
		}()
		// Allow for gRPC's buffers and 64 KiB of unread acknowledgments.
		if sent, applied := <-sent, a.count(); sent > 2000 || applied > 500 {
			t.Errorf("%d objects were taken of %d", applied, sent)
		}
		if got := a.Status()[0]; !strings.Contains(got.LastError, "nothing was read for 30 seconds") {
			t.Errorf("%+v", got)
		}
	})
}

// The end of another implementation's catalog is inferred from a quiet period. Missing objects are deleted,
// but if more than half are missing, only after the next catalog also lacks them.
func TestSilenceCompletesTheCatalog(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a, connect := startWithRawPeer(t)
		catalog := func(ids ...string) {
			r := connect()
			r.subscribe()
			for _, id := range ids {
				time.Sleep(29 * time.Second)
				r.send(upsertFrame("n", id, "v"))
				r.nextFrame()
			}
			if a.peerStatus(t).State == Synced {
				t.Error("synced before 30 seconds of silence")
			}
			time.Sleep(31 * time.Second)
			if a.peerStatus(t).State != Synced {
				t.Errorf("%+v", a.peerStatus(t))
			}
		}
		for _, step := range []struct {
			ids     string
			want    string
			missing int
		}{
			{"1 2 3 4", "1=v 2=v 3=v 4=v ", 0},
			{"1 2 3", "1=v 2=v 3=v ", 0},
			{"", "1=v 2=v 3=v ", 3},
			{"1", "1=v ", 0},
			{"", "1=v ", 1},
			{"", "", 0},
		} {
			catalog(strings.Fields(step.ids)...)
			if got := a.peerStatus(t); a.formatObjects() != step.want || got.Missing != step.missing {
				t.Errorf("after %q: %s with %d missing, want %s with %d", step.ids, a.formatObjects(), got.Missing, step.want, step.missing)
			}
		}
	})
}

// A retry after a disk failure does not count as a second catalog, so objects that were missing only once
// stay.
func TestSilenceWithoutDisk(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a, connect := startWithRawPeer(t)
		catalog := func(ids ...string) {
			r := connect()
			r.subscribe()
			for _, id := range ids {
				r.send(upsertFrame("n", id, "v"))
				r.nextFrame()
			}
			time.Sleep(2*catalogQuietDelay + time.Second)
		}
		catalog("1", "2", "3", "4", "5")
		catalog("4", "5")
		a.setRefusal("1", errors.New("disk full"))
		catalog()
		a.setRefusal("1", nil)
		time.Sleep(catalogQuietDelay)
		if got := a.peerStatus(t); a.formatObjects() != "4=v 5=v " || got.State != Synced || got.Missing != 2 {
			t.Errorf("%s, %+v", a.formatObjects(), got)
		}
	})
}

// A Portolan mesh receives up to 64 unacknowledged objects, and then the end-of-catalog marker. Objects that
// it could not store are resent.
func TestWindow(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a, connect := startWithRawPeer(t)
		for i := range 100 {
			a.catalog.Set(fmt.Sprint(i), []byte("v"))
		}
		r := connect(header, "1")
		r.subscribe()
		if md, err := r.stream.Header(); err != nil || len(md.Get(header)) == 0 {
			t.Errorf("the other end does not announce itself: %v, %v", md, err)
		}
		var open []*hamletdiscovery.StreamResponse
		for range window {
			open = append(open, r.nextFrame().GetResponse())
		}
		refused := open[0].GetResourceId()
		r.send(ackFrame(open[0].GetNonce(), &status.Status{Code: int32(codes.Unavailable)}))
		for _, o := range open[1:] {
			r.send(ackFrame(o.GetNonce(), &status.Status{}))
		}
		for range 100 - window {
			r.send(ackFrame(r.nextFrame().GetResponse().GetNonce(), &status.Status{}))
		}
		marker := r.nextFrame().GetResponse()
		if marker.GetResourceUrl() != syncedURL || marker.GetResource() != nil {
			t.Errorf("%v", marker)
		}
		r.send(ackFrame(marker.GetNonce(), &status.Status{}))
		if again := r.nextFrame().GetResponse(); again.GetResourceId() != refused {
			t.Errorf("%v, want %s", again, refused)
		}
	})
}

// If a peer is removed or its certificate is no longer trusted before it sends its first frame, it receives
// nothing on that stream.
func TestConfigurationBeforeTheFirstFrame(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(p Peer) []Peer{
		"removed": func(Peer) []Peer { return nil },
		"other roots": func(p Peer) []Peer {
			p.Roots = []*x509.Certificate{newAuthority(t, "b.example").cert}
			return []Peer{p}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n, a, b := startPair(t)
				a.catalog.Set("1", []byte("v"))
				a.catalog.Complete()
				p := b.asPeer(a.catalog, "")
				a.SetPeers([]Peer{p})
				synctest.Wait()
				r := dialRaw(t, n, a, b)
				synctest.Wait()
				a.SetPeers(change(p))
				synctest.Wait()
				r.subscribe()
				if f, err := r.receive(); err == nil {
					t.Errorf("it gets %v", f)
				}
			})
		})
	}
}

// A peer whose CA was replaced gets a new session, even if it opens its streams on its old connection.
func TestNewRootsOnAnOldConnection(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n, a, b := startPair(t)
		a.catalog.Complete()
		a.SetPeers([]Peer{b.asPeer(a.catalog, "")})
		synctest.Wait()
		r := dialRaw(t, n, a, b)
		r.subscribe()
		if _, err := r.receive(); err != nil {
			t.Fatal(err)
		}
		b.ca = newAuthority(t, b.trustDomain)
		b.cfg.Certificate = fixedCertificate(b.ca.issueSVID(t, identityOf(b.trustDomain)))
		a.SetPeers([]Peer{b.asPeer(a.catalog, "")})
		if err := r.awaitClose(); err == nil {
			t.Fatal("the stream goes on")
		}
		subscription, err := proto.Marshal(&hamletdiscovery.BidirectionalStream{Request: &hamletdiscovery.StreamRequest{ResourceUrl: hamlettypes.URL}})
		if err != nil {
			t.Fatal(err)
		}
		for range 3 {
			time.Sleep(10 * time.Second)
			if r, err = openRaw(t, r.conn); err != nil {
				continue
			}
			_ = r.stream.SendMsg(&subscription) // receive returns why it fails
			if _, err = r.receive(); err == nil {
				return
			}
		}
		t.Error(err)
	})
}

// slow is a Portolan mesh whose first frame is late.
type slow struct {
	first  sync.Once
	marked chan struct{}
	end    <-chan struct{}
}

func (s *slow) Recv() (*hamletdiscovery.BidirectionalStream, error) {
	late := false
	s.first.Do(func() {
		time.Sleep(2 * helloTimeout)
		late = true
	})
	if !late {
		<-s.end
		return nil, io.EOF
	}
	return &hamletdiscovery.BidirectionalStream{}, nil
}

func (s *slow) Send(f *hamletdiscovery.BidirectionalStream) error {
	if f.GetResponse().GetResourceUrl() == syncedURL {
		close(s.marked)
	}
	return nil
}

// A Portolan mesh whose first frame is late still gets the end-of-catalog marker. Without it, that mesh would
// keep the services that were withdrawn while it was disconnected.
func TestLateFirstFrame(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		catalog := NewCatalog()
		catalog.Complete()
		l := newLink(Peer{Name: "peer", Catalog: catalog}, newStore(), slog.New(slog.DiscardHandler))
		ctx, cancel := context.WithTimeout(t.Context(), peerTimeout)
		defer cancel()
		s := &slow{marked: make(chan struct{}), end: ctx.Done()}
		var running sync.WaitGroup
		defer running.Wait()
		running.Go(func() { _ = newExchange(l, s, "", func() bool { return true }).run(ctx) })
		select {
		case <-s.marked:
		case <-ctx.Done():
			t.Error("there is no marker")
		}
		cancel()
	})
}
