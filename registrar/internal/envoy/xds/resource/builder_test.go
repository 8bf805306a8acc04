package resource_test

import (
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"testing"

	xdsmatcherv3 "github.com/cncf/xds/go/xds/type/matcher/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/proto"

	"github.com/portolan-mesh/portolan/api/authority"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resourcetest"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/record"
)

// Every builder refuses a pod that would produce an incorrect or unsafe listener; the error names the cause.
func TestPodRefused(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name string
		edit func(*resource.Pod)
		want string
	}{
		{"no ID", func(p *resource.Pod) { p.ID = "" }, `pod "": the ID is empty or not usable in a name`},
		{"ID with a bar", func(p *resource.Pod) { p.ID = "a|b" }, `pod "a|b": the ID is empty or not usable in a name`},
		{"ID not UTF-8", func(p *resource.Pod) { p.ID = "\xff" }, `pod "\xff": the ID is empty or not usable in a name`},
		{"relative netns", func(p *resource.Pod) { p.Netns = "netns/a" }, `pod p: netns path "netns/a" is not absolute`},
		{"no VIP range", func(p *resource.Pod) { p.VIPRanges = nil }, `pod p: no VIP range is given`},
		{"no trust domain", func(p *resource.Pod) { p.Identity.TrustDomain = "" }, `pod p: identity "spiffe:///ns/default/sa/payments" has an empty part`},
		{"no account", func(p *resource.Pod) { p.Identity.Account = "" }, `pod p: identity "spiffe://td.test/ns/default/sa/" has an empty part`},
		{"account with a slash", func(p *resource.Pod) { p.Identity.Account = "a/b" }, `pod p: identity "spiffe://td.test/ns/default/sa/a/b" has a part that a SPIFFE ID cannot carry`},
		{"account with a format", func(p *resource.Pod) { p.Identity.Account = "%PROTOCOL%" }, `pod p: identity "spiffe://td.test/ns/default/sa/%PROTOCOL%" has a part that a SPIFFE ID cannot carry`},
		{"no domain", func(p *resource.Pod) { p.Domain = "" }, `pod p: mesh domain is empty; use a name such as aether.internal`},
		{"bad service", func(p *resource.Pod) { p.Service.Name = "a.b" }, `pod p: service "default/a.b" has a part that is not a DNS label`},
		{"no address", func(p *resource.Pod) { p.Addresses = nil }, `pod p: it has no address; Envoy could not dial its applications`},
		{"no own name", func(p *resource.Pod) { p.OwnNames = nil }, `pod p: it has no host name; every request would be refused`},
		{"own name with a port", func(p *resource.Pod) { p.OwnNames = []string{"payments.aether.internal:8080"} }, `pod p: own name "payments.aether.internal:8080" is not a lowercase hostname in domain aether.internal`},
		{"own name in capitals", func(p *resource.Pod) { p.OwnNames = []string{"Payments.aether.internal"} }, `pod p: own name "Payments.aether.internal" is not a lowercase hostname in domain aether.internal`},
		{"own name that is not a hostname", func(p *resource.Pod) { p.OwnNames = []string{"*"} }, `pod p: own name "*" is not a lowercase hostname in domain aether.internal`},
		{"unknown protocol", func(p *resource.Pod) { p.Ports[0].Protocol = port.Unknown }, `pod p: port 8080 has protocol "unknown"; leave it out, it is not routable`},
		{"port 0", func(p *resource.Pod) { p.Ports[0].Number = 0 }, `pod p: port 0 has protocol "http"; leave it out, it is not routable`},
		{"port twice", func(p *resource.Pod) { p.Ports = append(p.Ports, port.Port{Number: 8080, Protocol: port.TCP}) }, `pod p: port 8080 is listed twice`},
		{"export of an unserved port", func(p *resource.Pod) { p.Exports[0].Port = 9090 }, `pod p: exported port 9090 is not among its ports`},
		{"export to no label", func(p *resource.Pod) { p.Exports[0].Peer = "mesh_b" }, `pod p: SNI "8080.payments.default.mesh_b.aether.internal": "mesh_b" is not a lowercase DNS label`},
		{"export to the pod's own trust domain", func(p *resource.Pod) { p.Exports[0].TrustDomain = trustDomain }, `pod p: trust domain "td.test" of peer mesh-b is empty, malformed or the pod's own`},
		{"export to everybody", func(p *resource.Pod) { p.Exports[0].TrustDomain = "" }, `pod p: trust domain "" of peer mesh-b is empty, malformed or the pod's own`},
		{"export twice", func(p *resource.Pod) { p.Exports = append(p.Exports, p.Exports[0]) }, `pod p: port 8080 is exported to mesh-b twice`},
		{"default not served", func(p *resource.Pod) { p.Default = 9090 }, `pod p: default port 9090 is not among its ports`},
	} {
		t.Run(tt.name, func(t *testing.T) {
			p := resourcetest.NewPod(t, "p", "payments", "payments", "8080")
			p.Exports = []resource.Export{{Port: 8080, Peer: "mesh-b", TrustDomain: resourcetest.PeerDomain}}
			tt.edit(&p)
			_, inbound := resource.Inbound(p)
			_, http := resource.OutboundHTTP(p)
			_, tcp := resource.OutboundTCP(p)
			_, app := resource.AppCluster(p, port.Port{Number: 8080, Protocol: port.HTTP})
			for builder, err := range map[string]error{"Inbound": inbound, "OutboundHTTP": http, "OutboundTCP": tcp, "AppCluster": app} {
				if err == nil || err.Error() != tt.want {
					t.Errorf("%s: got %v\nwant %s", builder, err, tt.want)
				}
			}
		})
	}
	client := resourcetest.NewPod(t, "client", "client", "client", "")
	if _, err := resource.Inbound(client); err == nil || err.Error() != "pod client serves no port: it has no inbound listener" {
		t.Errorf("a pod without ports: got %v", err)
	}
	if _, err := resource.AppCluster(resourcetest.NewPod(t, "p", "payments", "payments", "8080"), port.Port{Number: 9090, Protocol: port.HTTP}); err == nil || err.Error() != "pod p: port 9090 (http) is not among its ports" {
		t.Errorf("a port that the pod does not serve: got %v", err)
	}
}

