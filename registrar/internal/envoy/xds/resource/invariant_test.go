package resource_test

import (
	"maps"
	"slices"
	"strings"
	"testing"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	commonfilterstatev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/common/set_filter_state/v3"
	ondemandv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/on_demand/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	tcpproxyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/tcp_proxy/v3"
	ondemandsecretv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/cert_selectors/on_demand_secret/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	"google.golang.org/protobuf/proto"

	"github.com/portolan-mesh/portolan/api/authority"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resourcetest"
)

// The same input in any order gives the same bytes, in 256 attempts.
func TestOrderDoesNotMatter(t *testing.T) {
	t.Parallel()
	pod := resourcetest.NewPod(t, "c1-eth0", "payments", "payments", "8080 9090=h2 5432=tcp 6379=tcp 7070")
	pod.Exports = []resource.Export{
		{Port: 5432, Peer: "mesh-b", TrustDomain: resourcetest.PeerDomain},
		{Port: 5432, Peer: "mesh-c", TrustDomain: "td.mesh-c"},
		{Port: 8080, Peer: "mesh-b", TrustDomain: resourcetest.PeerDomain, Healthy: true},
	}
	shuffled := pod
	shuffled.Exports = copyReversed(pod.Exports)
	shuffled.Ports, shuffled.OwnNames, shuffled.VIPRanges = copyReversed(pod.Ports), copyReversed(pod.OwnNames), copyReversed(pod.VIPRanges)
	inbound := func(p resource.Pod) string {
		l, err := resource.Inbound(p)
		if err != nil {
			t.Fatal(err)
		}
		tcp, err := resource.OutboundTCP(p)
		if err != nil {
			t.Fatal(err)
		}
		return marshalMessages(t, l, tcp)
	}
	want := inbound(pod)
	for range 128 {
		if inbound(pod) != want || inbound(shuffled) != want {
			t.Fatal("a pod's listeners depend on the order of its ports, names or ranges")
		}
	}
	for _, c := range resourcetest.ServiceClusters() {
		first, err := resource.Cluster(c)
		if err != nil {
			t.Fatal(err)
		}
		c.Identities = append(copyReversed(c.Identities), c.Identities[0])
		second, err := resource.Cluster(c)
		if err != nil {
			t.Fatal(err)
		}
		if marshalMessages(t, first) != marshalMessages(t, second) {
			t.Errorf("cluster %s depends on the order of its identities", c.Name)
		}
	}
	for _, a := range resourcetest.LoadAssignmentCases() {
		first := marshalMessages(t, resource.Endpoints(a.LoadAssignment))
		a.Endpoints = copyReversed(a.Endpoints)
		if marshalMessages(t, resource.Endpoints(a.LoadAssignment)) != first {
			t.Errorf("load assignment %q depends on the order of its endpoints", a.Case)
		}
	}
	routes := resourcetest.RouteTable(false)
	first := marshalMessages(t, resource.Routes(routes))
	routes.VirtualHosts = copyReversed(routes.VirtualHosts)
	if marshalMessages(t, resource.Routes(routes)) != first {
		t.Error("the route table depends on the order of its virtual hosts")
	}
}

// A builder does not change its input, and its result shares no memory with
// other resources.
func TestBuildersShareNothing(t *testing.T) {
	t.Parallel()
	build := func() []proto.Message {
		var out []proto.Message
		for _, s := range resourcetest.BuildShapes(t) {
			out = append(out, s.Resources...)
		}
		return out
	}
	want := marshalMessages(t, build()...)
	for _, m := range build() {
		eachMessage(t, m, func(m proto.Message) { proto.Reset(m) })
	}
	if marshalMessages(t, build()...) != want {
		t.Error("resources built later were changed through resources built earlier")
	}
	hosts := resourcetest.RouteTable(false).VirtualHosts
	slices.Reverse(hosts)
	before := slices.Clone(hosts)
	resource.Routes(resource.RouteTable{VirtualHosts: hosts, Domain: domain})
	if !slices.Equal(hosts, before) {
		t.Error("Routes reordered its caller's virtual hosts")
	}
}

