package publisher

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/handover"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/wiretest"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/batch"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/rulebudget"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/registry"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const (
	callerA    = "spiffe://" + domain + "/ns/shop/sa/a"
	callerB    = "spiffe://" + domain + "/ns/shop/sa/b"
	peerCaller = "spiffe://mesh-b.example/ns/shop/sa/checkout"
)

// ruleNode is a node with one pod, which serves HTTP on port 8080 and echoes on port 5432. It exports both to mesh-b.
type ruleNode struct {
	*fixture
	t          *testing.T
	dir        string
	lab        *wiretest.Lab
	ca, peer   *wiretest.CA
	chain, key []byte
	pod        model.Pod
	caller     *wiretest.Pod
	// exportedPorts limits the export to mesh-b, unless it is empty.
	exportedPorts []uint16
	budget        *rulebudget.Budget
	// maxHeap is the heap limit of the next Envoy.
	maxHeap uint64
	stop    func()
}

func newRuleNode(t *testing.T, rule string) *ruleNode {
	t.Helper()
	n := &ruleNode{
		t: t, dir: t.TempDir(), lab: wiretest.NewLab(t), ca: wiretest.NewCA(t), peer: wiretest.NewCA(t),
		pod: clientPod("c1"), stop: func() {},
	}
	server := n.lab.AddPod()
	n.caller = n.lab.AddPod()
	server.ServeHTTP(t, "0.0.0.0:8080", wiretest.Echo("8080"))
	server.ServeTCP(t, "0.0.0.0:5432", func(c *net.TCPConn) { _, _ = io.Copy(c, c) })
	n.pod.Netns, n.pod.Addresses, n.pod.Service, n.pod.Default = server.Path, []netip.Addr{server.Addr}, payments, 8080
	n.pod.Ports = []port.Port{{Number: 5432, Protocol: port.TCP}, {Number: 8080, Protocol: port.HTTP}}
	n.chain, n.key = n.ca.Issue(n.pod.Identity.SPIFFE())
	n.restartRegistrar(parseRule(t, rule))
	return n
}

// restartRegistrar replaces the publisher with one that restores the pod with this rule.
func (n *ruleNode) restartRegistrar(a model.PodAccess) {
	n.t.Helper()
	n.stop()
	n.fixture, n.stop = startUnsynced(n.t, n.dir+"/xds.sock", func(c *Config) { c.RuleBudget = n.budget })
	n.SetBundle(domain, n.ca.PEM)
	n.SetSVID(n.pod.Identity, n.chain, n.key)
	n.SetPeers([]model.Peer{{Name: "mesh-b", TrustDomain: "mesh-b.example", Roots: n.peer.PEM}})
	n.setExports()
	n.upsertPod(n.pod.Key.String(), n.pod.Addresses[0].String(), 8080, "8080 5432=tcp")
	n.OnRegistry(registry.Event{Kind: registry.Complete})
	must(n.t, n.AwaitProjected(n.t.Context(), nil))
	n.pod.Access = a
	n.AddPod(n.pod)
	n.cache.Release()
}

func (n *ruleNode) setExports() {
	n.SetExports([]model.Export{{Peer: "mesh-b", TrustDomain: "mesh-b.example", Service: payments, Ports: n.exportedPorts}})
}

// startEnvoy starts an Envoy with one worker, so that one call shows which rule it applies.
func (n *ruleNode) startEnvoy(name, drainSeconds string) *wiretest.Envoy {
	n.t.Helper()
	admin := n.dir + "/" + name + ".sock" // the fixture's cache takes the node ID for this path
	bootstrap, err := resource.Bootstrap(resource.BootstrapParams{NodeID: admin, Cluster: domain, XDSSocket: n.dir + "/xds.sock", AdminSocket: admin, MaxHeap: n.maxHeap})
	must(n.t, err)
	e := n.lab.StartEnvoy(wiretest.EnvoyConfig{Bootstrap: bootstrap, AdminSocket: admin, Args: []string{"--concurrency", "1", "--drain-time-s", drainSeconds}})
	e.AwaitWorkers()
	if !n.pod.Access.Unknown {
		ctx, cancel := context.WithTimeout(n.t.Context(), waitTimeout)
		defer cancel()
		must(n.t, n.AwaitListeners(ctx, n.pod.Key))
		must(n.t, n.AwaitSecrets(ctx, n.pod.Key))
	}
	return e
}

