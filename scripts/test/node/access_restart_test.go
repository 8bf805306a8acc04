package node

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/containernetworking/plugins/pkg/ns"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const (
	// protectedNamespace has a rule for its pods, which join the mesh by the namespace's labels.
	protectedNamespace = "vault"
	// besiegedRule admits a, who never calls, to all ports but one. On that port b shows that the mesh works, and the
	// kubelet's probes pass although the rule does not list them.
	besiegedRule = "9090=" + onlyB + "; *=" + onlyA
	// dialInterval is the pause of a client between two calls, which leaves CPU time for the node.
	dialInterval = 10 * time.Millisecond
	// dialTimeout makes a client try again instead of waiting for a pod that is gone.
	dialTimeout = 500 * time.Millisecond
)

// siege is a cluster in which a denied caller and a plaintext client keep calling two servers, and the kubelet keeps
// probing them. One server has its own rule, and the other has its Namespace's rule.
type siege struct {
	accessScene

	servers []*besieged
	// stopCaller stops the calls of b.
	stopCaller func()
}

// besieged is a server whose application runs in the test's process, so that it listens as soon as ADD returns.
type besieged struct {
	guarded

	// probes counts the kubelet's successful probes. Any other probe fails the test.
	probes atomic.Int64
	// stop stops the probes and the application.
	stop func()
}

// While pods start, processes are killed and replaced, the node loses its state and reboots, no denied client ever
// reaches an application, and no probe fails.
func TestAccessOverRestarts(t *testing.T) {
	s := startSiege(t)
	for _, step := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"new sandboxes", s.replaceSandboxes},
		{"killed processes", s.killProcesses},
		{"new data plane", s.replaceDataPlane},
		{"lost state", s.loseState},
		{"reboot", s.rebootNode},
	} {
		// These are not subtests, because the pods and clients that one step starts outlive it.
		t.Log("step:", step.name)
		step.run(t)
		s.awaitEnforced(t)
	}
}

func startSiege(t *testing.T) *siege {
	t.Helper()
	s := &siege{accessScene: startAccessScene(t, protectedNamespace)}
	s.AnnotateNamespace(t, protectedNamespace, map[string]string{annotation.KeyAllow: besiegedRule})
	wait.Until(t, "the registrar has seen the Namespace's rule", func() bool {
		content, _ := os.ReadFile(filepath.Join(stateDir, "protected")) // it exists only once there is a rule
		return strings.Contains(string(content), protectedNamespace)
	})
	own := node.PodSpec{Name: "own", IP: netip.MustParseAddr("10.88.1.1"), Annotations: map[string]string{
		annotation.KeyPorts: "8080,9090=tcp,5432=tcp", annotation.KeyAllow: besiegedRule,
	}}
	labeled := node.PodSpec{Name: "labeled", IP: netip.MustParseAddr("10.88.1.2")}
	specs := []node.PodSpec{s.createNamed(t, shop, own), s.createNamed(t, protectedNamespace, labeled)}
	// The plaintext client is already calling the addresses when the pods get them.
	var plaintext []attempt
	for _, spec := range specs {
		for _, number := range []uint16{8080, undeclaredPort} {
			plaintext = append(plaintext, attempt{from: s.outsider, address: netip.AddrPortFrom(spec.IP, number).String(), protocol: port.TCP, port: number})
		}
	}
	t.Cleanup(keepCalling(t, plaintext))
	for _, spec := range specs {
		server := &besieged{}
		server.start(t, s.node, spec)
		t.Cleanup(func() { server.stop() })
		s.SetReady(t, server.Pod)
		server.guarded = s.expose(t, server.Pod, s.b)
		s.servers = append(s.servers, server)
	}
	s.stopCaller = keepCalling(t, s.listDenied())
	t.Cleanup(func() { s.stopCaller() })
	s.awaitEnforced(t)
	return s
}

// listDenied returns the IPv4 calls of b that the rule denies.
func (s *siege) listDenied() (denied []attempt) {
	for _, server := range s.servers {
		for _, a := range server.listMeshAttempts(s.b) {
			// Without annotations, a pod's mesh name has only port 8080, and calls to its address are raw TCP.
			isPlain, to := server.Spec.Annotations == nil, netip.MustParseAddrPort(a.address).Addr()
			if a.port == 9090 || !to.Is4() || isPlain && a.name != "" && a.port != 8080 {
				continue
			}
			if isPlain && to == server.IP() {
				a.denial = closed
			}
			denied = append(denied, a)
		}
	}
	return denied
}

