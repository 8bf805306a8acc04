package app

import (
	"fmt"
	"io"
	"math"
	"net/netip"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	bootstrapv3 "github.com/envoyproxy/go-control-plane/envoy/config/bootstrap/v3"
	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	tcpproxyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/tcp_proxy/v3"
	downstreamconnectionsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/resource_monitors/downstream_connections/v3"
	upstreamhttpv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/upstreams/http/v3"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/lastdata"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/podnet"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
)

// envoyDefaults holds the resources of one kind of call, whose values docs/reference/defaults.md describes.
type envoyDefaults struct {
	t                    *testing.T
	service, app, tcpApp *clusterv3.Cluster
	outHTTP, outTCP      *listenerv3.Listener
	// tables holds the route tables of the client's Envoy.
	tables []*routev3.RouteConfiguration
	// managers holds the filters of both HTTP hops, and proxies holds the filters of both TCP hops.
	managers []*hcmv3.HttpConnectionManager
	proxies  []*tcpproxyv3.TcpProxy
}

// newDefaultsPod returns a pod that uses both mesh hostnames and Services. Its first port is HTTP.
func newDefaultsPod() resource.Pod {
	return resource.Pod{
		ID: "c1-eth0", Netns: "/run/c1", Identity: model.Identity{TrustDomain: "td", Namespace: "shop", Account: "payments"},
		Service: model.ServiceKey{Namespace: "shop", Name: "payments"}, ServicesName: "payments",
		OwnNames: []string{"payments.shop.aether.internal"}, Domain: "aether.internal",
		Default: 8080, Ports: []port.Port{{Number: 8080, Protocol: port.HTTP}, {Number: 5432, Protocol: port.TCP}},
		Addresses: []netip.Addr{netip.MustParseAddr("10.1.0.2")}, VIPRanges: []netip.Prefix{netip.MustParsePrefix("198.18.0.0/15")},
	}
}

// newHostnameDefaults returns the resources that carry a call to a mesh hostname.
func newHostnameDefaults(t *testing.T) *envoyDefaults {
	t.Helper()
	pod, d := newDefaultsPod(), &envoyDefaults{t: t}
	d.service = requireBuilt(t)(resource.Cluster(resource.ServiceCluster{
		Name: "payments.shop.aether.internal", SNI: "8080", Protocol: port.HTTP, Identities: []string{pod.Identity.SPIFFE()}, TrustDomain: "td",
	})).(*clusterv3.Cluster)
	d.app = requireBuilt(t)(resource.AppCluster(pod, pod.Ports[0])).(*clusterv3.Cluster)
	d.tcpApp = requireBuilt(t)(resource.AppCluster(pod, pod.Ports[1])).(*clusterv3.Cluster)
	d.outHTTP = requireBuilt(t)(resource.OutboundHTTP(pod)).(*listenerv3.Listener)
	d.outTCP = requireBuilt(t)(resource.OutboundTCP(pod)).(*listenerv3.Listener)
	host := resource.NewVirtualHost(resource.VirtualHost{Name: "h", Domains: []string{"h"}, Cluster: "h"})
	d.tables = []*routev3.RouteConfiguration{
		resource.Routes(resource.RouteTable{VirtualHosts: []*routev3.VirtualHost{host}, Domain: "aether.internal"}), resource.DestinationRoutes(false, resource.SubsetLimits{}),
	}
	d.managers, d.proxies = listProxyFilters(t, d.outHTTP, d.outTCP, requireBuilt(t)(resource.Inbound(pod)).(*listenerv3.Listener))
	return d
}

// newServiceDefaults returns the resources that carry a call to a Kubernetes Service.
func newServiceDefaults(t *testing.T) *envoyDefaults {
	t.Helper()
	listeners := buildServiceListeners(t)
	shared := resource.SharedServiceClusters("td", model.PortMode15009)
	d := &envoyDefaults{
		t: t, service: buildServiceCluster(t), app: shared[1], tcpApp: shared[2],
		outHTTP: listeners[0], outTCP: listeners[1], tables: []*routev3.RouteConfiguration{resource.ServiceRoutes()},
	}
	d.managers, d.proxies = listProxyFilters(t, listeners...)
	return d
}