// When ports are added to a pod, its name, its address, every field of the listener
// itself and the other chains stay the same, so that Envoy updates the listener in
// place and drains nothing else. Between one port and several, the chain gains or
// loses the check of the SNI; nothing else changes.
func TestPortAddTouchesOnlyChains(t *testing.T) {
	t.Parallel()
	build := func(ports string) *listenerv3.Listener {
		l, err := resource.Inbound(resourcetest.NewPod(t, "c1-eth0", "payments", "payments", ports))
		if err != nil {
			t.Fatal(err)
		}
		return l
	}
	chains := func(l *listenerv3.Listener) map[string]string {
		out := make(map[string]string)
		for _, c := range l.GetFilterChains() {
			out[c.GetName()] = marshalMessages(t, c)
		}
		return out
	}
	rest := func(l *listenerv3.Listener) string {
		l = proto.Clone(l).(*listenerv3.Listener)
		l.FilterChains, l.FilterChainMatcher = nil, nil
		return marshalMessages(t, l)
	}
	sets := []string{"8080", "8080 9090=h2", "8080 9090=h2 5432=tcp", "8080 7070 9090=h2 5432=tcp"}
	for i, set := range sets[1:] {
		before, after := build(sets[i]), build(set)
		if rest(before) != rest(after) {
			t.Errorf("%q -> %q: listener-level fields changed", sets[i], set)
		}
		if i == 0 {
			continue
		}
		now := chains(after)
		for name, bytes := range chains(before) {
			if now[name] != bytes {
				t.Errorf("%q -> %q: chain %s changed", sets[i], set, name)
			}
		}
	}
}

// A single-port pod has a filter chain for its port, one for all others, and no names of other pods or services, so
// it does not depend on them. A cluster contains no name of a pod.
func TestNoTraceOfOthers(t *testing.T) {
	t.Parallel()
	single := resourcetest.BuildPod(t, resourcetest.NewPod(t, "c1-eth0", "payments", "payments", "8080"))
	inbound := single[1].(*listenerv3.Listener)
	if n := len(inbound.GetFilterChains()); n != 2 {
		t.Errorf("a single-port pod has %d filter chains", n)
	}
	if chain := inbound.GetFilterChains()[0]; chain.GetFilterChainMatch() != nil {
		t.Errorf("the chain has conditions: %v", chain.GetFilterChainMatch())
	}
	for _, c := range resourcetest.ServiceClusters() {
		built, err := resource.Cluster(c)
		if err != nil {
			t.Fatal(err)
		}
		for _, trace := range []string{"c1-eth0", "/run/", "10.77.", "in|", "app|"} {
			if strings.Contains(marshalMessages(t, built), trace) {
				t.Errorf("cluster %s contains %q", c.Name, trace)
			}
		}
	}
}

