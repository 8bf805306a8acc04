package node

import (
	"bufio"
	"net"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// A pod's first rule closes the connections and streams of the callers that it denies, busy or idle, and no others.
// That includes connections that are older than the registrar, and those in an Envoy that is being replaced. A caller
// that is admitted again can use its open HTTP connection.
func TestAccessRevocation(t *testing.T) {
	s := startAccessScene(t)
	n := s.node
	g, attempts := s.addGuarded(t, shop, "payments", nil)
	awaitOutcomes(t, attempts, allowAll)
	var kept, revoked openCalls
	connect := func() {
		kept.open(t, g.listMeshAttempts(s.a))
		kept.open(t, listProbes(g.Pod))
		revoked.open(t, g.listMeshAttempts(s.b))
		revoked.open(t, listPlaintextAttempts(g.Pod, s.outsider))
	}

	connect()
	old := n.Envoy
	_, err := n.SurgeEnvoy(t.Context())
	must(t, err)
	defer startDrain(t, n, old)()
	must(t, n.Registrar.Kill())
	must(t, n.StartRegistrar(t.Context()))
	must(t, n.WaitReady(t.Context()))
	awaitOutcomes(t, attempts, allowAll)
	connect()
	byName := attempts[slices.IndexFunc(attempts, func(a attempt) bool { return a.from == s.b && a.port == 8080 && a.name != "" })]
	persistent := dialFrom(t, s.b, byName.address)
	awaitOnConnection(t, persistent, byName, admitted)
	wantAlive(t, slices.Concat(kept.busy, revoked.busy)...)

	begin := time.Now()
	s.AnnotatePod(t, g.Pod, map[string]string{annotation.KeyAllow: "*=" + onlyA})
	awaitOnConnection(t, persistent, byName, forbidden)
	awaitOutcomes(t, attempts, func(a attempt) bool { return a.from == s.a })
	awaitClosed(t, slices.Concat(revoked.busy, revoked.watchIdle())...)
	t.Logf("the last revoked connection closed after %v", time.Since(begin).Round(time.Millisecond))
	wantAlive(t, kept.busy...)
	for _, idle := range kept.idle {
		if err := idle.exchange(); err != nil {
			t.Errorf("the idle call from %s: %v", idle.name, err)
		}
	}

	s.AnnotatePod(t, g.Pod, map[string]string{annotation.KeyAllow: "*=" + onlyA + " " + onlyB})
	awaitOnConnection(t, persistent, byName, admitted)

	s.checkRevocationWithoutDestroy(t, g, attempts)
}

// checkRevocationWithoutDestroy checks that a kernel without INET_DIAG_DESTROY also cuts off the revoked callers and no
// others, and that `check` names what is reduced.
func (s accessScene) checkRevocationWithoutDestroy(t *testing.T, g guarded, attempts []attempt) {
	t.Helper()
	n := s.node
	must(t, n.Registrar.Kill())
	netnstest.WithoutSocketDestroy(t, func() error { return n.StartRegistrar(t.Context()) })
	must(t, n.WaitReady(t.Context()))
	s.AnnotatePod(t, g.Pod, map[string]string{annotation.KeyAllow: "*=anyone"})
	awaitOutcomes(t, attempts, allowAll)
	var kept, revoked openCalls
	kept.open(t, g.listMeshAttempts(s.a))
	revoked.open(t, g.listMeshAttempts(s.b))
	revoked.open(t, listPlaintextAttempts(g.Pod, s.outsider))

	s.AnnotatePod(t, g.Pod, map[string]string{annotation.KeyAllow: "*=" + onlyA})
	awaitClosed(t, revoked.busy...)
	for _, idle := range revoked.idle {
		wait.Until(t, "the idle call from "+idle.name+" fails", func() bool { return idle.exchange() != nil })
	}
	wantAlive(t, kept.busy...)
	// Only the warning matters here, not the exit status.
	out, _ := exec.CommandContext(t.Context(), n.Binary("registrar"), "check", "--admin-socket=/run/portolan/admin.sock").CombinedOutput()
	if !strings.Contains(strings.Join(strings.Fields(string(out)), " "), "an access rule revokes is cut off") {
		t.Errorf("check prints\n%s", out)
	}
}

// openCall is a raw TCP connection, a WebSocket or a gRPC stream.
type openCall struct {
	name string
	// exchange sends a message and waits for the response, and receive only waits.
	exchange, receive func() error
}

// open starts a long-lived call, and waits until the application has responded.
func (a attempt) open(t *testing.T) openCall {
	t.Helper()
	conn, err := a.dial(t.Context())
	must(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	reader := bufio.NewReader(conn)
	call := openCall{a.String(), echoExchange(conn, reader), func() error {
		_, err := reader.ReadString('\n')
		return err
	}}
	switch a.protocol {
	case port.H2:
		stream := openGRPCStream(t, conn, a.target())
		call.exchange, call.receive = grpcExchange(stream), func() error {
			_, err := stream.Recv()
			return err
		}
	case port.TCP:
		must(t, call.receive()) // the banner
	default:
		upgradeToWebSocket(t, conn, a.target())
	}
	must(t, call.exchange())
	return call
}

type openCalls struct {
	busy []*heldStream
	idle []openCall
}

// open adds an idle call for each attempt. To save CPU time, it adds a busy one only for the calls by mesh name and
// for the last attempt.
func (c *openCalls) open(t *testing.T, attempts []attempt) {
	t.Helper()
	for i, a := range attempts {
		c.idle = append(c.idle, a.open(t))
		if a.name != "" || i == len(attempts)-1 {
			c.busy = append(c.busy, holdStream(t, a.String(), a.open(t).exchange))
		}
	}
}

// watchIdle waits in the background for the idle calls to close, without sending anything.
func (c *openCalls) watchIdle() (streams []*heldStream) {
	for _, call := range c.idle {
		s := &heldStream{name: "the idle call from " + call.name, closed: make(chan error, 1)}
		go func() { s.closed <- call.receive() }()
		streams = append(streams, s)
	}
	return streams
}

// startDrain starts to drain a replaced Envoy. The returned function stops that Envoy.
func startDrain(t *testing.T, n *node.Node, old *node.Process) (stop func()) {
	t.Helper()
	interrupt := beginDrain(t, n, old)
	return func() {
		interrupt()
		must(t, old.Kill())
	}
}

// awaitOnConnection repeats a request on one connection until it has this outcome. The connection must stay open.
func awaitOnConnection(t *testing.T, conn net.Conn, a attempt, want outcome) {
	t.Helper()
	wait.Until(t, a.String()+" is "+string(want), func() bool {
		must(t, conn.SetDeadline(time.Now().Add(readyTimeout)))
		got := tryHTTP(t.Context(), conn, a.target())
		if got != admitted && got != forbidden {
			t.Fatalf("%s: %s", a, got)
		}
		return got == want
	})
}