// buildServiceListeners returns the listeners for HTTP, raw TCP, pod IPs and inbound calls, in this order.
func buildServiceListeners(t *testing.T) []*listenerv3.Listener {
	t.Helper()
	listeners, err := resource.ServiceListeners(newDefaultsPod())
	if err != nil {
		t.Fatal(err)
	}
	return listeners
}

func buildServiceCluster(t *testing.T, endpoints ...resource.KubeEndpoint) *clusterv3.Cluster {
	t.Helper()
	return requireBuilt(t)(resource.KubeCluster(resource.KubePort{
		Class: port.ClassHTTP, At: netip.MustParseAddrPort("10.96.0.7:80"), TrustDomain: "td", Endpoints: endpoints,
	})).(*clusterv3.Cluster)
}

func listProxyFilters(t *testing.T, listeners ...*listenerv3.Listener) (managers []*hcmv3.HttpConnectionManager, proxies []*tcpproxyv3.TcpProxy) {
	t.Helper()
	for _, l := range listeners {
		for _, chain := range l.GetFilterChains() {
			for _, f := range chain.GetFilters() {
				if f.GetConfigDiscovery() != nil {
					continue // an access filter
				}
				switch m := unpackAny(t, f.GetTypedConfig()).(type) {
				case *hcmv3.HttpConnectionManager:
					managers = append(managers, m)
				case *tcpproxyv3.TcpProxy:
					proxies = append(proxies, m)
				}
			}
		}
	}
	return managers, proxies
}

func readNodeConnectionLimit(t *testing.T) int64 {
	t.Helper()
	bootstrap := new(bootstrapv3.Bootstrap)
	config, err := resource.Bootstrap(resource.BootstrapParams{NodeID: "n", Cluster: "c", XDSSocket: "/x", AdminSocket: "/a"})
	if err == nil {
		err = protojson.Unmarshal(config, bootstrap)
	}
	if err != nil {
		t.Fatal(err)
	}
	monitor := unpackAny(t, bootstrap.GetOverloadManager().GetResourceMonitors()[0].GetTypedConfig())
	return monitor.(*downstreamconnectionsv3.DownstreamConnectionsConfig).GetMaxActiveDownstreamConnections()
}

// requireBuilt returns a function that takes a builder's results and fails the test on an error.
func requireBuilt(t *testing.T) func(proto.Message, error) proto.Message {
	t.Helper()
	return func(m proto.Message, err error) proto.Message {
		if err != nil {
			t.Fatal(err)
		}
		return m
	}
}

