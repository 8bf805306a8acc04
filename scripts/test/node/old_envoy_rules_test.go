package node

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// oldEnvoyScene is an accessScene whose first Envoy is replaced while it has connections.
type oldEnvoyScene struct {
	accessScene

	old *node.Process
}

// The mesh's rules apply to the connections of an old Envoy, which ignores changed listeners. Each case opens its
// connections first, and returns the steps that follow the replacement of Envoy and a restart of the registrar.
func TestRulesInOldEnvoy(t *testing.T) {
	s := oldEnvoyScene{accessScene: startAccessScene(t)}
	n := s.node
	s.old = n.Envoy
	changePorts, checkPorts := s.openChangedPorts(t)
	changeRule, checkRule := s.openRevoked(t)
	deletePod, checkDeleted := s.openDeleted(t)
	checkLimit := s.openLimited(t)
	checkCounted := s.openCounted(t)

	_, err := n.SurgeEnvoy(t.Context())
	must(t, err)
	defer startDrain(t, n, s.old)()
	awaitOldEnvoy(t, n)
	must(t, n.Registrar.Kill())
	must(t, n.StartRegistrar(t.Context()))
	must(t, n.WaitReady(t.Context()))
	awaitOldEnvoy(t, n)

	changePorts()
	changeRule()
	deletePod()
	t.Run("connection limit", checkLimit)
	t.Run("rule", checkRule)
	t.Run("deleted pod", checkDeleted)
	t.Run("ports", checkPorts)
	t.Run("metrics, top and tap", checkCounted) // the last one, because it ends the old Envoy
}

// awaitOldEnvoy waits until the registrar knows of a draining Envoy.
func awaitOldEnvoy(t *testing.T, n *node.Node) {
	t.Helper()
	type status struct{ Envoy []struct{ Draining bool } }
	wait.Until(t, "an Envoy drains", func() bool {
		envoys := nodetest.QueryRegistrar[status](t, n, "status").Envoy
		return slices.ContainsFunc(envoys, func(e struct{ Draining bool }) bool { return e.Draining })
	})
}

// findAttempt returns the call by mesh name to a port, or else the one through the Service.
func (g guarded) findAttempt(from *node.Pod, number uint16, byName bool) attempt {
	attempts := g.listMeshAttempts(from)
	return attempts[slices.IndexFunc(attempts, func(a attempt) bool { return a.port == number && (a.name != "") == byName })]
}

// hold opens a long-lived call as soon as the port serves it, and keeps it busy.
func (a attempt) hold(t *testing.T) *heldStream {
	t.Helper()
	awaitOutcomes(t, []attempt{a}, allowAll)
	return holdStream(t, a.String(), a.open(t).exchange)
}

// A port that leaves the annotation or changes its protocol loses its calls by mesh name, and no others.
func (s oldEnvoyScene) openChangedPorts(t *testing.T) (change func(), check func(*testing.T)) {
	t.Helper()
	g, _ := s.addGuarded(t, shop, "ports", nil)
	removed, retyped := g.findAttempt(s.a, 9090, true).hold(t), g.findAttempt(s.a, 5432, true).hold(t)
	kept := []*heldStream{g.findAttempt(s.a, 8080, true).hold(t), g.findAttempt(s.a, 9090, false).hold(t), g.findAttempt(s.a, 5432, false).hold(t)}
	change = func() { s.AnnotatePod(t, g.Pod, map[string]string{annotation.KeyPorts: "8080,5432"}) }
	return change, func(t *testing.T) {
		t.Helper()
		awaitClosed(t, removed, retyped)
		wantAlive(t, kept...)
	}
}

// A first rule cuts off the caller that it omits, and its request entry cuts off raw TCP, which would bypass it.
func (s oldEnvoyScene) openRevoked(t *testing.T) (change func(), check func(*testing.T)) {
	t.Helper()
	spec := guardedPod("revoking", nil)
	spec.Namespace = shop
	p := s.AddEditedPod(t, s.node, spec, func(p *corev1.Pod) {
		p.Spec.ServiceAccountName = spec.Name
		p.Spec.Containers[0].Ports = append(p.Spec.Containers[0].Ports, corev1.ContainerPort{ContainerPort: undeclaredPort})
	})
	s.SetReady(t, p)
	g := s.expose(t, p, s.a)
	raw := attempt{from: s.a, protocol: port.TCP, port: undeclaredPort}.listAddresses(g.Pod)[0]
	revoked := []*heldStream{g.findAttempt(s.b, 5432, true).hold(t), g.findAttempt(s.b, 9090, false).hold(t), raw.hold(t)}
	kept := []*heldStream{g.findAttempt(s.a, 5432, true).hold(t), g.findAttempt(s.a, 9090, false).hold(t)}
	rule := fmt.Sprintf("*=%[1]s; %[2]d=%[1]s; %[2]d /admin=none", onlyA, undeclaredPort)
	change = func() { s.AnnotatePod(t, g.Pod, map[string]string{annotation.KeyAllow: rule}) }
	return change, func(t *testing.T) {
		t.Helper()
		awaitClosed(t, revoked...)
		wantAlive(t, kept...)
	}
}