// A cluster that would accept every server, or has the name of a local
// resource, is refused.
func TestClusterRefused(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name string
		edit func(*resource.ServiceCluster)
		want string
	}{
		{"no name", func(c *resource.ServiceCluster) { c.Name = "" }, `cluster "": name or SNI "8080" is empty or not UTF-8`},
		{"no SNI", func(c *resource.ServiceCluster) { c.SNI = "" }, `cluster "payments.aether.internal": name or SNI "" is empty or not UTF-8`},
		{"local name", func(c *resource.ServiceCluster) { c.Name = "app|x|1" }, `cluster "app|x|1": "|" is reserved for node-local names`},
		{"unknown protocol", func(c *resource.ServiceCluster) { c.Protocol = port.Unknown }, `cluster payments.aether.internal: protocol "unknown" is not routable`},
		{"no identity", func(c *resource.ServiceCluster) { c.Identities = nil }, `cluster payments.aether.internal: it has no server identity; publish a tombstone`},
		{"no trust domain", func(c *resource.ServiceCluster) { c.TrustDomain = "" }, `cluster payments.aether.internal: trust domain "" is empty or malformed`},
		{"foreign identity", func(c *resource.ServiceCluster) { c.Identities = []string{"spiffe://other/ns/a/sa/b"} }, `cluster payments.aether.internal: identity "spiffe://other/ns/a/sa/b" is not in trust domain td.test`},
		{"bare trust domain", func(c *resource.ServiceCluster) { c.Identities = []string{"spiffe://td.test/"} }, `cluster payments.aether.internal: identity "spiffe://td.test/" is not in trust domain td.test`},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := resourcetest.ServiceClusters()[0]
			tt.edit(&c)
			if _, err := resource.Cluster(c); err == nil || err.Error() != tt.want {
				t.Errorf("got %v\nwant %s", err, tt.want)
			}
		})
	}
}