// Every name to which a pod's resources refer is built with them, or is a name
// that the server answers on demand: a cluster, a secret, the route table.
func TestReferences(t *testing.T) {
	t.Parallel()
	for _, ports := range []string{"", "8080", "9090=h2", "5432=tcp", "8080 9090=h2 5432=tcp"} {
		spec := resourcetest.NewPod(t, "c1-eth0", "payments", "payments", ports)
		pair := resource.SVID(spec.Identity, nil, nil)
		known := map[string]bool{
			resource.RoutesName: true, "no|cluster": true, resource.XDSCluster: true, spec.Netns: true,
			pair[0].GetName(): true, pair[1].GetName(): true, resource.Bundle(trustDomain, nil).GetName(): true,
			spec.Netns + " " + resource.OutboundSecret(spec.Identity): true, // the key of the pod's pools
		}
		resources := resourcetest.BuildPod(t, spec)
		for _, r := range resources {
			switch r := r.(type) {
			case *clusterv3.Cluster:
				known[r.GetName()] = true
			case *corev3.TypedExtensionConfig:
				known[r.GetName()] = true
			}
		}
		seen := 0
		refer := func(name string) {
			seen++
			if !known[name] {
				t.Errorf("ports %q: a reference to %q, which is not built", ports, name)
			}
		}
		for _, r := range resources {
			eachMessage(t, r, func(m proto.Message) {
				switch m := m.(type) {
				case *routev3.RouteAction:
					refer(m.GetCluster())
				case *tcpproxyv3.TcpProxy:
					refer(m.GetCluster())
				case *hcmv3.Rds:
					refer(m.GetRouteConfigName())
				case *tlsv3.SdsSecretConfig:
					refer(m.GetName())
				case *ondemandsecretv3.Config:
					for _, name := range m.GetPrefetchSecretNames() {
						refer(name)
					}
				case *corev3.GrpcService_EnvoyGrpc:
					refer(m.GetClusterName())
				case *commonfilterstatev3.FilterStateValue:
					if text := m.GetFormatString().GetTextFormatSource().GetInlineString(); !strings.Contains(text, "%") && text != "true" {
						refer(text)
						if strings.HasPrefix(text, "app|") {
							refer("frames|" + text)
						}
					}
				}
			})
		}
		if seen == 0 {
			t.Error("no reference was found: the test is wrong")
		}
	}
}

// The SNI is explicit, and never derived from a request. Kubernetes Services set it per endpoint, and calls to a pod's
// address per connection. The server's identity is checked, and belongs to the trust domain whose bundle verifies the
// server. Both sides use TLS 1.3. Only a port of another mesh may be without TLS, because without an SNI the ports of
// this mesh could not be distinguished.
func TestTLSContexts(t *testing.T) {
	t.Parallel()
	clients, servers := 0, 0
	for _, s := range resourcetest.BuildShapes(t) {
		for _, r := range s.Resources {
			eachMessage(t, r, func(m proto.Message) {
				switch m := m.(type) {
				case *tlsv3.UpstreamTlsContext:
					clients++
					byEndpoint, byConnection := strings.HasPrefix(s.Name, "service-ports") && s.Name != "service-ports-failover", strings.HasPrefix(s.Name, "pod-services")
					if (m.GetSni() == "") != (byEndpoint || byConnection) || m.GetAutoHostSni() != byEndpoint || m.GetAutoSniSanValidation() {
						t.Errorf("%s: the SNI is not explicit: %v", s.Name, m)
					}
					if m.GetMaxSessionKeys().GetValue() != 0 || m.GetMaxSessionKeys() == nil {
						t.Errorf("%s: sessions are kept", s.Name)
					}
					validation := m.GetCommonTlsContext().GetCombinedValidationContext()
					bundle := validation.GetValidationContextSdsSecretConfig().GetName()
					for _, san := range validation.GetDefaultValidationContext().GetMatchTypedSubjectAltNames() {
						name := san.GetSanType() == tlsv3.SubjectAltNameMatcher_DNS && bundle == resource.BundleSecret(resourcetest.OwnerDomain)
						if !name && !strings.HasPrefix(san.GetMatcher().GetExact(), bundle+"/") && (!byConnection || san.GetMatcher().GetPrefix() != bundle+"/") {
							t.Errorf("%s: SAN %v with the bundle %s", s.Name, san, bundle)
						}
					}
				case *tlsv3.DownstreamTlsContext:
					servers++
					if !m.GetRequireClientCertificate().GetValue() {
						t.Errorf("%s: no client certificate is required", s.Name)
					}
				case *tlsv3.CommonTlsContext:
					if m.GetTlsParams().GetTlsMinimumProtocolVersion() != tlsv3.TlsParameters_TLSv1_3 {
						t.Errorf("%s: TLS below 1.3", s.Name)
					}
					if len(m.GetCombinedValidationContext().GetDefaultValidationContext().GetMatchTypedSubjectAltNames()) == 0 {
						t.Errorf("%s: the peer's identity is not checked", s.Name)
					}
				case *routev3.RouteAction:
					if m.GetAutoHostRewrite() != nil {
						t.Errorf("%s: the authority is rewritten", s.Name)
					}
				case *corev3.UpstreamHttpProtocolOptions:
					t.Errorf("%s: auto_sni or its like: %v", s.Name, m)
				}
			})
		}
	}
	if clients != 28 || servers == 0 {
		t.Errorf("%d client and %d server contexts: the test is wrong", clients, servers)
	}
}