func unpackAny(t *testing.T, packed *anypb.Any) proto.Message {
	t.Helper()
	m, err := packed.UnmarshalNew()
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func readHTTPOptions(t *testing.T, c *clusterv3.Cluster) *upstreamhttpv3.HttpProtocolOptions {
	t.Helper()
	return unpackAny(t, c.GetTypedExtensionProtocolOptions()["envoy.extensions.upstreams.http.v3.HttpProtocolOptions"]).(*upstreamhttpv3.HttpProtocolOptions)
}

// listRouteActions returns all routes to a cluster. Each must set a timeout, because Envoy's default is 15 seconds.
func (d *envoyDefaults) listRouteActions() []*routev3.RouteAction {
	tables := slices.Clone(d.tables)
	for _, m := range d.managers {
		tables = append(tables, m.GetRouteConfig())
	}
	var out []*routev3.RouteAction
	for _, table := range tables {
		for _, host := range table.GetVirtualHosts() {
			for _, r := range host.GetRoutes() {
				if r.GetRoute() == nil {
					continue
				}
				if r.GetRoute().GetTimeout() == nil {
					d.t.Errorf("a route of %s has Envoy's default timeout", table.GetName())
				}
				out = append(out, r.GetRoute())
			}
		}
	}
	return out
}

// requireSame checks that all elements have the same value, and returns it.
func requireSame[T any](t *testing.T, all []T, value func(T) string) string {
	t.Helper()
	for _, v := range all {
		if got := value(v); got != value(all[0]) {
			t.Errorf("one hop has %s, another %s", value(all[0]), got)
		}
	}
	return value(all[0])
}

// formatDuration formats a duration as the page does. For Envoy, 0 means no limit.
func formatDuration(d time.Duration) string {
	unit, name := time.Millisecond, "millisecond"
	for _, u := range []struct {
		unit time.Duration
		name string
	}{{time.Second, "second"}, {time.Minute, "minute"}, {time.Hour, "hour"}, {365 * 24 * time.Hour, "year"}} {
		if d >= u.unit && d%u.unit == 0 {
			unit, name = u.unit, u.name
		}
	}
	switch n := d / unit; n {
	case 0:
		return "no limit"
	case 1:
		return "1 " + name
	default:
		return fmt.Sprintf("%d %ss", n, name)
	}
}

func formatLimit(n uint32) string {
	if n == math.MaxUint32 {
		return "no limit"
	}
	return fmt.Sprint(n)
}

func formatProtoDuration(d *durationpb.Duration) string { return formatDuration(d.AsDuration()) }

// readFlagDuration returns the default of a flag such as "run --drain-wait".
func readFlagDuration(t *testing.T, text string) string {
	t.Helper()
	command, flag, _ := strings.Cut(text, " --")
	cmd, _, err := newCommand(process.Streams{Out: io.Discard, Err: io.Discard}).Find(strings.Fields(command))
	if err != nil {
		t.Fatal(err)
	}
	d, err := cmd.Flags().GetDuration(flag)
	if err != nil {
		t.Fatal(err)
	}
	return formatDuration(d)
}

// readManifestNumber returns the number that follows this text in the data plane's manifest.
func readManifestNumber(t *testing.T, text string) string {
	t.Helper()
	manifest, err := os.ReadFile(repo.Path("registrar/deploy/dataplane.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	found := regexp.MustCompile(regexp.QuoteMeta(text) + "([0-9]+)").FindSubmatch(manifest)
	if found == nil {
		t.Fatalf("the manifest has no %q", text)
	}
	return string(found[1])
}

// readManifestDuration returns the seconds that follow this text in the data plane's manifest.
func readManifestDuration(t *testing.T, text string) string {
	t.Helper()
	d, err := time.ParseDuration(readManifestNumber(t, text) + "s")
	if err != nil {
		t.Fatal(err)
	}
	return formatDuration(d)
}

// countSamePodRetries returns the most retries that any route has. Retries on other pods are set in the cluster.
func (d *envoyDefaults) countSamePodRetries(condition string) uint32 {
	var retries uint32
	for _, action := range d.listRouteActions() {
		if policy := action.GetRetryPolicy(); policy.GetRetryOn() == condition {
			retries = max(retries, policy.GetNumRetries().GetValue())
		}
	}
	return retries
}

// formatAges returns the range of a cluster's maximum age on many nodes.
func formatAges(t *testing.T, buildOn func(node string) *clusterv3.Cluster) string {
	t.Helper()
	var ages []float64
	for i := range 100 {
		ages = append(ages, readHTTPOptions(t, buildOn(fmt.Sprint(i))).GetCommonHttpProtocolOptions().GetMaxConnectionDuration().AsDuration().Seconds())
	}
	return fmt.Sprintf("replaced after %v to %v seconds", math.Floor(slices.Min(ages)), math.Ceil(slices.Max(ages)))
}

// formatEjection returns value if the cluster ejects pods at all.
func (d *envoyDefaults) formatEjection(value string) string {
	if d.service.GetOutlierDetection() == nil {
		return "no ejection"
	}
	return value
}

func (d *envoyDefaults) formatFirstBytesTimeout() string {
	timeout := formatProtoDuration(d.outHTTP.GetListenerFiltersTimeout())
	if d.outHTTP.GetContinueOnListenerFiltersTimeout() && d.outHTTP.GetDefaultFilterChain() != nil {
		return timeout + ", then forwarded as raw TCP"
	}
	return timeout + ", then closed"
}

// listRows returns the first two columns of the page for this kind of call, from what the code sets. Rows that name
// their own destination, such as another mesh, are the same for both kinds.
func (d *envoyDefaults) listRows() [][2]string {
	t := d.t
	toService, toApp := readHTTPOptions(t, d.service), readHTTPOptions(t, d.app)
	toPlaintext := readHTTPOptions(t, buildServiceCluster(t, resource.KubeEndpoint{Plaintext: true}))
	toAffinity := readHTTPOptions(t, requireBuilt(t)(resource.KubeCluster(resource.KubePort{
		Class: port.ClassHTTP, At: netip.MustParseAddrPort("10.96.0.10:80"), TrustDomain: "td", Affinity: &resource.KubeAffinity{},
	})).(*clusterv3.Cluster))
	toImport := func(node string) *clusterv3.Cluster {
		return requireBuilt(t)(resource.Cluster(resource.ServiceCluster{
			Node: node, Name: "payments.shop.mesh-b.example", Protocol: port.HTTP, TrustDomain: "mesh-b.example", Imported: true,
		})).(*clusterv3.Cluster)
	}
	toPods := func(node string) *clusterv3.Cluster {
		return requireBuilt(t)(resource.KubeCluster(resource.KubePort{
			Node: node, Class: port.ClassHTTP, At: netip.MustParseAddrPort("10.96.0.10:80"), TrustDomain: "td",
		})).(*clusterv3.Cluster)
	}
	_, toPodIP := listProxyFilters(t, buildServiceListeners(t)[2])
	retry, backoff := toService.GetRetryPolicy(), toService.GetRetryPolicy().GetRetryBackOff()
	outlier := d.service.GetOutlierDetection()
	probes := d.service.GetUpstreamConnectionOptions().GetTcpKeepalive()
	clusters := []*clusterv3.Cluster{d.service, d.app}
	breakers := func(value func(*clusterv3.CircuitBreakers_Thresholds) uint32) string {
		return requireSame(t, clusters, func(c *clusterv3.Cluster) string {
			return formatLimit(value(c.GetCircuitBreakers().GetThresholds()[0]))
		})
	}
	outbound := []*listenerv3.Listener{d.outHTTP, d.outTCP}
	half := map[float64]string{50: "half at most"}
	return [][2]string{
		{"Request timeout", requireSame(t, d.listRouteActions(), func(a *routev3.RouteAction) string { return formatProtoDuration(a.GetTimeout()) })},
		{"Stream idle timeout", requireSame(t, d.managers, func(m *hcmv3.HttpConnectionManager) string { return formatProtoDuration(m.GetStreamIdleTimeout()) })},
		{"Retries per request", fmt.Sprintf("%d, each on a different pod", retry.GetNumRetries().GetValue())},
		{"Retries of GET, HEAD and OPTIONS on the same pod", fmt.Sprint(d.countSamePodRetries("retriable-headers"))},
		{"Retries of a refused HTTP/2 stream on the same pod", fmt.Sprint(d.countSamePodRetries("refused-stream"))},
		{"Retry backoff", fmt.Sprintf("%d to %s", backoff.GetBaseInterval().AsDuration().Milliseconds(), formatProtoDuration(backoff.GetMaxInterval()))},
		{"Connection attempts for raw TCP", fmt.Sprint(d.proxies[0].GetMaxConnectAttempts().GetValue())},
		{"Connection attempts for a call to a pod IP", fmt.Sprint(max(1, toPodIP[0].GetMaxConnectAttempts().GetValue()))}, // 1 is Envoy's default

		{"Connect timeout to a pod or an HTTP application, per attempt", formatProtoDuration(d.service.GetConnectTimeout())},
		{"Connect timeout to an application for raw TCP, and for a request's last attempt", requireSame(t, []*clusterv3.Cluster{d.app, d.tcpApp}, func(c *clusterv3.Cluster) string {
			return formatProtoDuration(c.GetConnectTimeout())
		})},
		{"Consecutive connection failures before a node ejects a pod from load balancing", d.formatEjection(fmt.Sprint(outlier.GetConsecutiveLocalOriginFailure().GetValue()))},
		{"Ejection time", d.formatEjection(fmt.Sprintf("%s, longer each time, up to %s", formatProtoDuration(outlier.GetBaseEjectionTime()), formatProtoDuration(outlier.GetMaxEjectionTime())))},
		{"Delay before an unreachable node's endpoints are removed (`registrar controller --after`)", readFlagDuration(t, "controller --after")},
		{"Proportion of a port's pods that ejections can keep from calls", d.formatEjection(half[d.service.GetCommonLbConfig().GetHealthyPanicThreshold().GetValue()])},
		{"Timeout for unacknowledged data to an HTTP server", fmt.Sprintf("%.0f to %s", podnet.MonitorInterval.Seconds(), formatDuration(2*podnet.MonitorInterval))},
		{"The same timeout on a kernel without `CONFIG_INET_DIAG_DESTROY`", formatDuration(resource.UnackedTimeout)},
		{"Timeout for a raw TCP server that sends no packets while data is pending", formatDuration(podnet.UnreachableTimeout)},
		{"TCP keepalive probes", fmt.Sprintf("after %d seconds, then %d every %d seconds",
			probes.GetKeepaliveTime().GetValue(), probes.GetKeepaliveProbes().GetValue(), probes.GetKeepaliveInterval().GetValue())},

		{"Connections, requests and pending requests per port", breakers(func(b *clusterv3.CircuitBreakers_Thresholds) uint32 {
			return min(b.GetMaxConnections().GetValue(), b.GetMaxRequests().GetValue(), b.GetMaxPendingRequests().GetValue())
		})},
		{"Concurrent retries per port and node", formatLimit(d.service.GetCircuitBreakers().GetThresholds()[0].GetMaxRetries().GetValue())},
		{"Connections to a node's Envoy", fmt.Sprint(readNodeConnectionLimit(t))},
		{"Outbound connections per pod, counted separately for HTTP and `tcp` ports (`config.aether.io/max-connections`)", fmt.Sprint(model.Pod{}.ConnectionLimit())},
		{"Consecutive connections that a worker accepts from one pod", requireSame(t, outbound, func(l *listenerv3.Listener) string {
			return fmt.Sprint(l.GetMaxConnectionsToAcceptPerSocketEvent().GetValue())
		})},
		{"Heap size at which Envoy rejects new connections (`registrar bootstrap --max-heap`)", fmt.Sprintf(
			"%d%% of the node's memory, and at most %d%% of Envoy's memory limit", resource.LimitHeap(100<<30, 0)>>30, resource.LimitHeap(1<<50, 100<<30)>>30)},
		{"Envoy worker threads (`resources.limits.cpu`)", "one for each core, at most " + readManifestNumber(t, `limits: {cpu: "`)},
		{"Buffer for each side of a raw TCP connection", fmt.Sprintf("%d KiB", d.outTCP.GetPerConnectionBufferLimitBytes().GetValue()>>10)},
		{"Envoy's unsent data on a raw TCP connection to an application", fmt.Sprintf("%d KiB", d.outTCP.GetSocketOptions()[0].GetIntValue()>>10)},
		{"Send buffer of a raw TCP connection between pods", fmt.Sprintf("%d MiB", resource.SendBuffer>>20)},

		{"Idle timeout from an application to the mesh", formatProtoDuration(d.managers[0].GetCommonHttpProtocolOptions().GetIdleTimeout())},
		{"Idle timeout between pods", formatProtoDuration(toService.GetCommonHttpProtocolOptions().GetIdleTimeout())},
		{"Maximum age of an HTTP connection between pods", formatAges(t, toPods)},
		{"Maximum age of an HTTP connection to a Service with session affinity", "replaced after " + formatProtoDuration(toAffinity.GetCommonHttpProtocolOptions().GetMaxConnectionDuration())},
		{"Maximum age of an HTTP connection to another mesh", formatAges(t, toImport)},
		{"Idle timeout from the mesh to an application", formatProtoDuration(toApp.GetCommonHttpProtocolOptions().GetIdleTimeout())},
		{"Idle timeout between pods if a Service has a plaintext endpoint", formatProtoDuration(toPlaintext.GetCommonHttpProtocolOptions().GetIdleTimeout())},
		{"Idle timeout for raw TCP", requireSame(t, d.proxies, func(p *tcpproxyv3.TcpProxy) string { return formatProtoDuration(p.GetIdleTimeout()) })},
		{"Timeout for a client's first bytes on an HTTP port", d.formatFirstBytesTimeout()},
		{"Timeout for a client to read the remaining data on a closing connection, as after `Connection: close`", formatProtoDuration(d.managers[0].GetDelayedCloseTimeout())},
		{
			"Delay before the server's Envoy closes an HTTP connection from another pod",
			requireSame(t, d.managers[1:], func(m *hcmv3.HttpConnectionManager) string { return formatProtoDuration(m.GetDelayedCloseTimeout()) }),
		},

		{"Drain time for requests to a deleted pod (`registrar run --drain-wait`)", readFlagDuration(t, "run --drain-wait")},
		{"Wait for the data that a deleted pod has written", formatDuration(connection.LastDataTimeout)},
		{"Wait for the data that a finished pod has written", formatDuration(lastdata.Timeout)},
		{"Drain time for connections on a changed listener (Envoy's `--drain-time-s`)", readManifestDuration(t, `--drain-time-s, "`)},
		{"Drain time for idle connections when Envoy is replaced (`registrar envoy drain --idle-time`)", readFlagDuration(t, "envoy drain --idle-time")},
		{"Drain time for requests, streams and raw TCP when Envoy is replaced (`terminationGracePeriodSeconds`)", readManifestDuration(t, "terminationGracePeriodSeconds: ")},
	}
}

// listBalancingRows returns the rows for ports with the balancing annotations.
func listBalancingRows(t *testing.T) [][2]string {
	t.Helper()
	byPort, _ := annotation.ParseBalancing(map[string]string{annotation.KeyLoadBalancing: "least-request", annotation.KeyEjectAfter: "5"})
	build := func(backend *resource.KubeBackend) *clusterv3.Cluster {
		return requireBuilt(t)(resource.KubeCluster(resource.KubePort{
			Class: port.ClassHTTP, At: netip.MustParseAddrPort("10.96.0.7:80"), TrustDomain: "td", Balancing: byPort.Find(80), Backend: backend,
		})).(*clusterv3.Cluster)
	}
	direct, backend := build(nil), build(&resource.KubeBackend{})
	outlier := direct.GetOutlierDetection()
	return [][2]string{
		{"Pods that `least-request` compares", fmt.Sprintf("%d, or %d for a route's backend",
			direct.GetLeastRequestLbConfig().GetChoiceCount().GetValue(), backend.GetLeastRequestLbConfig().GetChoiceCount().GetValue())},
		{"Steps of a `slow-start`", fmt.Sprint(model.SlowStartSteps)},
		{"Ejection time with `eject-after`", fmt.Sprintf("%s, longer if the pod fails again soon, up to %s", formatProtoDuration(outlier.GetBaseEjectionTime()), formatProtoDuration(outlier.GetMaxEjectionTime()))},
		{"Proportion of a port's pods that `eject-after` can eject", map[uint32]string{50: "half at most"}[outlier.GetMaxEjectionPercent().GetValue()]},
	}
}

// docs/reference/defaults.md has exactly the values that the code sets, in this order. A row gives two values if mesh hostnames
// and Kubernetes Services differ.
func TestDefaultsPage(t *testing.T) {
	page, err := os.ReadFile(repo.Path("docs/reference/defaults.md"))
	if err != nil {
		t.Fatal(err)
	}
	var got [][2]string
	for line := range strings.Lines(string(page)) {
		cells := strings.Split(line, " | ")
		if what, row := strings.CutPrefix(cells[0], "| "); row && what != "Parameter" {
			if len(cells) != 3 {
				t.Fatalf("%q has %d columns, not 3", line, len(cells))
			}
			got = append(got, [2]string{what, cells[1]})
		}
	}
	want := newHostnameDefaults(t).listRows()
	for i, row := range newServiceDefaults(t).listRows() {
		if row != want[i] {
			want[i][1] = fmt.Sprintf("Services: %s. Mesh hostnames: %s.", row[1], want[i][1])
		}
	}
	want = append(want, listBalancingRows(t)...)
	for i := range max(len(got), len(want)) {
		switch {
		case i >= len(got):
			t.Errorf("the page lacks %q", want[i])
		case i >= len(want):
			t.Errorf("the code has no %q", got[i])
		case got[i] != want[i]:
			t.Errorf("the page has %q, the code %q", got[i], want[i])
		}
	}
}
