package federation

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
	"github.com/portolan-mesh/portolan/registrar/internal/federation/session"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/projection"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// conversation controls a rawPeer process.
type conversation struct {
	t       *testing.T
	steps   *json.Encoder
	input   io.Closer
	reports *json.Decoder
}

// startRawPeer starts the process of a rawPeer with this identity.
func startRawPeer(t *testing.T, as member, p rawPeer) conversation {
	t.Helper()
	p.Certificate, p.Key = string(as.svid.ChainPEM), string(as.svid.KeyPEM)
	text, err := json.Marshal(p)
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(wait.Context(t), "/proc/self/exe")
	cmd.Env, cmd.Stderr = append(os.Environ(), rawPeerEnv+"="+string(text)), os.Stderr
	input, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	output, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() }) // canceling the test's context has killed it
	return conversation{t: t, steps: json.NewEncoder(input), input: input, reports: json.NewDecoder(output)}
}

func (c conversation) runStep(s step) {
	c.t.Helper()
	if err := c.steps.Encode(s); err != nil {
		c.t.Fatal(err)
	}
}

// sendFrame sends a frame in JSON.
func (c conversation) sendFrame(frame string) {
	c.t.Helper()
	c.runStep(step{Frame: json.RawMessage(frame)})
}

// heard is what the rawPeer reports, for comparison.
type heard struct {
	// nonce is the frame's nonce.
	nonce string
	// text is "UPSERT payments.shop", "answer OK" or "end OK". Any other code is followed by the message.
	text string
}

// nextReport returns the next report, skipping the mesh's subscription.
func (c conversation) nextReport() heard {
	c.t.Helper()
	for {
		var r report
		if err := c.reports.Decode(&r); err != nil {
			c.t.Fatal(err)
		}
		var frame struct {
			Request *struct {
				ResponseNonce string
				Status        *ending
			}
			Response *struct{ Nonce, ResourceID, Operation string }
		}
		if r.Frame != nil {
			if err := json.Unmarshal(r.Frame, &frame); err != nil {
				c.t.Fatal(err)
			}
		}
		switch {
		case r.End != nil:
			return heard{text: "end " + r.End.String()}
		case r.Address != "":
			return heard{text: r.Address}
		case r.Stream > 0:
			return heard{text: fmt.Sprintf("stream %d", r.Stream)}
		case frame.Response != nil:
			return heard{frame.Response.Nonce, frame.Response.Operation + " " + frame.Response.ResourceID}
		case frame.Request.Status != nil:
			return heard{frame.Request.ResponseNonce, "answer " + frame.Request.Status.String()}
		}
	}
}

func (e ending) String() string { return strings.TrimSpace(e.Code.String() + " " + e.Message) }

const (
	resourceURL = "type.googleapis.com/federation.types.v1alpha2.FederatedService"
	subscribe   = `{"request": {"resourceUrl": "` + resourceURL + `", "context": "c"}}`
)

// upsertFrame returns a frame with a service of the peer. Its nonce is the service's name.
func upsertFrame(peer, name, description string) string {
	return fmt.Sprintf(`{"response": {"nonce": %[2]q, "resourceUrl": %[4]q, "resourceId": %[2]q, "operation": "UPSERT", "context": "c", "resource": {
		"@type": %[4]q, "name": %[2]q, "fqdn": "%[2]s.%[1]s", "description": %[3]q, "sans": ["spiffe://%[1]s/x"],
		"endpoints": [{"address": "203.0.113.20", "port": 15443}], "instances": [{"id": "web", "protocol": "MTLS", "metadata": {"SNI": "web"}}]
	}}}`, peer, name, description, resourceURL)
}

// maxGrowth is how much more memory a mesh may need because of a peer that breaks the rules, in MiB.
// It is more than 4,096 services take.
const maxGrowth = 32

// subject is a mesh with misbehaving peers and one well-behaved peer.
type subject struct {
	*mesh
	good *mesh
	// port is the port that the good peer calls.
	port uint16
	// before is the memory in use at the start.
	before uint64
}