// A deleted pod's connections close, and the old Envoy keeps neither a listener nor a socket of the pod.
func (s oldEnvoyScene) openDeleted(t *testing.T) (change func(), check func(*testing.T)) {
	t.Helper()
	g, _ := s.addGuarded(t, shop, "deleted", nil)
	other, _ := s.addGuarded(t, shop, "called", nil)
	streams := []*heldStream{g.findAttempt(s.a, 5432, true).hold(t), g.findAttempt(s.a, 9090, false).hold(t)}
	streams = append(streams, other.findAttempt(g.Pod, 5432, true).hold(t))
	netns, err := os.Stat(g.Netns)
	must(t, err)
	if countSocketsIn(t, s.old, netns) == 0 {
		t.Fatal("Envoy has no socket in a running pod")
	}
	change = func() { s.DeletePod(t, g.Pod) }
	return change, func(t *testing.T) {
		t.Helper()
		awaitClosed(t, streams...)
		wait.Until(t, "the old Envoy has no socket in the deleted pod", func() bool { return countSocketsIn(t, s.old, netns) == 0 })
	}
}

// A pod's connections in the old Envoy count toward its limit until they close.
func (s oldEnvoyScene) openLimited(t *testing.T) (check func(*testing.T)) {
	t.Helper()
	g, _ := s.addGuarded(t, shop, "database", nil)
	spec := servingPod("limited")
	spec.Annotations = map[string]string{annotation.KeyMaxConnections: "2"}
	call := g.findAttempt(s.addNamed(t, shop, spec), 5432, true)
	first, second := call.connect(t), call.connect(t)
	return func(t *testing.T) {
		t.Helper()
		awaitOutcome := func(want outcome) {
			t.Helper()
			wait.Until(t, call.String()+" is "+string(want), func() bool { return call.try(t.Context()) == want })
		}
		awaitOutcome(closed)
		if got := g.findAttempt(call.from, 5432, false).try(t.Context()); got != admitted {
			t.Errorf("a connection of another kind: %s", got)
		}
		must(t, first.Close())
		call.connect(t)
		awaitOutcome(closed)
		must(t, second.Close())
		awaitOutcome(admitted)
	}
}

// connect returns the first raw TCP connection that gets the server's banner.
func (a attempt) connect(t *testing.T) (conn net.Conn) {
	t.Helper()
	wait.Until(t, a.String()+" is admitted", func() bool {
		var err error
		if conn, err = a.dial(t.Context()); err != nil {
			return false
		}
		if _, err = conn.Read(make([]byte, 1024)); err != nil {
			_ = conn.Close()
		}
		return err == nil
	})
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// The calls of the old Envoy count once, even if it hangs or has exited.
func (s oldEnvoyScene) openCounted(t *testing.T) (check func(*testing.T)) {
	t.Helper()
	g, _ := s.addGuarded(t, shop, "counted", nil)
	call := g.findAttempt(s.a, 5432, true)
	must(t, call.connect(t).Close()) // it ends before the replacement, and must not count again
	first := call.connect(t)
	call.connect(t)
	return func(t *testing.T) {
		t.Helper()
		wantCounts := func(ended, open float64) {
			t.Helper()
			labels := []string{`reporter="source"`, `destination_service="counted"`}
			wait.For(t, func() string {
				got := [2]float64{nodetest.SumMetric(t, "portolan_connections_total", labels...), nodetest.SumMetric(t, "portolan_open_connections", labels...)}
				if got != [2]float64{ended, open} {
					return fmt.Sprintf("%v connections have ended and %v are open, want %v and %v", got[0], got[1], ended, open)
				}
				return ""
			})
		}
		tap := startTap(t, s.node, "counted")
		must(t, first.Close())
		tap.awaitLine(t, `in shop/a -> counted:5432 TCP`)
		wantCounts(1, 1)
		call.connect(t)
		wantCounts(1, 2)
		awaitTop(t, s.node, shop, `counted .*5432 .* 2 +\S+\n`)

		must(t, s.old.Signal(syscall.SIGSTOP))
		startTap(t, s.node, "a")
		wantCounts(1, 2)
		if page := scrapeMetrics(t, "http://"+metricsAddress+"/metrics"); !strings.Contains(page, `portolan_metrics_missing{process="envoy"} 0`) {
			t.Error("Envoy's metrics are missing while the old Envoy hangs")
		}
		must(t, s.old.Kill())
		wantCounts(1, 1)
	}
}

// A CA rotation completes while an old Envoy runs, and closes none of its connections. That Envoy gets the new root and
// certificates, which it needs for the next request on a client's connection.
func TestCARotationWithOldEnvoy(t *testing.T) {
	const host = "payments.aether.internal"
	n := startNode(t, node.Options{})
	addPod(t, n, multiPort("payments-1"))
	client := addClient(t, n, "client")
	for _, number := range []uint16{8080, 9090, 5432} {
		waitHealthy(t, n, number, 1)
	}
	resolved, err := client.Lookup(t.Context(), host)
	if err != nil || len(resolved.Addresses) == 0 {
		t.Fatalf("look up %s: %+v, %v", host, resolved, err)
	}
	held := attempt{from: client, address: net.JoinHostPort(resolved.Addresses[0], "5432"), protocol: port.TCP}.hold(t)
	persistent := dialFrom(t, client, net.JoinHostPort(resolved.Addresses[0], "8080"))
	if got := tryHTTP(t.Context(), persistent, host+":8080"); got != admitted {
		t.Fatalf("before the rotation: %s", got)
	}
	old := n.Envoy
	_, err = n.SurgeEnvoy(t.Context())
	must(t, err)
	defer startDrain(t, n, old)()
	awaitOldEnvoy(t, n)

	if out, err := exec.CommandContext(t.Context(), n.Binary("registrar"), "ca", "rotate", "--admin-socket=/run/portolan/admin.sock").CombinedOutput(); err != nil {
		t.Fatalf("%s%v", out, err)
	}
	wantAlive(t, held)
	// The old Envoy has no connection to this port yet, so it needs a handshake with the new Envoy.
	if got := tryHTTP(t.Context(), persistent, host+":9090"); got != admitted {
		t.Errorf("after the rotation: %s", got)
	}
}