// awaitListeners waits until an Envoy is connected and has responded to the pod's resources.
func (n *ruleNode) awaitListeners() error {
	ctx, cancel := context.WithTimeout(n.t.Context(), waitTimeout)
	defer cancel()
	if err := n.AwaitReady(ctx); err != nil {
		return err
	}
	return n.AwaitListeners(ctx, n.pod.Key)
}

func (n *ruleNode) setRule(text string) {
	n.t.Helper()
	n.pod.Access = parseRule(n.t, text)
	n.AddPod(n.pod)
	must(n.t, n.awaitListeners())
}

// dial returns an mTLS connection to the pod's port 15008, before its handshake.
func (n *ruleNode) dial(caller, number string) *tls.Conn {
	n.t.Helper()
	c, err := n.caller.DialContext(n.t.Context(), "tcp", netip.AddrPortFrom(n.pod.Addresses[0], port.MeshInbound).String())
	must(n.t, err)
	n.t.Cleanup(func() { _ = c.Close() })
	must(n.t, c.SetDeadline(time.Now().Add(waitTimeout)))
	conf := n.ca.Client(caller)
	conf.ServerName = number
	if caller == peerCaller {
		conf.Certificates, conf.ServerName = n.peer.Client(caller).Certificates, serverName(number)
	}
	if number == "8080" {
		conf.NextProtos = []string{"http/1.1"}
	}
	return tls.Client(c, conf)
}

// getStatus sends a request, and returns the response's status, or 0 if there is none.
func getStatus(c net.Conn) int {
	_, _ = io.WriteString(c, "GET / HTTP/1.1\r\nHost: payments.default.aether.internal\r\n\r\n")
	response, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		return 0
	}
	_, _ = io.Copy(io.Discard, response.Body)
	_ = response.Body.Close()
	return response.StatusCode
}

func echoes(c net.Conn) bool {
	_, _ = io.WriteString(c, "x")
	_, err := io.ReadFull(c, make([]byte, 1))
	return err == nil
}

// The results of callPorts.
const (
	admitted = "status 200, echo true"
	refused  = "status 403, echo false"
)

// callPorts calls both ports on new connections.
func (n *ruleNode) callPorts(caller string) string {
	n.t.Helper()
	web, raw := n.dial(caller, "8080"), n.dial(caller, "5432")
	defer func() { _, _ = web.Close(), raw.Close() }()
	return fmt.Sprintf("status %d, echo %t", getStatus(web), echoes(raw))
}

func (n *ruleNode) checkCalls(when, wantA, wantB string) {
	n.t.Helper()
	if a, b := n.callPorts(callerA), n.callPorts(callerB); a != wantA || b != wantB {
		n.t.Errorf("%s: a got %s and b got %s, want %s and %s", when, a, b, wantA, wantB)
	}
}

// awaitCalls waits until Envoy's worker has applied a rule that Envoy has acknowledged.
func (n *ruleNode) awaitCalls(caller, want string) {
	n.t.Helper()
	wiretest.Eventually(n.t, caller+" gets "+want, func() bool { return n.callPorts(caller) == want })
}

func (n *ruleNode) openEcho(caller string) net.Conn {
	n.t.Helper()
	c := n.dial(caller, "5432")
	if !echoes(c) {
		n.t.Fatalf("%s is refused", caller)
	}
	return c
}

// awaitClosed waits until the other side closes an idle connection.
func awaitClosed(t *testing.T, c net.Conn) {
	t.Helper()
	_, err := c.Read(make([]byte, 1))
	if timeout, ok := err.(net.Error); err == nil || ok && timeout.Timeout() { //nolint:errorlint // TLS returns the socket's error as it is
		t.Fatalf("the connection is still open: %v", err)
	}
}

func (n *ruleNode) newHandover() *handover.Manager {
	return handover.New(handover.Config{
		Envoys: n.cache, Pods: func() []model.Pod { return []model.Pod{n.pod} }, MigrationDir: n.t.TempDir(), Log: n.Publisher.log,
	})
}

func (n *ruleNode) countSentFilters() uint64 {
	return n.cache.Metrics().Counters[cache.Extension].Resources
}