// awaitEnforced waits until the mesh carries the allowed calls, and the rule is what denies the others.
func (s *siege) awaitEnforced(t *testing.T) {
	t.Helper()
	attempts := s.listDenied()
	for _, server := range s.servers {
		attempts = append(attempts, server.callAllowedPort(s.b))
	}
	awaitOutcomes(t, attempts, func(a attempt) bool { return a.port == 9090 })
	s.awaitTraffic(t)
}

// awaitTraffic waits until each server has been probed several more times, during which the clients call too.
func (s *siege) awaitTraffic(t *testing.T) {
	t.Helper()
	want := make([]int64, len(s.servers))
	for i, server := range s.servers {
		want[i] = server.probes.Load() + 10
		awaitOutcomes(t, listPlaintextAttempts(server.Pod, s.outsider), allowNone)
	}
	for i, server := range s.servers {
		wait.Until(t, "more probes", func() bool { return server.probes.Load() >= want[i] })
	}
	if t.Failed() {
		t.FailNow()
	}
}

// keepCalling repeats each attempt until the returned function is called. The applications report any that arrives.
func keepCalling(t *testing.T, attempts []attempt) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	// Two clients take turns with the attempts, so that one slow call does not stop the others.
	for first := range 2 {
		clients.Go(func() {
			for i := first * len(attempts) / 2; ctx.Err() == nil; i++ {
				limited, cancel := context.WithTimeout(ctx, dialTimeout)
				attempts[i%len(attempts)].try(limited)
				cancel()
				time.Sleep(dialInterval)
			}
		})
	}
	return func() {
		cancel()
		clients.Wait()
	}
}

// start runs ADD, and then starts the application and the probes.
func (b *besieged) start(t *testing.T, n *node.Node, spec node.PodSpec) {
	t.Helper()
	p := addSandbox(t, n, spec)
	ctx, cancel := context.WithCancel(t.Context())
	var probing, serving sync.WaitGroup
	var listeners []net.Listener
	for _, number := range []uint16{8080, 5432, undeclaredPort, 9090} {
		must(t, ns.WithNetNSPath(p.Netns, func(ns.NetNS) error {
			listener, err := new(net.ListenConfig).Listen(ctx, "tcp", fmt.Sprint(":", number))
			if err == nil {
				listeners = append(listeners, listener)
				serving.Go(func() { serveBesieged(t, spec.Name, listener, number == 9090) })
			}
			return err
		}))
	}
	b.Pod = p
	probe := b.callAllowedPort(nil)
	probing.Go(func() {
		for ; ctx.Err() == nil; time.Sleep(dialInterval) {
			if got := probe.try(ctx); got == admitted {
				b.probes.Add(1)
			} else if ctx.Err() == nil {
				t.Errorf("%s: %s", probe, got)
			}
		}
	})
	b.stop = func() {
		cancel()
		probing.Wait()
		for _, listener := range listeners {
			_ = listener.Close()
		}
		serving.Wait()
	}
}

// addSandbox adds a pod without processes. Like the kubelet, it tries again after a failed ADD, because ADD can
// time out while the node restarts.
func addSandbox(t *testing.T, n *node.Node, spec node.PodSpec) (p *node.Pod) {
	t.Helper()
	wait.Within(t, readyTimeout, func() string {
		var err error
		p, err = n.NewPod(t.Context(), spec)
		must(t, err)
		if err := p.Add(t.Context()); err != nil {
			must(t, p.Delete(t.Context()))
			wait.NoteRepeat(t, err.Error())
			return err.Error()
		}
		return ""
	})
	return p
}

// callAllowedPort returns the call to the only port on which the application expects clients.
func (b *besieged) callAllowedPort(from *node.Pod) attempt {
	return attempt{from: from, address: podAddress(b.Pod, 9090), protocol: port.TCP, port: 9090}
}