// Every regular expression that Envoy gets must match a whole string. It is in
// this table with strings that it must match and strings that it must not match.
// An expression that is missing in the table fails the test.
func TestRegexes(t *testing.T) {
	t.Parallel()
	const traceIDs = "0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331"
	tables := map[string]struct{ match, refuse []string }{
		`HTTP/1\.1\|(GET|HEAD|OPTIONS)\|0?`: {
			[]string{"HTTP/1.1|GET|", "HTTP/1.1|HEAD|", "HTTP/1.1|OPTIONS|0"},
			[]string{"HTTP/2|GET|", "HTTP/1.1|POST|0", "HTTP/1.1|GET|10", "HTTP/1.1|GET|01", "HTTP/1.1|GET|chunked", "HTTP/1.1|GET|0websocket"},
		},
		`([1-9]\d{0,3}|[1-5]\d{4}|6[0-4]\d{3}|65[0-4]\d\d|655[0-2]\d|6553[0-5])\.(http\.)?(uid-c1-eth0|10\.1\.0\.2|fd00::2)`: {
			[]string{"1.uid-c1-eth0", "65535.http.uid-c1-eth0", "8080.10.1.0.2", "8080.http.fd00::2"},
			[]string{"", "0.uid-c1-eth0", "080.uid-c1-eth0", "65536.uid-c1-eth0", "80.uid-c1-eth01", "80.10.1.0.22", "80.10x1x0x2", "80.tcp.uid-c1-eth0"},
		},
		`(15003|15004|15005|15008|15009|15053)\..*`: {[]string{"15008.uid", "15053.http.uid"}, []string{"1500.uid", "15006.uid", "80.15008.uid"}},
		record.SampledPattern:                       {[]string{"00-" + traceIDs + "-01", "01-" + traceIDs + "-03-x"}, []string{"00-" + traceIDs + "-00", traceIDs + "-01"}},
		`15003|15004|15005|15007|15008|15009|15053`: {[]string{"15003", "15007"}, []string{"1500", "15006", "115007"}},
		`\d+\.http\..*`:                             {[]string{"9090.http.uid"}, []string{"9090.uid", "9090.http"}},
		"8080":                                      {[]string{"8080"}, []string{"18080", "80"}},
		`(8080|\d+\.http)\..*`:                      {[]string{"8080.uid", "9090.http.uid"}, []string{"18080.uid", "9090.uid", "9090.http"}},
		".+":                                        {[]string{"a", "8080", "payments.aether.internal"}, []string{""}},
		"[^:]*|" + authority.PortRegex(): {
			[]string{"payments.aether.internal", "payments.aether.internal:7777", "PAYMENTS.aether.internal:1", "p:65535"},
			[]string{"p:", "p:0", "p:08080", "p:65536", "p:80a", "p:1:2", "::1", "p: 80"},
		},
		authority.MeshRegex(domain): {
			[]string{"payments.aether.internal", "payments.default.aether.internal:9090", "p.aether.internal:65535"},
			[]string{"evil.com", "aether.internal", "a.b.c.aether.internal", "p.aether.internal:0", "p.aether.internal.evil.com", "P.aether.internal", "xds|registrar", "198.18.0.10:5432"},
		},
		"(" + authority.AnyRegex(domain) + `)\?[ -~]*`: {
			[]string{"payments.aether.internal?version=v2", "payments.default.aether.internal:9090?a=b&c=%3F"},
			[]string{"payments.aether.internal", "evil.com?version=v2", "payments.aether.internal?\xed\xa0\x80", "xds|registrar?payments.aether.internal?version=v2"},
		},
		`spiffe://td\.mesh-b/[A-Za-z0-9._/-]+`: {
			[]string{"spiffe://td.mesh-b/ns/shop/sa/checkout"},
			[]string{"", "spiffe://td.mesh-b/", "spiffe://tdxmesh-b/a", "spiffe://td.test/ns/shop/sa/a", "spiffe://td.mesh-b/a,spiffe://td.test/b", "spiffe://td.test/b,spiffe://td.mesh-b/a"},
		},
		`via_upstream 200 \d+ (([0-35-9]|1[013-6]) \S*|4 (|[1-9]\d{5,7}u|[1-9]\d{2,7}m|[1-9]\d{0,7}[SMH])) /[A-Za-z_][\w.]*/[A-Za-z_]\w*`: {
			[]string{"via_upstream 200 0 0  /shop.v1.Payments/Get", "via_upstream 200 1 16 1n /Payments/get_2", "via_upstream 200 4 4  /a/b", "via_upstream 200 4 4 100m /a/b"},
			[]string{
				"via_upstream 200 1 12  /a/b", "via_upstream 200  2  /a/b", "via_upstream 200 0   /a/b", "via_upstream 405 1 13  /a/b", "via_upstream 200 1 17  /a/b",
				"direct_response 200 1 14  /a/b", "via_upstream 200 0 0  /a/b?c", "via_upstream 200 0 0  /a/b/c", "via_upstream 200 0 0  /orders/1",
				"via_upstream 200 4 4 99m /a/b", "via_upstream 200 4 4 0S /a/b", "via_upstream 200 4 4 1S,0n /a/b", "via_upstream 200 4 4 1S /a/b /c/d",
			},
		},
		`([1-9]\d{0,3}|[1-5]\d{4}|6[0-4]\d{3}|65[0-4]\d\d|655[0-2]\d|6553[0-5])\.(http\.)?(replicas(\.[0-9a-f]+)*\.e3b0c442(\.[0-9a-f]+)*|uid-c1-eth0|10\.1\.0\.2|fd00::2)`: {
			[]string{"80.replicas.e3b0c442", "80.http.replicas.0a.e3b0c442.1b", "80.uid-c1-eth0"},
			[]string{"80.replicas", "80.replicas.0a", "80.e3b0c442", "replicas.e3b0c442", "80.replicas.e3b0c442."},
		},
		`(\C*; *)?route="?[^";]\C*`: {
			[]string{"route=1", `a=b; route="1"; c=d`, "a=b;route=1"},
			[]string{"route=", `route=""`, "route=; a=b", "my-route=1", "a=route=1", "a=b,route=1"},
		},
		`[2-9]|\d\d+`:                          {[]string{"2", "9", "10", "11"}, []string{"", "-", "0", "1"}},
		`spiffe://td\.mesh-c/[A-Za-z0-9._/-]+`: {[]string{"spiffe://td.mesh-c/a"}, []string{"spiffe://td.mesh-b/a"}},
		`(http://[ -~]*)\?[ -~]*`:              {[]string{"http://198.18.0.10:8080?version=v2"}, []string{"http://198.18.0.10:8080", "payments.aether.internal?version=v2"}},
	}
	seen := make(map[string]bool)
	for _, s := range resourcetest.BuildShapes(t) {
		for _, r := range s.Resources {
			eachMessage(t, r, func(m proto.Message) {
				switch m := m.(type) {
				case *matcherv3.RegexMatcher:
					seen[m.GetRegex()] = true
				case *xdsmatcherv3.RegexMatcher:
					seen[m.GetRegex()] = true
				}
			})
		}
	}
	for expression := range seen {
		table, ok := tables[expression]
		if !ok {
			t.Errorf("%q is sent and not tested", expression)
			continue
		}
		whole := regexp.MustCompile(`\A(?:` + strings.ReplaceAll(expression, `\C`, `(?s:.)`) + `)\z`) // Go lacks RE2's \C
		for _, s := range table.match {
			if !whole.MatchString(s) {
				t.Errorf("%q must match %q", expression, s)
			}
		}
		for _, s := range table.refuse {
			if whole.MatchString(s) {
				t.Errorf("%q must not match %q", expression, s)
			}
		}
	}
	if len(seen) != len(tables) {
		t.Errorf("%d expressions are sent, %d tested: %v", len(seen), len(tables), seen)
	}
}