// newSubject starts a mesh with these peers and the good one. It serves payments, ledger and audit.
func newSubject(t *testing.T, peers ...federationv1alpha1.Peer) *subject {
	t.Helper()
	s := &subject{mesh: newMesh(t, "mesh-a.example"), good: newMesh(t, "good.example"), port: 8000}
	good := s.good.asPeer(func(p *federationv1alpha1.Peer) { p.Exports = []federationv1alpha1.Export{{Service: "payments.shop"}} })
	s.setConfig(federationv1alpha1.Config{Ingress: []string{"203.0.113.10:15443"}, Peers: append(peers, good)})
	s.good.setConfig(federationv1alpha1.Config{Peers: []federationv1alpha1.Peer{s.asPeer(func(p *federationv1alpha1.Peer) {
		p.Session.Address, p.Addresses = s.address, []string{"203.0.113.10"}
	})}})
	s.ExportsChanged([]projection.Served{s.servedService("payments", s.port), s.servedService("ledger", 8080), s.servedService("audit", 8080)})
	s.before = memoryInUse()
	s.checkHealthy(t)
	return s
}

// allowImports configures a peer so that the mesh accepts its services.
func allowImports(p *federationv1alpha1.Peer) { p.Addresses = []string{"203.0.113.20"} }

// checkHealthy fails the test if the good peer does not get a change, or if the mesh needs too much memory.
func (s *subject) checkHealthy(t *testing.T) {
	t.Helper()
	s.port++
	s.ExportsChanged([]projection.Served{s.servedService("payments", s.port)})
	s.good.awaitImports(t, fmt.Sprintf("p%[1]d.payments.shop.mesh-a.example:%[1]d@[203.0.113.10:15443] payments.shop.mesh-a.example:%[1]d@[203.0.113.10:15443]", s.port))
	if grown := (int(memoryInUse()) - int(s.before)) >> 20; grown > maxGrowth {
		t.Errorf("the mesh needs %d MiB more than before, want at most %d", grown, maxGrowth)
	}
}

// memoryInUse returns the bytes that are in use.
func memoryInUse() uint64 {
	runtime.GC()
	var s runtime.MemStats
	runtime.ReadMemStats(&s)
	return s.HeapAlloc
}

// statusOf returns the mesh's status for a peer.
func (m *mesh) statusOf(peer member) PeerStatus {
	m.t.Helper()
	for _, p := range m.Status().Peers {
		if strings.HasPrefix(peer.domain, p.Name+".") {
			return p
		}
	}
	m.t.Fatalf("%s is no peer", peer.domain)
	return PeerStatus{}
}

// Other implementations can break any rule of the protocol, and each test below breaks one. In each case the
// peer gets a response that names the rule, the mesh uses little memory, and the good peer still receives its
// services.

// A peer that dials and closes the stream before its first frame is told why it has no session.
func TestDialerThatClosesImmediately(t *testing.T) {
	peer := newMember(t, "peer.example")
	s := newSubject(t, peer.asPeer(allowImports))
	c := startRawPeer(t, peer, rawPeer{Address: s.address})
	if err := c.input.Close(); err != nil {
		t.Fatal(err)
	}
	const want = "the stream ended before its first frame"
	if got := c.nextReport().text; got != "end InvalidArgument "+want {
		t.Errorf("%s", got)
	}
	if got := s.statusOf(peer).Session; got.State != session.Denied || got.LastError != want {
		t.Errorf("%+v", got)
	}
	s.checkHealthy(t)
}

// A dialed peer that closes each stream immediately has usually rejected the context. The mesh keeps retrying,
// and the status shows the reason throughout.
func TestListenerThatClosesImmediately(t *testing.T) {
	peer := newMember(t, "peer.example")
	c := startRawPeer(t, peer, rawPeer{})
	address := c.nextReport().text
	s := newSubject(t, peer.asPeer(func(p *federationv1alpha1.Peer) { p.Session.Address = address }))
	for _, want := range []string{"stream 1", "stream 2"} {
		if got := c.nextReport().text; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	if got := s.statusOf(peer).Session; got.State == session.Synced || !strings.Contains(got.LastError, "the peer closed the connection before its first frame") {
		t.Errorf("%+v", got)
	}
	s.checkHealthy(t)
}

// A frame that is not valid in the protocol closes the stream, and the peer can open a new stream.
func TestUnreadableFrames(t *testing.T) {
	peer := newMember(t, "peer.example")
	s := newSubject(t, peer.asPeer(allowImports))
	// nonce "n", resource_url "u", resource 3, operation 4, context 5
	draft := []byte("\x12\x13\x0a\x01n\x12\x01u\x1a\x06\x0a\x01u\x12\x01v\x20\x01\x2a\x01c")
	for _, tt := range []struct {
		name string
		step step
		want string
	}{
		{"numbers of a draft", step{Bytes: draft}, "end InvalidArgument an object without ID or contents: this is a draft of v1alpha2 from before 2021-04-06"},
		{"5 MiB", step{Frame: json.RawMessage(upsertFrame(peer.domain, "s", strings.Repeat("x", 5<<20)))}, "end ResourceExhausted grpc: received message larger than max"},
		{"no protobuf", step{Bytes: []byte("GET / HTTP/1.1")}, "end Internal grpc: failed to unmarshal the received message"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := startRawPeer(t, peer, rawPeer{Address: s.address})
			c.sendFrame(subscribe)
			c.runStep(tt.step)
			if got := c.nextReport().text; !strings.HasPrefix(got, tt.want) {
				t.Errorf("got  %s\nwant %s", got, tt.want)
			}
			s.checkHealthy(t)
		})
	}
}