// Envoy keeps its rule across a restart of the registrar, even if the registrar does not know the rule. A new Envoy
// starts, but neither accepts the pod's connections nor takes over until the rule is known.
func TestEnvoyKeepsRuleWhileItIsUnknown(t *testing.T) {
	t.Parallel()
	n := newRuleNode(t, "*=ns/shop/sa/a")
	old := n.startEnvoy("old", "600")
	n.checkCalls("at the start", admitted, refused)
	open := n.openEcho(callerA)

	for name, restored := range map[string]model.PodAccess{"known": n.pod.Access, "unknown": {Unknown: true}} {
		n.restartRegistrar(restored)
		must(t, n.awaitListeners())
		n.checkCalls("after a restart with the rule "+name, admitted, refused)
		if sent := n.countSentFilters(); sent != 0 {
			t.Errorf("rule %s: %d filters or removals were sent, want none", name, sent)
		}
	}

	n.restartRegistrar(model.PodAccess{Unknown: true})
	must(t, n.awaitListeners())
	fresh, manager := n.startEnvoy("new", "600"), n.newHandover()
	if listeners := fresh.Get("/listeners"); strings.Contains(listeners, resource.InboundListener(n.pod.Key.String())) {
		t.Errorf("the new Envoy has the inbound listener:\n%s", listeners)
	}
	if progress, err := manager.Drain(t.Context(), old.AdminSocket); err != nil || progress.Waiting == "" {
		t.Errorf("Drain = %+v, %v, want it to wait", progress, err)
	}
	if problem := n.AccessProblem(n.pod.Key).String(); !strings.Contains(problem, "not known") {
		t.Errorf("AccessProblem = %q", problem)
	}
	n.checkCalls("with a new Envoy", admitted, refused)

	n.setRule("*=ns/shop/sa/a ns/shop/sa/b")
	n.drainEnvoy(old)
	n.checkCalls("after the handover", admitted, admitted)
	if !echoes(open) {
		t.Error("the allowed connection was closed")
	}
}

func (n *ruleNode) drainEnvoy(e *wiretest.Envoy) {
	n.t.Helper()
	manager := n.newHandover()
	e.Eventually("the new Envoy takes over", func() bool {
		progress, err := manager.Drain(n.t.Context(), e.AdminSocket)
		return err == nil && progress.Waiting == ""
	})
}

// A revoked caller loses the connections that it has through a draining Envoy, even if they are older than the
// registrar. An allowed caller keeps them.
func TestEnvoyRevokesWhileDraining(t *testing.T) {
	t.Parallel()
	n := newRuleNode(t, "*=anyone")
	old := n.startEnvoy("old", "600")
	allowed, revoked, web := n.openEcho(callerA), n.openEcho(callerB), n.dial(callerB, "8080")
	if status := getStatus(web); status != http.StatusOK {
		t.Fatalf("before the rule: got %d", status)
	}
	n.restartRegistrar(n.pod.Access)
	must(t, n.awaitListeners())
	fresh := n.startEnvoy("new", "600")
	n.drainEnvoy(old)
	n.setRule("*=ns/shop/sa/a")
	awaitClosed(t, revoked)
	if status := getStatus(web); status != http.StatusForbidden {
		t.Errorf("the revoked caller's next request: got %d, want 403", status)
	}
	if !echoes(allowed) {
		t.Error("the allowed connection was closed")
	}
	if !testing.Short() {
		n.checkRevocationAfterIdle(fresh)
	}
}

// Envoy copies a request's ID into its reports, even if it is not UTF-8. That saves neither the request nor the other
// calls in the same message from the reset.
func TestEnvoyRevokesDespiteInvalidText(t *testing.T) {
	t.Parallel()
	n := newRuleNode(t, "*=anyone")
	envoy := n.startEnvoy("envoy", "600")
	var open []net.Conn
	for caller, id := range map[string]string{callerA: "\xff", callerB: "valid"} {
		c := n.dial(caller, "8080")
		// The application waits for the body.
		_, err := io.WriteString(c, "POST / HTTP/1.1\r\nHost: payments.default.aether.internal\r\nTransfer-Encoding: chunked\r\nX-Request-Id: "+id+"\r\n\r\n")
		must(t, err)
		open = append(open, c)
	}
	envoy.Eventually("both requests are admitted", func() bool { return envoy.Stat("http.in_http.downstream_rq_active") == int64(len(open)) })
	n.setRule("*=none")
	for _, c := range open {
		awaitClosed(t, c)
	}
}

