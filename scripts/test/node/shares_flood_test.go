package node

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/containernetworking/plugins/pkg/ns"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/scripts/harness/load"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const (
	floodPort = 7000
	// stallBytes fills Envoy's buffer in one direction, and leaves little in the kernel's.
	stallBytes = 512 << 10
	// maxFlood is more stalled connections than fit in a heap of 512 MiB.
	maxFlood       = 2500
	overloadMetric = "portolan_pod_overload"
	rejectedMetric = "envoy_listener_downstream_cx_overload_reject"
)

// flood is a pod's raw TCP connections to a server that greets each client and reads only what the test asks it to.
type flood struct {
	client   *node.Pod
	listener net.Listener
	open     [][2]net.Conn
	writers  sync.WaitGroup
}

func startFlood(t *testing.T, client, server *node.Pod) *flood {
	t.Helper()
	for _, p := range []*node.Pod{client, server} {
		// With the default size, a thousand stalled connections would take gigabytes of the kernel's memory.
		must(t, ns.WithNetNSPath(p.Netns, func(ns.NetNS) error {
			return os.WriteFile("/proc/sys/net/ipv4/tcp_wmem", []byte("4096 16384 65536"), 0o600)
		}))
	}
	f := &flood{client: client, listener: listenIn(t, server, floodPort)}
	nodetest.AwaitCaptured(t, client, server)
	t.Cleanup(f.closeAll)
	wait.Until(t, "the first connection", func() bool { return f.connect(t) })
	return f
}

// connect opens one more connection, and reports whether the mesh has admitted it.
func (f *flood) connect(t *testing.T) bool {
	t.Helper()
	var client net.Conn
	if err := ns.WithNetNSPath(f.client.Netns, func(ns.NetNS) (err error) {
		client, err = new(net.Dialer).DialContext(t.Context(), "tcp", f.listener.Addr().String())
		return err
	}); err != nil {
		return false
	}
	accepted, deadline := make(chan net.Conn, 1), f.listener.(*net.TCPListener).SetDeadline
	must(t, errors.Join(client.SetReadDeadline(time.Now().Add(readyTimeout)), deadline(time.Time{})))
	go func() {
		server, err := f.listener.Accept()
		if err == nil {
			_, _ = server.Write([]byte{1})
		}
		accepted <- server
	}()
	_, err := client.Read(make([]byte, 1))
	if errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatal("a connection was neither admitted nor closed")
	}
	must(t, deadline(time.Now()))
	server := <-accepted
	if err == nil {
		f.open = append(f.open, [2]net.Conn{client, server})
		return true
	}
	if _ = client.Close(); server != nil {
		_ = server.Close()
	}
	return false
}

// connectUpTo opens connections until this many are open, or one is refused.
func (f *flood) connectUpTo(t *testing.T, count int) {
	t.Helper()
	for len(f.open) < count {
		if !f.connect(t) {
			return
		}
	}
}

// stall makes both ends of the connections send data that nobody reads.
func (f *flood) stall(connections ...[2]net.Conn) {
	data := make([]byte, stallBytes)
	for _, ends := range connections {
		for _, c := range ends {
			f.writers.Go(func() { _, _ = c.Write(data) }) // fails when the connection is closed
		}
	}
}

// stallUntilRefused opens and stalls connections until one is refused.
func (f *flood) stallUntilRefused(t *testing.T, delay time.Duration) {
	t.Helper()
	for f.connect(t) {
		if len(f.open) > maxFlood {
			t.Fatalf("the pod has %d stalled connections, and is not refused", len(f.open))
		}
		f.stall(f.open[len(f.open)-1])
		time.Sleep(delay)
	}
}

func (f *flood) closeAll() {
	for _, ends := range f.open {
		_, _ = ends[0].Close(), ends[1].Close()
	}
	f.open = nil
	f.writers.Wait()
}

// wantAllOpen fails the test unless every connection still carries data.
func (f *flood) wantAllOpen(t *testing.T) {
	t.Helper()
	for _, ends := range f.open {
		_, sent := ends[1].Write([]byte{1})
		_ = ends[0].SetReadDeadline(time.Now().Add(readyTimeout))
		_, received := io.ReadFull(ends[0], make([]byte, 1))
		must(t, errors.Join(sent, received))
	}
}

// awaitCount waits until the pod can have exactly this many connections.
func (f *flood) awaitCount(t *testing.T, want int) {
	t.Helper()
	wait.Within(t, readyTimeout, func() string {
		f.connectUpTo(t, want+1)
		if len(f.open) == want {
			return ""
		}
		got := len(f.open)
		if got > want {
			_, _, f.open = f.open[want][0].Close(), f.open[want][1].Close(), f.open[:want]
		}
		return fmt.Sprintf("the pod has %d connections, want %d", got, want)
	})
}

func awaitOverload(t *testing.T, pod, resource string) {
	t.Helper()
	nodetest.AwaitMetric(t, 1, overloadMetric, `owner_pod="`+pod+`"`, `resource="`+resource+`"`)
}

// exhaustConnections lowers, raises and removes the limit of a running pod, which keeps its connections. It leaves the pod
// at its limit.
func exhaustConnections(t *testing.T, n neighbors) {
	t.Helper()
	client := n.addNamed(t, ops, servingPod("pool"))
	server := n.addNamed(t, ops, servingPod("pool-server"))
	f := startFlood(t, client, server)
	setLimit := func(value string) {
		n.AnnotatePod(t, client, map[string]string{annotation.KeyMaxConnections: value})
	}
	setLimit("3")
	f.awaitCount(t, 3)
	setLimit("5")
	f.awaitCount(t, 5)
	setLimit("")
	wait.Until(t, "the default limit", func() bool { return f.connect(t) })
	setLimit("2")
	f.awaitCount(t, 6)
	f.wantAllOpen(t)
	awaitOverload(t, "pool", "connections")
	awaitInspected(t, n.node, "explain "+ops+"/pool "+podAddress(server, floodPort), 1, "is at its limit of 2 connections")
}