// The table has the virtual hosts unchanged and sorted, then one with all refused
// names, the catch-all, and the one for requests that select pods. Domains are unique, as Envoy requires.
func TestRoutes(t *testing.T) {
	t.Parallel()
	routes := resource.Routes(resourcetest.RouteTable(false))
	var names []string
	domains := make(map[string]bool)
	for _, v := range routes.GetVirtualHosts() {
		names = append(names, v.GetName())
		for _, d := range v.GetDomains() {
			if domains[d] {
				t.Errorf("domain %q occurs twice", d)
			}
			domains[d] = true
		}
	}
	if want := []string{"payments", "payments:9090", "|refused", "|absent", "|any", "|subset"}; !slices.Equal(names, want) {
		t.Errorf("got %q, want %q", names, want)
	}
	if routes.GetName() != resource.RoutesName || routes.GetValidateClusters().GetValue() {
		t.Errorf("name %q, validate_clusters %v", routes.GetName(), routes.GetValidateClusters())
	}
	// A virtual host has either routes to a cluster or refusals, never both, so a stale virtual host cannot
	// refuse a name that Envoy could request on demand.
	for _, v := range routes.GetVirtualHosts() {
		for _, r := range v.GetRoutes() {
			if r.GetRoute() != nil && r.GetRoute().GetTimeout().AsDuration() != 0 {
				t.Errorf("%s: a route has a timeout", v.GetName())
			}
		}
	}
}