// serveBesieged greets each client. Unless the port is expected to have clients, each one fails the test.
func serveBesieged(t *testing.T, pod string, listener net.Listener, expectsClients bool) {
	t.Helper()
	for {
		conn, err := listener.Accept()
		if err != nil {
			return
		}
		if !expectsClients {
			t.Errorf("%s accepted a connection from %s at %s", pod, conn.RemoteAddr(), conn.LocalAddr())
		}
		_, _ = io.WriteString(conn, "hello\n")
		_ = conn.Close()
	}
}

// replaceSandboxes gives each server a new network namespace at the same IPv4 address.
func (s *siege) replaceSandboxes(t *testing.T) {
	t.Helper()
	for _, server := range s.servers {
		server.stop()
		must(t, server.Delete(t.Context()))
		server.start(t, s.node, server.Spec)
		server.service.SetEndpoints(t, server.Pod)
	}
}

// killProcesses kills each process alone, and then the registrar and Envoy together, with either one starting first.
func (s *siege) killProcesses(t *testing.T) {
	t.Helper()
	n := s.node
	start := map[*node.Process]func(context.Context) error{
		n.Registrar: n.StartRegistrar, n.DNS: n.StartDNS,
		n.Envoy: func(context.Context) error { return n.Envoy.Start() }, // it is not ready without a registrar
	}
	for _, processes := range [][]*node.Process{{n.Registrar}, {n.Envoy}, {n.DNS}, {n.Registrar, n.Envoy}, {n.Envoy, n.Registrar}} {
		for _, p := range processes {
			must(t, p.Kill())
		}
		for _, p := range processes {
			s.awaitTraffic(t)
			must(t, start[p](t.Context()))
		}
		must(t, n.WaitReady(t.Context()))
		s.awaitEnforced(t)
	}
}

func (s *siege) replaceDataPlane(t *testing.T) {
	t.Helper()
	old := s.node.Envoy
	_, err := s.node.SurgeEnvoy(t.Context())
	must(t, err)
	defer startDrain(t, s.node, old)()
	must(t, s.node.ReplaceDNS(t.Context()))
	s.awaitEnforced(t)
}

// rebootNode checks that the pods with a rule, and other labeled pods, wait for a registrar that starts late.
func (s *siege) rebootNode(t *testing.T) {
	t.Helper()
	n := s.node
	s.stopCaller()
	for _, server := range s.servers {
		server.stop()
	}
	must(t, n.Reboot(t.Context(), s.outsider))
	wantRefused(t, n, s.b.Spec, 11)
	for _, server := range s.servers {
		wantRefused(t, n, server.Spec, 11)
	}

	must(t, n.StartRegistrar(t.Context()))
	must(t, n.StartDNS(t.Context()))
	must(t, n.StartEnvoy(t.Context()))
	must(t, n.WaitReady(t.Context()))
	s.b = addPod(t, n, s.b.Spec)
	s.stopCaller = keepCalling(t, s.listDenied())
	for _, server := range s.servers {
		server.start(t, n, server.Spec)
		server.service.SetEndpoints(t, server.Pod)
	}
}

// loseState starts a registrar that can learn the rules neither from its state file nor from the API server. When the
// API server responds again, one rule is invalid, so that it stays unknown until it is corrected.
func (s *siege) loseState(t *testing.T) {
	t.Helper()
	n, own, labeled := s.node, s.servers[0], s.servers[1]
	must(t, n.Registrar.Kill())
	must(t, os.Remove(stateFile))
	s.AnnotatePod(t, own.Pod, map[string]string{annotation.KeyAllow: "*=everybody"})
	s.Server.Pause(t)
	must(t, n.StartRegistrar(t.Context()))
	s.awaitEnforced(t)

	s.Server.Resume(t)
	s.awaitEvent(t, own.Pod, "*=everybody")
	s.awaitEnforced(t)
	must(t, n.Envoy.Kill())
	must(t, n.Envoy.Start())
	awaitOutcomes(t, []attempt{labeled.callAllowedPort(s.b)}, allowAll)
	s.awaitTraffic(t)
	if got := own.callAllowedPort(s.b).try(t.Context()); got == admitted {
		t.Error("the new Envoy serves a pod whose rule is unknown")
	}

	s.AnnotatePod(t, own.Pod, map[string]string{annotation.KeyAllow: besiegedRule})
}