// Every reference to one SDS or EDS name has the same bytes, in every listener and cluster; otherwise Envoy
// 1.40 never delivers the secret. All sources of on-demand clusters are equal, because a different source would
// open another stream. Envoy waits for a cluster on demand, for its load assignment, and for a listener's
// routes and access filters, as long as a registrar may be unavailable.
func TestSourcesAreIdentical(t *testing.T) {
	t.Parallel()
	const away = 15
	var ads, onDemand, patient string
	isPatient := map[*corev3.ConfigSource]bool{}
	for _, s := range resourcetest.BuildShapes(t) {
		for _, r := range s.Resources {
			eachMessage(t, r, func(m proto.Message) {
				switch m := m.(type) {
				case *clusterv3.Cluster_EdsClusterConfig:
					isPatient[m.GetEdsConfig()] = true
				case *hcmv3.Rds:
					isPatient[m.GetConfigSource()] = true
				case *corev3.ExtensionConfigSource:
					isPatient[m.GetConfigSource()] = true
					if m.GetDefaultConfig() != nil && !strings.HasSuffix(m.GetTypeUrls()[0], ".Composite") { // without rate limits, requests pass
						t.Errorf("%s: an access filter has a default", s.Name)
					}
				case *ondemandv3.OnDemandCds:
					if m.GetTimeout().GetSeconds() != away {
						t.Errorf("%s: a request waits %v for its cluster", s.Name, m.GetTimeout().AsDuration())
					}
				case *tcpproxyv3.TcpProxy_OnDemand:
					if m.GetTimeout().GetSeconds() != away {
						t.Errorf("%s: a connection waits %v for its cluster", s.Name, m.GetTimeout().AsDuration())
					}
				case *corev3.ConfigSource:
					first, seconds := &ads, int64(1)
					switch {
					case m.GetApiConfigSource() != nil:
						first, seconds = &onDemand, 0
					case isPatient[m]:
						first, seconds = &patient, away
					}
					if *first == "" {
						*first = marshalMessages(t, m)
					}
					if marshalMessages(t, m) != *first {
						t.Errorf("%s: another source: %v", s.Name, m)
					}
					if m.GetInitialFetchTimeout().GetSeconds() != seconds {
						t.Errorf("%s: waits %v for the first answer", s.Name, m.GetInitialFetchTimeout().AsDuration())
					}
				}
			})
		}
	}
	if ads == "" || onDemand == "" || patient == "" {
		t.Error("a source is missing: the test is wrong")
	}
	selectors, holders := 0, 0
	for _, s := range resourcetest.BuildShapes(t) {
		for _, r := range s.Resources {
			eachMessage(t, r, func(m proto.Message) {
				c, ok := m.(*ondemandsecretv3.Config)
				if !ok {
					return
				}
				selectors++
				if len(c.GetPrefetchSecretNames()) > 0 {
					holders++
				}
				if marshalMessages(t, c.GetConfigSource()) != ads {
					t.Errorf("%s: the selector's source differs", s.Name)
				}
			})
		}
	}
	if selectors != 28 || holders != 1 {
		t.Errorf("%d selectors, %d of them prefetch a certificate", selectors, holders)
	}
}

