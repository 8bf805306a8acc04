package node

import (
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/load"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// ops is the namespace that exceeds its shares.
const ops = "ops"

const excessMetric = "portolan_share_exceeded"

// exhaustion is a way in which ops exceeds a share.
type exhaustion struct {
	// resource is the name by which check reports it.
	resource string
	// exhaust returns when the share is exceeded, and leaves it so until the test's cleanup.
	exhaust func(*testing.T, neighbors)
}

func listExhaustions() []exhaustion {
	return []exhaustion{ // in alphabetical order
		{"access-rules", exhaustAccessRules},
		{"clusters", exhaustClusters},
		{"connections", exhaustConnections},
		{"destinations", exhaustDestinations},
		{"dns-queries", exhaustDNSQueries},
		{"export-queue", exhaustExportQueue},
		{"heap", exhaustHeap},
		{"mirrors", exhaustMirrors},
		{"routes", exhaustRoutes},
		{"series", scanPorts},
		{"subsets", exhaustSubsets},
		{"unreachable-addresses", exhaustUnreachableAddresses},
	}
}

// neighbors is a node with the namespaces shop and ops. In shop, the client calls the Service front, whose routes send
// HTTP and gRPC requests to v1, and copies of the HTTP requests to mirror.
type neighbors struct {
	routeScene

	front  *controlplane.Service
	mirror *recorder
	// collector receives the spans of traced requests.
	collector *slowCollector
}

// While ops exhausts each resource in turn, shop loses no call, no copy and no count, and check names ops and the resource.
func TestShares(t *testing.T) {
	n := startNeighbors(t)
	for _, e := range listExhaustions() {
		t.Run(e.resource, func(t *testing.T) {
			calls := n.startCalls(t)
			e.exhaust(t, n)
			n.awaitExcess(t, e.resource)
			calls.stop(t)
		})
	}
	t.Run("afterward", func(t *testing.T) { n.startCalls(t).stop(t) })
	wantNothingRejected(t, n.node)
}

func startNeighbors(t *testing.T) neighbors {
	t.Helper()
	c := startControlPlane(t)
	c.Server.InstallGatewayAPI(t)
	c.CreateNamespace(t, shop, annotation.KeyServices)
	c.CreateNamespace(t, ops, annotation.KeyServices)
	collector, flags := startSlowCollector(t)
	c.node = startNode(t, node.Options{
		RegistrarFlags: append(append(flags, c.NodeFlags(t)...), nodetest.MetricsFlag), BootstrapFlags: []string{"--max-heap=512Mi"},
	})
	n := neighbors{routeScene: newRouteScene(t, c), collector: collector}
	n.mirror, _, _ = n.addRecorder(t, "shadow")
	n.front = n.createParent(t, "front")
	n.ApplyRoute(t, routeOn(n.front, 80), mirrorTo(controlplane.ServiceRef("shadow", 80))+sendTo(80, "v1"))
	rpc := routeOn(n.front, 90)
	rpc.Kind = "GRPCRoute"
	n.ApplyRoute(t, rpc, sendTo(90, "v1"))
	awaitCopy(t, n.call(n.front, 80), n.mirror)
	n.call(n.front, 90).openGRPC(t).await(t, "v1:9090")
	return n
}

// awaitExcess waits until check and the metric name ops and the resource. check must never name shop.
func (n neighbors) awaitExcess(t *testing.T, resource string) {
	t.Helper()
	type result struct {
		Name               string
		Problems, Warnings []string
	}
	wait.Within(t, readyTimeout, func() string {
		var lines []string
		for _, r := range nodetest.QueryRegistrar[[]result](t, n.node, "check") {
			if r.Name == "shares" {
				lines = slices.Concat(r.Problems, r.Warnings)
			}
		}
		found := strings.Join(lines, "\n")
		if strings.Contains(found, "namespace shop exceeds") {
			t.Fatalf("check blames shop:\n%s", found)
		}
		if want := "namespace ops exceeds its share of " + resource + ": "; !strings.Contains(found, want) {
			return fmt.Sprintf("check does not report %q, but:\n%s", want, found)
		}
		return ""
	})
	// The prefix matches any effect.
	nodetest.AwaitMetric(t, 1, excessMetric, `owner_namespace="ops"`, `resource="`+resource+`"`, `effect="`)
}

// shopCalls is the load of shop's client, with the metrics from before it started.
type shopCalls struct {
	neighbors

	load    *load.Load
	path    string
	counted map[uint16]int
}

// minShopCalls is the number of calls that must finish before and after a share is exceeded.
const minShopCalls = 20

// selectShopSeries returns the metric and the labels that count the client's calls to a target port.
func selectShopSeries(port uint16) (name string, labels []string) {
	labels = []string{`reporter="destination"`, `source_service="buyer"`, fmt.Sprintf(`port="%d"`, port)}
	if port == 5432 {
		return "portolan_connections_total", labels
	}
	return "portolan_requests_total", append(labels, `destination_service="v1"`)
}

// startCalls starts HTTP, gRPC and raw TCP calls, on new and on persistent connections.
func (n neighbors) startCalls(t *testing.T) shopCalls {
	t.Helper()
	c := shopCalls{neighbors: n, path: "/" + t.Name(), counted: map[uint16]int{8080: 0, 9090: 0, 5432: 0}}
	for port := range c.counted {
		name, labels := selectShopSeries(port)
		c.counted[port] = int(nodetest.SumMetric(t, name, labels...))
	}
	web, raw := "http://"+n.front.Address(80)+(&url.URL{Path: c.path}).EscapedPath(), "tcp://"+n.front.Address(81)
	c.load = load.Call(t, n.client, web+"?rate=10", web+"?rate=5&fresh=true", "grpc://"+n.front.Address(90)+"?rate=10",
		raw+"?rate=5", raw+"?rate=10&calls=1&hold=1h&every=200ms")
	c.load.AwaitCalls(t, minShopCalls)
	return c
}

// stop fails the test unless every call followed its route, and was copied and counted.
func (c shopCalls) stop(t *testing.T) {
	t.Helper()
	c.load.AwaitCalls(t, minShopCalls)
	made := map[uint16]int{}
	for _, call := range c.load.Stop(t, load.Want{From: []string{"v1:8080", "v1:9090", "own:5432"}}).Calls {
		made[call.Port]++
	}
	c.mirror.await(t, c.path, made[8080])
	for port, before := range c.counted {
		name, labels := selectShopSeries(port)
		nodetest.AwaitMetric(t, before+made[port], name, labels...)
	}
}