// checkRevocationAfterIdle checks that the connection for Envoy's reports is closed when it is idle, and reopened for
// the next report.
func (n *ruleNode) checkRevocationAfterIdle(e *wiretest.Envoy) {
	n.t.Helper()
	revoke := func() {
		n.setRule("*=mesh")
		n.awaitCalls(callerB, admitted)
		c := n.openEcho(callerB)
		n.setRule("*=none")
		awaitClosed(n.t, c)
	}
	revoke()
	wait.Within(n.t, 2*waitTimeout, func() string {
		if open := e.Stat("cluster." + resource.XDSCluster + ".upstream_cx_active"); open != 1 {
			return fmt.Sprintf("Envoy has %d connections to the registrar, want only the one for xDS", open)
		}
		return ""
	})
	revoke()
}

// A chain that is draining keeps its filter and follows the rule, whether or not the registrar has restarted.
func TestEnvoyUpdatesDrainingChain(t *testing.T) {
	t.Parallel()
	n := newRuleNode(t, "*=mesh")
	envoy := n.startEnvoy("envoy", "600")
	var open []net.Conn // a draining chain serves one more request on each connection
	for range 3 {
		c := n.dial(peerCaller, "8080")
		if status := getStatus(c); status != http.StatusOK {
			t.Fatalf("before the drain: got %d", status)
		}
		open = append(open, c)
	}
	check := func(when string, want int) {
		t.Helper()
		envoy.Eventually("Envoy has all filters", func() bool {
			m := n.cache.Metrics().Gauges[cache.Extension]
			return m.Named > 0 && m.Held == m.Named && m.Pending == 0
		})
		n.callPorts(callerA) // the worker applies queued updates before it responds
		if status := getStatus(open[0]); status != want {
			t.Errorf("%s: got %d, want %d", when, status, want)
		}
		open = open[1:]
	}
	n.exportedPorts = []uint16{5432}
	n.setExports()
	envoy.Eventually("the chain drains", func() bool { return envoy.Stat("listener_manager.total_filter_chains_draining") > 0 })
	check("with the same rule", http.StatusOK)
	n.setRule("*=ns/shop/sa/a")
	check("with a narrower rule", http.StatusForbidden)
	n.restartRegistrar(parseRule(t, "*=mesh"))
	must(t, n.awaitListeners())
	check("after a restart with a wider rule", http.StatusOK)
}

// A rejected filter leaves the previous rule in force and is reported. The filters of a removed port and of a removed
// pod are deleted once their chains have drained.
func TestEnvoyRejectsFilter(t *testing.T) {
	t.Parallel()
	n := newRuleNode(t, "*=ns/shop/sa/a")
	envoy := n.startEnvoy("envoy", "1")
	lp, err := n.lookupPod(n.pod.Key)
	must(t, err)
	b := batch.New(n.Publisher.log)
	for _, key := range lp.filters {
		b.Put(key.Kind, key.Name, &corev3.TypedExtensionConfig{Name: key.Name})
	}
	b.ApplyTo(n.cache)
	if err := n.awaitListeners(); err == nil || !strings.Contains(err.Error(), "rejected extension/") {
		t.Errorf("AwaitListeners = %v, want a rejection", err)
	}
	if problem := n.AccessProblem(n.pod.Key).String(); !strings.Contains(problem, "rejected extension/") {
		t.Errorf("AccessProblem = %q", problem)
	}
	n.checkCalls("after the rejection", admitted, refused)

	n.setRule("*=ns/shop/sa/b")
	n.awaitCalls(callerB, admitted)
	if problem := n.AccessProblem(n.pod.Key).String(); problem != "" {
		t.Errorf("after a valid update: AccessProblem = %q", problem)
	}

	awaitFilters := func(want int) {
		t.Helper()
		envoy.Eventually(fmt.Sprint(want, " filters are left"), func() bool {
			m := n.cache.Metrics().Gauges[cache.Extension]
			return m.Held == want && m.Named == want
		})
	}
	n.pod.Ports = n.pod.Ports[1:]
	n.AddPod(n.pod)
	awaitFilters(len(lp.filters) - 2) // the raw TCP port had one for this mesh and one for the peer
	n.RemovePod(n.pod.Key)
	awaitFilters(0)
}
