package cluster

import (
	"context"
	"flag"
	"fmt"
	"runtime"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/scripts/harness/expect"
	"github.com/portolan-mesh/portolan/scripts/harness/load"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const dataplanes = "app.kubernetes.io/name=portolan-dataplane"

var (
	// rolls is how often TestRolledDataplane replaces each node's data plane.
	rolls = flag.Int("kubetest.rolls", 1, "how often TestRolledDataplane replaces the data plane: the second time together with the registrar")
	// rate is the number of requests per second from each node during the rollout.
	rate = flag.Int("kubetest.rate", 200, "requests a second from each node in TestRolledDataplane, at least 200")
	// from halves the load.
	from = flag.String("kubetest.from", chooseOnlyCaller(), "the only node from which TestRolledDataplane calls")
)

// chooseOnlyCaller returns "" if the machine can sustain the load of both nodes. That load saturates two CPUs while the old
// and the new Envoys run, so that most runs are void.
func chooseOnlyCaller() string {
	if runtime.NumCPU() > 2 {
		return ""
	}
	return "node1"
}

// Of these requests, fresh use a new connection and a new DNS lookup each, streamed use gRPC, and plain stay on
// HTTP/1.1 between the nodes. All others go to an h2 port, which is cheaper. That matters because two CPUs run the
// clients, both nodes and Kubernetes.
const fresh, streamed, plain = 40, 40, 120

// pooled is the maximum number of connections for each kind of request. Without a limit, each request that waits on a
// busy machine opens another connection, whose TLS handshake delays more requests, until they time out even without a
// rollout. With the limit, requests start late instead, and the test is void.
const pooled = 16

// statusInterval is the time between two requests for the registrars' status during a rollout. At the usual interval,
// they use a tenth of a CPU, which is most of what the load and the new Envoys leave.
const statusInterval = time.Second

// held is the number of raw TCP connections that TestRolledDataplane keeps open across all replacements. Each caller
// opens heldRate of them per second.
const held, heldRate = 200, 20

// databaseApp is a pod on each node with a server that speaks first, like most databases.
const databaseApp = `
apiVersion: v1
kind: ServiceAccount
metadata: {name: database}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: database}
spec:
  selector: {matchLabels: {app: database}}
  template:
    metadata:
      labels: {app: database}
      annotations: {endpoint.aether.io/ports: "5432=tcp"}
    spec:
      serviceAccountName: database
      terminationGracePeriodSeconds: 1
      containers:
      - name: database
        image: portolan/podserver:lab
        command: [/usr/local/bin/podserver, serve, --name=$(POD), "tcp:5432"]
        env: [{name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}]
---
`

// During a rollout of Envoy and the mesh DNS, no request or DNS lookup fails, on new or persistent connections, and
// raw TCP connections stay open until they are closed. The old pods terminate after that. The same holds for calls
// through a Kubernetes Service, which keep their mutual TLS.
//
// Two CPUs may have to run the clients, both nodes and Kubernetes. Therefore 1% of the pooled requests may be late, and
// 10% of the new connections may remain unsent, before the test is void.
func TestRolledDataplane(t *testing.T) {
	const namespace = "surged"
	c := newScenario(t, namespace)
	c.apply(t, namespace, databaseApp+paymentsApp)
	echo := c.startEcho(t, namespace+"-services")
	callers := c.awaitPods(t, namespace, "app=client", nodes)
	if *from != "" {
		callers = []corev1.Pod{*podOnNode(t, callers, *from)}
	}
	web := timelineOf(c.awaitPods(t, namespace, "app=payments", 2), 8080, 9090)
	databases := timelineOf(c.awaitPods(t, namespace, "app=database", nodes), 5432)
	c.awaitServing(t, namespace, "payments", 2)
	c.awaitServing(t, namespace, "database", nodes)
	stopEchoLoad := echo.startLoad(t)
	begin := time.Now()
	url := "payments." + namespace + ".aether.internal"
	loads, requests, connections := make(load.Group, len(callers)), make(load.Group, len(callers)), make(load.Group, len(callers))
	for i := range callers {
		loads[i] = c.startLoad(t, &callers[i], fresh, "-keepalive=false", "http://"+url+"/", "http://"+url+":9090/")
		calls := []string{pooledTarget("http://"+url, plain), pooledTarget("grpc://"+url+":9090", streamed)}
		if more := *rate - fresh - streamed - plain; more > 0 {
			calls = append(calls, pooledTarget("http://"+url+":9090", more))
		}
		requests[i] = load.Call(t, c.enterPod(&callers[i]), calls...)
		database := "tcp://database." + namespace + ".aether.internal:5432"
		// The second target gives every Envoy some connections.
		connections[i] = load.Call(t, c.enterPod(&callers[i]), fmt.Sprintf("%s?rate=%d&hold=1h&every=1s&calls=%d", database, heldRate, held/len(callers)), database+"?rate=1&hold=1h&every=1s")
	}
	// The held connections must be open before the rollout begins. Two CPUs also cannot start the clients and the new Envoys
	// at the same time without delaying requests.
	openingSeconds := held / len(callers) / heldRate
	requests[len(requests)-1].AwaitCalls(t, openingSeconds*(*rate-fresh))
	for i := range *rolls {
		t.Log("rollout", i+1, "begins at", time.Now().Format(time.TimeOnly))
		c.kubectl(t, "-n", meshNamespace, "rollout", "restart", "daemonset/portolan-dataplane")
		if i == 1 {
			c.kubectl(t, "-n", meshNamespace, "rollout", "restart", "daemonset/portolan-registrar")
			c.kubectl(t, "-n", meshNamespace, "rollout", "status", "--timeout=5m", "daemonset/portolan-registrar")
		}
		wait.Within(t, waitTimeout, func() string {
			time.Sleep(statusInterval)
			return c.notDraining(t.Context(), i+1)
		})
	}
	for i := range callers {
		wantNoFailure(t, &callers[i], connections[i], databases) // these connections need no particular rate
	}
	stopEchoLoad()
	c.awaitPods(t, meshNamespace, dataplanes, nodes)
	echo.awaitTransport(t, mutualTLS)
	for i := range callers {
		expect.Record(t, wantNoFailure(t, &callers[i], requests[i], web).Err())
	}
	due := int(time.Since(begin).Seconds()) * fresh
	for i, l := range loads {
		if sent := l.Stop(t, load.Want{}).Requests; sent < due*9/10 {
			expect.Record(t, fmt.Errorf("%w: %s has sent %d of %d requests over new connections: the machine is too busy for this rate",
				expect.ErrVoid, callers[i].Spec.NodeName, sent, due))
		}
	}
}

// pooledTarget returns a target of `podserver call` with a pool of connections.
func pooledTarget(url string, perSecond int) string {
	return fmt.Sprintf("%s?rate=%d&open=%d", url, perSecond, pooled)
}

// timelineOf returns the timeline of pods that have served these ports since they were created, or the first port if
// none is given.
func timelineOf(pods []corev1.Pod, ports ...uint16) expect.Timeline {
	var t expect.Timeline
	for i := range pods {
		t.Spans = append(t.Spans, expect.Span{Pod: pods[i].Name, Default: ports[0], Ports: ports, From: pods[i].CreationTimestamp.Time})
	}
	return t
}

// notDraining returns "" if each node has this number of Envoys that have handed over to a newer Envoy and are still
// in use. Otherwise it returns a message.
func (c *cluster) notDraining(ctx context.Context, want int) string {
	for i := 1; i <= nodes; i++ {
		s, err := c.registrarStatus(ctx, i)
		if err != nil {
			return err.Error()
		}
		draining := 0
		for _, e := range s.Envoy {
			if e.Draining && len(e.Left) > 0 {
				draining++
			}
		}
		if draining != want {
			return fmt.Sprintf("node%d: %d Envoys drain and are in use, want %d: %+v", i, draining, want, s.Envoy)
		}
	}
	return ""
}

// wantNoFailure stops a pod's `podserver call`, and fails the test if any call did not get its response or was closed by
// another party. Late calls excuse no failure here, because a mesh that hangs also fills the callers' pools and delays them.
func wantNoFailure(t *testing.T, caller *corev1.Pod, l *load.Load, servers expect.Timeline) *expect.Report {
	t.Helper()
	report := l.Stop(t, load.Want{AnyFailure: true}).Report(servers)
	t.Logf("calls from %s:\n%s", caller.Spec.NodeName, report)
	total := report.Total()
	if failed := total.WrongLandings + total.Resets + total.Failures; failed > 0 {
		t.Errorf("%s on %s: %d of %d calls failed", caller.Name, caller.Spec.NodeName, failed, total.Calls)
	}
	return report
}