// A pod's connections use exactly the secrets that its identity's cluster prefetches. That cluster has no
// endpoints.
func TestCertificateIsHeld(t *testing.T) {
	t.Parallel()
	spec := resourcetest.NewPod(t, "c1-eth0", "payments", "payments", "8080 9090=h2 5432=tcp")
	used, held := map[string]bool{}, map[string]bool{}
	note := func(in map[string]bool) func(proto.Message) {
		return func(m proto.Message) {
			switch m := m.(type) {
			case *commonfilterstatev3.FilterStateValue:
				if strings.HasSuffix(m.GetObjectKey(), "on_demand_secret") {
					in[m.GetFormatString().GetTextFormatSource().GetInlineString()] = true
				}
			case *ondemandsecretv3.Config:
				for _, name := range m.GetPrefetchSecretNames() {
					in[name] = true
				}
			case *tlsv3.CommonTlsContext:
				for _, s := range m.GetTlsCertificateSdsSecretConfigs() {
					in[s.GetName()] = true
				}
			}
		}
	}
	for _, r := range resourcetest.BuildPod(t, spec) {
		eachMessage(t, r, note(used))
	}
	c := resource.CertificateCluster(spec.Identity, []byte("chain"))
	eachMessage(t, c, note(held))
	want := map[string]bool{resource.OutboundSecret(spec.Identity): true, resource.InboundSecret(spec.Identity): true}
	if !maps.Equal(used, want) || !maps.Equal(held, want) {
		t.Errorf("used are %v, prefetched %v, want %v", used, held, want)
	}
	if len(c.GetLoadAssignment().GetEndpoints()) > 0 {
		t.Errorf("the cluster has endpoints: %v", c.GetLoadAssignment())
	}
}

// No name of a local resource is an authority of a mesh, in any spelling, and no
// service's cluster can have such a name.
func TestNamesAreNoAuthorities(t *testing.T) {
	t.Parallel()
	id := resourcetest.NewPod(t, "c1-eth0", "payments", "payments", "8080").Identity
	for _, name := range []string{
		resource.InboundListener("c1-eth0"), resource.OutboundHTTPListener("c1-eth0"), resource.OutboundTCPListener("c1-eth0"),
		resource.AppClusterName("c1-eth0", 8080), resource.CertificateClusterName(id), resource.RoutesName, resource.XDSCluster, resource.InboundSecret(id),
		resource.IngressName, resource.ExportName(resourcetest.ExportedName("8080", "mesh-b")), resource.CleartextListener(15480), resource.CleartextRoutesName("mesh-b"),
	} {
		if !strings.Contains(name, "|") {
			t.Errorf("%q has no %q", name, "|")
		}
		if a, err := authority.Parse(name, "internal"); err == nil {
			t.Errorf("%q is an authority: %v", name, a)
		}
	}
	seen := make(map[string]bool)
	for _, port := range []uint16{80, 8080, 18080} {
		for _, id := range []string{"c1-eth0", "c1-eth01"} {
			name := resource.AppClusterName(id, port)
			if seen[name] {
				t.Errorf("%q is not unique", name)
			}
			seen[name] = true
		}
	}
	for got, want := range map[string]string{
		resource.BundleSecret("td.test"): "spiffe://td.test",
		resource.OutboundSecret(id):      "spiffe://td.test/ns/default/sa/payments",
		resource.InboundSecret(id):       "in|spiffe://td.test/ns/default/sa/payments",
	} {
		if got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

// Envoy shortens a host's next ejection for each interval in which the host is not ejected. A dead
// host must therefore fail again within one interval, or its ejections never grow.
func TestOutlierIntervalExceedsConnectTimeout(t *testing.T) {
	t.Parallel()
	c, err := resource.ExportCluster("p8080.payments.shop.mesh-b." + domain)
	if err != nil {
		t.Fatal(err)
	}
	if interval, timeout := c.GetOutlierDetection().GetInterval().AsDuration(), c.GetConnectTimeout().AsDuration(); interval <= timeout {
		t.Errorf("the interval is %s, and the connect timeout %s", interval, timeout)
	}
}