// The reading for top starts with the pod that sends the most requests, and has the connections of both sides. A flood
// gets the pod named.
func TestPodUsage(t *testing.T) {
	n := startNode(t, node.Options{Workers: 1, RegistrarFlags: []string{nodetest.MetricsFlag}})
	addPod(t, n, multiPort("payments-1"))
	client := addClient(t, n, "caller")
	waitHealthy(t, n, 8080, 1)
	calls := load.Call(t, client, "http://payments.aether.internal:8080?rate=10")
	type podUsage struct {
		Pod                                     string
		RequestsPerSecond                       float64
		OutboundConnections, InboundConnections int
		Exceeds                                 []string
	}
	wait.For(t, func() string {
		got := nodetest.QueryRegistrar[struct{ Usage []podUsage }](t, n, "console", "--node").Usage
		if len(got) != 2 || got[0].Pod != "caller" || got[0].RequestsPerSecond == 0 || got[0].OutboundConnections == 0 || got[0].Exceeds != nil ||
			got[1].RequestsPerSecond != 0 || got[1].InboundConnections == 0 {
			return fmt.Sprintf("the usage is %+v", got)
		}
		return ""
	})
	calls.Stop(t, load.Want{})
	if !testing.Short() { // a flood needs an idle machine to reach its minimum rate
		flood := load.Get(t, client, "-c", "512", "http://payments.aether.internal:8080/")
		wait.Within(t, time.Minute, func() string {
			if nodetest.SumMetric(t, excessMetric, `resource="cpu-time"`, `effect="warned"`) == 0 {
				return "the flood is not reported"
			}
			return ""
		})
		awaitOverload(t, "caller", "cpu-time")
		flood.Stop(t, load.Want{})
	}
}

// awaitNoConnections waits until no process has a connection in the pods.
func awaitNoConnections(t *testing.T, pods ...*node.Pod) {
	t.Helper()
	for _, p := range pods {
		wait.Until(t, "Envoy has closed the connections of "+p.Spec.Name, func() bool {
			open, err := connection.List(p.Netns)
			must(t, err)
			return !slices.ContainsFunc(open, func(c connection.Open) bool { return c.Inode() != 0 })
		})
	}
}

// exhaustHeap stalls connections to a pod of shop until their client is refused.
func exhaustHeap(t *testing.T, n neighbors) {
	t.Helper()
	client, server := n.addNamed(t, ops, servingPod("hoarder")), n.addNamed(t, shop, servingPod("downloads"))
	// Closing the connections takes about a second of Envoy's CPU time, which has no enforced share and belongs to no later test.
	t.Cleanup(func() { awaitNoConnections(t, client, server) })
	f := startFlood(t, client, server)
	f.stallUntilRefused(t, 0)
	t.Logf("refused after %d connections", len(f.open))
	awaitOverload(t, "hoarder", "heap")
	if got := nodetest.SumMetric(t, rejectedMetric); got > 0 {
		t.Errorf("Envoy's heap limit has closed %v connections", got)
	}
}

// A refusal under heap pressure outlives the registrar, and is lifted when the pressure falls. Connections that stall only
// after they were admitted are reset.
func TestHeapPressure(t *testing.T) {
	n := startNode(t, node.Options{RegistrarFlags: []string{nodetest.MetricsFlag}, BootstrapFlags: []string{"--max-heap=128Mi"}})
	f := startFlood(t, addServicesPod(t, n, "hoarder"), addServicesPod(t, n, "server"))
	neighbor := startFlood(t, addServicesPod(t, n, "neighbor"), addServicesPod(t, n, "other"))
	wantOnlyHoarderRefused := func(when string) {
		t.Helper()
		if f.connect(t) {
			t.Fatalf("%s, the pod is admitted", when)
		}
		for range 5 { // more than a refused pod may have
			if !neighbor.connect(t) {
				t.Fatalf("%s, the neighbor is refused", when)
			}
		}
	}
	f.stallUntilRefused(t, 20*time.Millisecond) // slowly, so that the heap stays below the size for resets
	awaitOverload(t, "hoarder", "heap")
	wantOnlyHoarderRefused("under pressure")
	must(t, n.Registrar.Kill())
	wantOnlyHoarderRefused("without a registrar")
	must(t, errors.Join(n.StartRegistrar(t.Context()), n.WaitReady(t.Context())))
	awaitOverload(t, "hoarder", "heap")
	wait.Until(t, "the next registrar's refusal", func() bool { return !f.connect(t) })
	wantOnlyHoarderRefused("after a restart")

	f.closeAll()
	const idle = 400 // they fit in the heap until they stall
	wait.Until(t, "the pod's admission", func() bool {
		f.connectUpTo(t, idle)
		return len(f.open) == idle
	})
	wait.Until(t, "the end of the excess", func() bool { return nodetest.SumMetric(t, overloadMetric) == 0 })
	f.stall(f.open...)
	wait.Within(t, readyTimeout, func() string {
		if got := nodetest.QueryRegistrar[struct{ Excesses []struct{ Message string } }](t, n, "status"); !strings.Contains(fmt.Sprint(got), "were reset") {
			return fmt.Sprintf("the excesses are %v", got)
		}
		return ""
	})
	wait.Until(t, "the neighbor's next connection", func() bool { return neighbor.connect(t) })
	neighbor.wantAllOpen(t)
}