// buildLargeTable returns a route table of n services with two ports each.
func buildLargeTable(n int) resource.RouteTable {
	t := resource.RouteTable{Domain: domain}
	for i := range n {
		flat := fmt.Sprintf("service-%d.%s", i, domain)
		spaced := fmt.Sprintf("service-%d.default.%s", i, domain)
		for _, v := range []resource.VirtualHost{
			{Name: flat, Domains: []string{flat, flat + ":8080", spaced, spaced + ":8080"}, Cluster: flat},
			{Name: flat + ":9090", Domains: []string{flat + ":9090", spaced + ":9090"}, Cluster: flat + ":9090"},
			{Name: flat + ":*", Domains: []string{flat + ":*", spaced + ":*"}},
		} {
			t.VirtualHosts = append(t.VirtualHosts, resource.NewVirtualHost(v))
		}
	}
	return t
}

// Measures the cost of one catalog change, with 3,000 services of two ports each whose virtual hosts are
// already built, and the size of the response.
func BenchmarkRoutes(b *testing.B) {
	t := buildLargeTable(3000)
	b.Run("build", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			resource.Routes(t)
		}
	})
	b.Run("marshal", func(b *testing.B) {
		routes := resource.Routes(t)
		b.ReportAllocs()
		for b.Loop() {
			b.SetBytes(int64(len(marshalMessages(b, routes))))
		}
	})
}

// One pod with eight ports; one service cluster; a load assignment of 100.
func BenchmarkBuilders(b *testing.B) {
	pod := resourcetest.NewPod(b, "c1-eth0", "payments", "payments", "8080 8081 8082 8083 9090=h2 9091=h2 5432=tcp 6379=tcp")
	b.Run("inbound", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			if _, err := resource.Inbound(pod); err != nil {
				b.Fatal(err)
			}
		}
	})
	b.Run("cluster", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			if _, err := resource.Cluster(resourcetest.ServiceClusters()[0]); err != nil {
				b.Fatal(err)
			}
		}
	})
	a := resource.LoadAssignment{Name: "payments." + domain, Self: model.Locality{Region: "r1", Zone: "a"}}
	for i := range 100 {
		a.Endpoints = append(a.Endpoints, resource.Endpoint{
			Addr: netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, byte(i)}), resource.InboundPort), Weight: 1,
			Locality: model.Locality{Region: "r1", Zone: string(rune('a' + i%3))},
		})
	}
	b.Run("endpoints-100", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			resource.Endpoints(a)
		}
	})
}