// Acknowledgments with unknown nonces are ignored. An acknowledgment without a status accepts the object.
func TestInvalidAcks(t *testing.T) {
	peer := newMember(t, "peer.example")
	s := newSubject(t, peer.asPeer(func(p *federationv1alpha1.Peer) {
		allowImports(p)
		p.Exports = []federationv1alpha1.Export{{Service: "ledger.shop"}, {Service: "audit.shop"}}
	}))
	c := startRawPeer(t, peer, rawPeer{Address: s.address})
	c.sendFrame(subscribe)
	first := c.nextReport()
	c.sendFrame(`{"request": {"responseNonce": "bad", "status": {}, "context": "c"}}`)
	c.sendFrame(`{"request": {"status": {}, "context": "c"}}`)
	c.sendFrame(upsertFrame(peer.domain, "s", ""))
	if got := c.nextReport(); got != (heard{"s", "answer OK"}) { // so the earlier frames were read too
		t.Errorf("%+v", got)
	}
	if got := s.statusOf(peer).Session.Answers; len(got) != 0 {
		t.Errorf("an answer to nothing counted: %v", got)
	}
	c.sendFrame(fmt.Sprintf(`{"request": {"responseNonce": %q, "context": "c"}}`, first.nonce))
	second := c.nextReport()
	if both := []string{first.text, second.text}; first == second || !strings.HasPrefix(both[0], "UPSERT ") || !strings.HasPrefix(both[1], "UPSERT ") {
		t.Errorf("%q", both)
	}
	if got := s.statusOf(peer).Session.Answers; len(got) != 1 || got[strings.TrimPrefix(first.text, "UPSERT ")].Code != codes.OK {
		t.Errorf("%v", got)
	}
	s.checkHealthy(t)
}

// A peer can offer 4,096 services. Another service is refused, and the existing services can still be updated.
func TestTooManyServices(t *testing.T) {
	peer := newMember(t, "peer.example")
	s := newSubject(t, peer.asPeer(allowImports))
	c := startRawPeer(t, peer, rawPeer{Address: s.address})
	c.sendFrame(subscribe)
	c.runStep(step{Frame: json.RawMessage(upsertFrame(peer.domain, "s#", "")), Times: maxServices + 1})
	for i := range maxServices + 1 {
		want := heard{fmt.Sprintf("s%d", i), "answer OK"}
		if i == maxServices {
			want.text = "answer ResourceExhausted a peer may offer at most 4096 services"
		}
		if got := c.nextReport(); got != want {
			t.Fatalf("got  %+v\nwant %+v", got, want)
		}
	}
	c.sendFrame(upsertFrame(peer.domain, "s0", "changed"))
	if got := c.nextReport(); got != (heard{"s0", "answer OK"}) {
		t.Errorf("%+v", got)
	}
	s.checkHealthy(t)
}

// A peer that sends large services and reads no acknowledgments cannot exhaust memory.
func TestFlood(t *testing.T) {
	peer := newMember(t, "peer.example")
	s := newSubject(t, peer.asPeer(allowImports))
	c := startRawPeer(t, peer, rawPeer{Address: s.address, WriteOnly: true})
	c.sendFrame(subscribe)
	c.runStep(step{Frame: json.RawMessage(upsertFrame(peer.domain, strings.Repeat("n", 1000), strings.Repeat("x", 1<<20))), Times: 1 << 20})
	// Once the first service is refused and nothing more arrives, the mesh has accepted all that it ever will.
	var last time.Time
	for same := 0; same < 5; same++ {
		s.checkHealthy(t)
		if now := s.statusOf(peer); len(now.Imports) == 0 || !now.Session.LastReceived.Equal(last) {
			last, same = now.Session.LastReceived, 0
		}
	}
}
