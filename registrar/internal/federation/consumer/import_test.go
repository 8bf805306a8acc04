package consumer

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
	hamlettypes "github.com/portolan-mesh/portolan/api/hamlet/types/v1alpha2"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/federation/owner"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/projection"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

var (
	own  = Mesh{VirtualAddresses: []netip.Prefix{netip.MustParsePrefix("198.18.0.0/15")}}
	peer = federationv1alpha1.Peer{Name: "mesh-a", TrustDomain: "mesh-a.example", Addresses: []string{"203.0.113.0/24", "198.18.0.0/15", "::/0", "gw.mesh-a.example"}}

	fqdn    = "payments.shop.mesh-a.example"
	gateway = netip.MustParseAddrPort("203.0.113.10:15443")
	second  = netip.MustParseAddrPort("203.0.113.11:15443")
)

// minimalService returns a service that is accepted.
func minimalService() *hamlettypes.FederatedService {
	return &hamlettypes.FederatedService{
		Name: "payments.shop", Fqdn: fqdn, Sans: []string{"spiffe://mesh-a.example/ns/shop/sa/payments"},
		Endpoints: []*hamlettypes.Endpoint{{Address: "203.0.113.10", Port: 15443, Labels: []string{"one"}}},
		Instances: []*hamlettypes.Instance{{Id: "web", Protocol: "MTLS", Metadata: map[string]string{"SNI": "web.sni", "PORT": "8080"}, EndpointSelector: []string{"one"}}},
	}
}

// A Portolan mesh's offer is imported with the same ports: the service's name has all of them, and each port
// also has a separate name.
func TestImportOffer(t *testing.T) {
	t.Parallel()
	offer, err := owner.Offer(owner.Mesh{Domain: "mesh-a.example", Ingress: []string{gateway.String(), "gw.mesh-a.example:15443"}},
		federationv1alpha1.Peer{Name: "mesh-b", Exports: []federationv1alpha1.Export{{Service: "payments.shop"}}},
		projection.Served{
			Key: model.ServiceKey{Namespace: "shop", Name: "payments"}, Default: 8080, Identities: []string{"spiffe://mesh-a.example/ns/shop/sa/payments"},
			Ports: []port.Port{{Number: 5432, Protocol: port.TCP}, {Number: 8080, Protocol: port.HTTP}, {Number: 9090, Protocol: port.H2}},
		})
	if err != nil {
		t.Fatal(err)
	}
	got, err := Import(own, peer, offer, map[string][]netip.Addr{"gw.mesh-a.example": {second.Addr()}})
	if err != nil {
		t.Fatal(err)
	}
	ports := []model.ImportPort{
		{Number: 5432, Protocol: port.TCP, SNI: "5432.payments.shop.mesh-b.mesh-a.example", Endpoints: []netip.AddrPort{gateway, second}, Frames: true},
		{Number: 8080, Protocol: port.HTTP, SNI: "8080.payments.shop.mesh-b.mesh-a.example", Endpoints: []netip.AddrPort{gateway, second}, Frames: true},
		{Number: 9090, Protocol: port.H2, SNI: "9090.payments.shop.mesh-b.mesh-a.example", Endpoints: []netip.AddrPort{gateway, second}, Frames: true},
	}
	name := func(host string, def uint16, ports ...model.ImportPort) model.Import {
		return model.Import{
			Service: model.ServiceKey{Peer: "mesh-a", Name: host}, TrustDomain: "mesh-a.example",
			SANs: []string{"spiffe://mesh-a.example/ns/shop/sa/payments"}, Default: def, Ports: ports,
		}
	}
	want := Result{Hostnames: []string{"gw.mesh-a.example"}, Imports: []model.Import{
		name(fqdn, 8080, ports...), name("p8080."+fqdn, 8080, ports[1]), name("p5432."+fqdn, 5432, ports[0]), name("p9090."+fqdn, 9090, ports[2]),
	}}
	if diff := cmp.Diff(want, got, cmp.Comparer(func(a, b netip.AddrPort) bool { return a == b })); diff != "" {
		t.Error(diff)
	}
}

// A cleartext offer from a Portolan mesh gets the same names, if the configuration allows it. Its HTTP ports
// share one address.
func TestImportCleartextOffer(t *testing.T) {
	t.Parallel()
	offer, err := owner.Offer(owner.Mesh{Domain: "mesh-a.example", Ingress: []string{gateway.String()}, HTTPPort: 15480},
		federationv1alpha1.Peer{Name: "mesh-b", Exports: []federationv1alpha1.Export{
			{Service: "payments.shop", Ports: []uint16{8080, 9090}, Cleartext: true}, {Service: "payments.shop", Ports: []uint16{5432}, Cleartext: true, CleartextPort: 15432},
		}},
		projection.Served{
			Key: model.ServiceKey{Namespace: "shop", Name: "payments"}, Default: 8080, Identities: []string{"spiffe://mesh-a.example/ns/shop/sa/payments"},
			Ports: []port.Port{{Number: 5432, Protocol: port.TCP}, {Number: 8080, Protocol: port.HTTP}, {Number: 9090, Protocol: port.H2}},
		})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := Import(own, peer, offer, nil); status.Code(err) != codes.FailedPrecondition {
		t.Errorf("got %v, want a refusal", err)
	}
	open := peer
	open.Cleartext = true
	got, err := Import(own, open, offer, nil)
	if err != nil || len(got.Notes) > 0 || len(got.Imports) != 4 || got.Imports[0].Default != 8080 {
		t.Fatalf("%+v, %v", got, err)
	}
	for i, want := range []model.ImportPort{
		{Number: 5432, Protocol: port.TCP, Endpoints: []netip.AddrPort{netip.AddrPortFrom(gateway.Addr(), 15432)}},
		{Number: 8080, Protocol: port.HTTP, Host: "p8080." + fqdn, Endpoints: []netip.AddrPort{netip.AddrPortFrom(gateway.Addr(), 15480)}},
		{Number: 9090, Protocol: port.H2, Host: "p9090." + fqdn, Endpoints: []netip.AddrPort{netip.AddrPortFrom(gateway.Addr(), 15480)}},
	} {
		if diff := cmp.Diff(want, got.Imports[0].Ports[i], cmp.Comparer(func(a, b netip.AddrPort) bool { return a == b })); diff != "" {
			t.Error(diff)
		}
	}
}

// If the owner does not export the default port, requests without a port fail instead of reaching another
// port.
func TestImportWithoutDefaultPort(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		ports []port.Port
		want  string
	}{
		{[]port.Port{{Number: 9090, Protocol: port.H2}}, "80=http 9090=h2"},
		{[]port.Port{{Number: 80, Protocol: port.HTTP}, {Number: 9090, Protocol: port.H2}}, "80=http 9090=h2 60527=http"},
		{[]port.Port{{Number: 80, Protocol: port.TCP}, {Number: 81, Protocol: port.HTTP}}, "80=tcp 81=http 82=http"},
	} {
		export := federationv1alpha1.Export{Service: "payments.shop"}
		for _, p := range tt.ports {
			export.Ports = append(export.Ports, p.Number)
		}
		offer, err := owner.Offer(owner.Mesh{Domain: "mesh-a.example", Ingress: []string{gateway.String()}},
			federationv1alpha1.Peer{Name: "mesh-b", Exports: []federationv1alpha1.Export{export}}, projection.Served{
				Key: model.ServiceKey{Namespace: "shop", Name: "payments"}, Default: 8080, Identities: []string{"spiffe://mesh-a.example/ns/shop/sa/payments"},
				Ports: append([]port.Port{{Number: 8080, Protocol: port.HTTP}}, tt.ports...),
			})
		if err != nil {
			t.Fatal(err)
		}
		got, err := Import(own, peer, offer, nil)
		if err != nil {
			t.Fatal(err)
		}
		parent := got.Imports[0]
		var ports []string
		for _, p := range parent.Ports {
			ports = append(ports, fmt.Sprintf("%d=%s", p.Number, p.Protocol))
			if (p.Number == parent.Default) != (len(p.Endpoints) == 0) {
				t.Errorf("port %d of %v has the endpoints %v, and %d is the default", p.Number, tt.ports, p.Endpoints, parent.Default)
			}
		}
		if strings.Join(ports, " ") != tt.want || !slices.Contains(got.Notes, "requests without a port fail: the service's default port is not exported") {
			t.Errorf("%v: got %s, %q", tt.ports, ports, got.Notes)
		}
	}
}

// Each kind of invalid object is refused with the right code, field path and problem.
func TestImportRefuses(t *testing.T) {
	t.Parallel()
	type service = hamlettypes.FederatedService
	long := strings.Repeat("x", 64)
	for _, tt := range []struct {
		name   string
		change func(s *service)
		code   codes.Code
		want   string
	}{
		{"service without instances", func(s *service) { s.Instances = nil }, codes.InvalidArgument, "instances: there is none; name at least one port or protocol"},
		{"service without endpoints", func(s *service) { s.Endpoints = nil }, codes.InvalidArgument, "endpoints: there is none; the service cannot be reached"},
		{"instance without ID", func(s *service) { s.Instances[0].Id = "" }, codes.InvalidArgument, "instances[0].id: it is empty"},
		{"two instances whose IDs differ in case only", func(s *service) {
			s.Instances = append(s.Instances, proto.CloneOf(s.GetInstances()[0]))
			s.Instances[1].Id = "WEB"
		}, codes.InvalidArgument, `instances[1].id: "WEB" is the ID of instances[0] too`},
		{"unknown protocol", func(s *service) { s.Instances[0].Protocol = "UDP" }, codes.InvalidArgument, `instances[0].protocol: "UDP" is none of HTTP, HTTPS, GRPC, HTTP2, MONGO, TCP, TLS, MTLS`},
		{"unknown protocol inside of TLS", func(s *service) { s.Instances[0].Metadata["APP_PROTOCOL"] = "QUIC" }, codes.InvalidArgument, `instances[0].metadata["APP_PROTOCOL"]: "QUIC" is not a protocol that this version knows`},
		{"TLS without SNI", func(s *service) { s.Instances[0].Protocol, s.Instances[0].Metadata = "tls", nil }, codes.InvalidArgument, `instances[0].metadata["SNI"]: it is missing, and TLS is routed by it`},
		{"SNI that Envoy cannot send", func(s *service) { s.Instances[0].Metadata["SNI"] = strings.Repeat("x", 300) }, codes.InvalidArgument, `instances[0].metadata["SNI"]: 300 bytes, at most 255 are allowed`},
		{"SNI with a blank", func(s *service) { s.Instances[0].Metadata["SNI"] = "a b" }, codes.InvalidArgument, `instances[0].metadata["SNI"]: "a b" contains characters other than visible ASCII`},
		{"SNI in two spellings", func(s *service) { s.Instances[0].Metadata["sni"] = "other" }, codes.InvalidArgument, `instances[0].metadata: SNI appears in two spellings with different values`},
		{"cleartext that the configuration does not allow", func(s *service) { s.Instances[0].Protocol, s.Instances[0].Metadata = "HTTP", nil }, codes.FailedPrecondition, `instances[0].protocol: HTTP without SNI has no TLS, which peer mesh-a may not offer; set cleartext: true`},
		{"port with a leading zero", func(s *service) { s.Instances[0].Metadata["PORT"] = "08080" }, codes.InvalidArgument, `instances[0].metadata["PORT"]: port "08080": must not be 0 or start with 0`},
		{"port past the last", func(s *service) { s.Instances[0].Metadata["PORT"] = "65536" }, codes.InvalidArgument, `instances[0].metadata["PORT"]: port "65536": not in 1-65535`},
		{"endpoint on port 0", func(s *service) { s.Endpoints[0].Port = 0 }, codes.InvalidArgument, `endpoints[0].port: 0 is not in 1-65535`},
		{"endpoint past the last port", func(s *service) { s.Endpoints[0].Port = 65536 }, codes.InvalidArgument, `endpoints[0].port: 65536 is not in 1-65535`},
		{"endpoint that is a prefix", func(s *service) { s.Endpoints[0].Address = "203.0.113.0/24" }, codes.InvalidArgument, `endpoints[0].address: "203.0.113.0/24" is a prefix, not an address`},
		{"endpoint with a zone", func(s *service) { s.Endpoints[0].Address = "fe80::1%eth0" }, codes.InvalidArgument, `endpoints[0].address: "fe80::1%eth0" has a zone, which is not valid on another host`},
		{"endpoint without address", func(s *service) { s.Endpoints[0].Address = "" }, codes.InvalidArgument, `endpoints[0].address: "" is neither an IP address nor a host name: it is empty`},
		{"endpoint outside the listed addresses", func(s *service) { s.Endpoints[0].Address = "10.0.0.1" }, codes.PermissionDenied, `endpoints[0].address: 10.0.0.1 is not in the addresses of peer mesh-a`},
		{"endpoint by a name that is not listed", func(s *service) { s.Endpoints[0].Address = "kubernetes.default.svc" }, codes.PermissionDenied, `endpoints[0].address: kubernetes.default.svc is not in the addresses of peer mesh-a`},
		{"endpoint on loopback, listed or not", func(s *service) { s.Endpoints[0].Address = "::1" }, codes.PermissionDenied, `endpoints[0].address: ::1 is a loopback address`},
		{"endpoint in this mesh's virtual addresses", func(s *service) { s.Endpoints[0].Address = "198.18.0.7" }, codes.PermissionDenied, `endpoints[0].address: 198.18.0.7 is in 198.18.0.0/15, the virtual addresses of this mesh`},
		{"name of an endpoint that leads to loopback", func(s *service) { s.Endpoints[0].Address = "gw.mesh-a.example." }, codes.PermissionDenied, `endpoints[0].address: 127.0.0.1 is a loopback address`},
		{"empty name", func(s *service) { s.Fqdn = "" }, codes.InvalidArgument, `fqdn: "" is not a host name: it is empty`},
		{"name with a wildcard", func(s *service) { s.Fqdn = "*.mesh-a.example" }, codes.InvalidArgument, `fqdn: "*.mesh-a.example" is not a host name: each label must have`},
		{"name with a label that is too long", func(s *service) { s.Fqdn = long + ".mesh-a.example" }, codes.InvalidArgument, `fqdn: "` + long},
		{"name that is too long", func(s *service) { s.Fqdn = strings.Repeat("x.", 130) + "mesh-a.example" }, codes.InvalidArgument, `fqdn: "x.`},
		{"name that is an address", func(s *service) { s.Fqdn = "203.0.113.10" }, codes.InvalidArgument, `fqdn: "203.0.113.10" is not a host name: it ends in a number, like an IP address`},
		{"name of one label", func(s *service) { s.Fqdn = "payments" }, codes.InvalidArgument, `fqdn: "payments" has one label; it needs the owner's domain`},
		{"name that is not ASCII", func(s *service) { s.Fqdn = "pâtés.mesh-a.example" }, codes.InvalidArgument, `fqdn: "pâtés.mesh-a.example" is not a host name`},
		{"name of this mesh or of another peer", func(s *service) { s.Fqdn = "payments.shop.mesh-b.example" }, codes.PermissionDenied, `fqdn: payments.shop.mesh-b.example is not in mesh-a.example, the domains of peer mesh-a`},
		{"name that only ends like the peer's", func(s *service) { s.Fqdn = "evilmesh-a.example" }, codes.PermissionDenied, `fqdn: evilmesh-a.example is not in`},
		{"TLS without identities", func(s *service) { s.Sans = nil }, codes.InvalidArgument, `sans: there is none, but instances[0] uses TLS; list the identities that its endpoints present`},
		{"identity of this mesh or of another peer", func(s *service) { s.Sans[0] = "URI:spiffe://mesh-b.example/ns/shop/sa/payments" }, codes.PermissionDenied, `sans[0]: spiffe://mesh-b.example/ns/shop/sa/payments is not in mesh-a.example, the trust domain of peer mesh-a`},
		{"identity that is a whole trust domain", func(s *service) { s.Sans[0] = "spiffe://mesh-a.example" }, codes.InvalidArgument, `sans[0]: spiffe://mesh-a.example is a trust domain, not a workload`},
		{"identity that is not a SPIFFE ID", func(s *service) { s.Sans[0] = "https://mesh-a.example/x" }, codes.InvalidArgument, `sans[0]: "https://mesh-a.example/x" is not a SPIFFE ID`},
		{"control character", func(s *service) { s.Instances[0].Description = "\x1b[31m" }, codes.InvalidArgument, `instances[0].description: "\x1b[31m" has a control character`},
		{"control character in a key", func(s *service) { s.Labels = map[string]string{"\n": ""} }, codes.InvalidArgument, `labels: "\n" has a control character`},
		{"too many instances", func(s *service) { s.Instances = make([]*hamlettypes.Instance, 1025) }, codes.ResourceExhausted, `instances: 1025 entries, at most 1024 are allowed`},
		{"too many endpoints", func(s *service) { s.Endpoints = make([]*hamlettypes.Endpoint, 257) }, codes.ResourceExhausted, `endpoints: 257 entries, at most 256 are allowed`},
		{"too many tags", func(s *service) { s.Tags = make([]string, 257) }, codes.ResourceExhausted, `tags: 257 entries, at most 256 are allowed`},
		{"text that is too long", func(s *service) { s.Description = strings.Repeat("x", 5000) }, codes.ResourceExhausted, `description: 5000 bytes, at most 4096 are allowed`},
		{"object that is too large", func(s *service) { s.Description = strings.Repeat("x", 2<<20) }, codes.ResourceExhausted, `service: 20973`},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := minimalService()
			resolved := map[string][]netip.Addr{"gw.mesh-a.example": {netip.MustParseAddr("127.0.0.1")}}
			if _, err := Import(own, peer, s, resolved); err != nil {
				t.Fatal(err)
			}
			tt.change(s)
			got, err := Import(own, peer, s, resolved)
			var refusal *Refusal
			if !errors.As(err, &refusal) || !strings.HasPrefix(err.Error(), tt.want) || status.Code(err) != tt.code || len(got.Imports) != 0 {
				t.Errorf("got  %v %v, %v\nwant %v %s", status.Code(err), err, got, tt.code, tt.want)
			}
		})
	}
}

// Each field of an accepted object has its documented effect. The expected strings have the form "name
// default: port protocol SNI endpoints ...".
func TestImportAccepts(t *testing.T) {
	t.Parallel()
	type service = hamlettypes.FederatedService
	instance := func(id, protocol string, selector []string, metadata ...string) *hamlettypes.Instance {
		out := &hamlettypes.Instance{Id: id, Protocol: protocol, EndpointSelector: selector, Metadata: map[string]string{}}
		for i := 0; i < len(metadata); i += 2 {
			out.Metadata[metadata[i]] = metadata[i+1]
		}
		return out
	}
	two := func(s *service) {
		s.Endpoints = append(s.Endpoints, &hamlettypes.Endpoint{Address: "203.0.113.11", Port: 15443, Labels: []string{"two"}})
	}
	both := gateway.String() + "," + second.String()
	for _, tt := range []struct {
		name   string
		change func(s *service)
		want   []string
		notes  string
	}{
		{
			"name in upper case with a dot at the end", func(s *service) { s.Fqdn = "Payments.Shop.MESH-A.example." },
			[]string{fqdn + " 8080: 8080 tcp web.sni " + gateway.String(), "web." + fqdn + " 8080: 8080 tcp web.sni " + gateway.String()},
			"",
		},
		{
			"instance that selects one of two endpoints", func(s *service) {
				two(s)
				s.Instances = []*hamlettypes.Instance{
					instance("a", "MTLS", []string{"two"}, "SNI", "a", "PORT", "1"),
					instance("b", "MTLS", []string{"none", "one"}, "SNI", "b", "PORT", "2"),
				}
			},
			[]string{
				fqdn + " 1: 1 tcp a " + second.String() + " 2 tcp b " + gateway.String(),
				"a." + fqdn + " 1: 1 tcp a " + second.String(), "b." + fqdn + " 2: 2 tcp b " + gateway.String(),
			},
			"",
		},
		{
			"selector without a match means all endpoints", func(s *service) {
				two(s)
				s.Instances[0].EndpointSelector = []string{"One"}
			},
			[]string{fqdn + " 8080: 8080 tcp web.sni " + both, "web." + fqdn + " 8080: 8080 tcp web.sni " + both},
			`instance web selects ["One"], which no endpoint has: all endpoints lead to it`,
		},
		{
			"no selector means all endpoints", func(s *service) {
				two(s)
				s.Instances[0].EndpointSelector = nil
			},
			[]string{fqdn + " 8080: 8080 tcp web.sni " + both, "web." + fqdn + " 8080: 8080 tcp web.sni " + both},
			"",
		},
		{
			"endpoint twice has the labels of both", func(s *service) {
				s.Endpoints = append(s.Endpoints, &hamlettypes.Endpoint{Address: "::ffff:203.0.113.10", Port: 15443, Labels: []string{"two"}})
				s.Instances[0].EndpointSelector = []string{"two"}
			},
			[]string{fqdn + " 8080: 8080 tcp web.sni " + gateway.String(), "web." + fqdn + " 8080: 8080 tcp web.sni " + gateway.String()},
			"",
		},
		{
			"endpoint by name, as it resolves", func(s *service) { s.Endpoints[0].Address = "GW.mesh-a.example" },
			[]string{fqdn + " 8080: 8080 tcp web.sni " + second.String(), "web." + fqdn + " 8080: 8080 tcp web.sni " + second.String()},
			"",
		},
		{
			"endpoint with brackets", func(s *service) { s.Endpoints[0].Address = "[2001:db8::1]" },
			[]string{fqdn + " 8080: 8080 tcp web.sni [2001:db8::1]:15443", "web." + fqdn + " 8080: 8080 tcp web.sni [2001:db8::1]:15443"},
			"",
		},
		{
			"marked instance is the default one", func(s *service) {
				s.Instances = append(s.Instances, instance("b", "MTLS", nil, "SNI", "b", "PORT", "1", "APP_PROTOCOL", "http", "DEFAULT", "TRUE"))
			},
			[]string{
				fqdn + " 1: 1 http b " + gateway.String() + " 8080 tcp web.sni " + gateway.String(),
				"web." + fqdn + " 8080: 8080 tcp web.sni " + gateway.String(), "b." + fqdn + " 1: 1 http b " + gateway.String(),
			},
			"",
		},
		{
			"two instances with one port: the first has it", func(s *service) {
				s.Instances = append(s.Instances, instance("b", "MTLS", nil, "SNI", "b", "PORT", "8080"))
			},
			[]string{
				fqdn + " 8080: 8080 tcp web.sni " + gateway.String() + " 54932 tcp b " + gateway.String(),
				"web." + fqdn + " 8080: 8080 tcp web.sni " + gateway.String(), "b." + fqdn + " 8080: 8080 tcp b " + gateway.String(),
			},
			"instance b is at port 54932; port 8080 leads to instance web",
		},
		{
			"two instances with one port: the marked one has it", func(s *service) {
				s.Instances = append(s.Instances, instance("b", "MTLS", nil, "SNI", "b", "PORT", "8080", "DEFAULT", "true"))
			},
			[]string{
				fqdn + " 8080: 8080 tcp b " + gateway.String() + " 60930 tcp web.sni " + gateway.String(),
				"web." + fqdn + " 8080: 8080 tcp web.sni " + gateway.String(), "b." + fqdn + " 8080: 8080 tcp b " + gateway.String(),
			},
			"instance web is at port 60930; port 8080 leads to instance b",
		},
		{
			"HTTP on port 80 beside another default gets another port", func(s *service) {
				s.Instances = append(s.Instances, instance("b", "HTTP", nil, "SNI", "b"))
			},
			[]string{
				fqdn + " 8080: 8080 tcp web.sni " + gateway.String() + " 54932 http b " + gateway.String(),
				"web." + fqdn + " 8080: 8080 tcp web.sni " + gateway.String(), "b." + fqdn + " 80: 80 http b " + gateway.String(),
			},
			"instance b is at port 54932; requests for port 80 go to the default port",
		},
		{
			"instance of another vendor: its port in lower case, its name as SNI", func(s *service) {
				s.Instances = []*hamlettypes.Instance{instance("inst-pool-1", "https", nil, "port", "8443", "cert", "PEM")}
			},
			[]string{fqdn + " 8443: 8443 http " + fqdn + " " + gateway.String(), "inst-pool-1." + fqdn + " 8443: 8443 http " + fqdn + " " + gateway.String()},
			"",
		},
		{
			"HTTPS without SNI uses the host name", func(s *service) {
				s.Instances = []*hamlettypes.Instance{instance("a", "HTTPS", nil, "Hostname", "h.example", "PORT", "443")}
			},
			[]string{fqdn + " 443: 443 http h.example " + gateway.String(), "a." + fqdn + " 443: 443 http h.example " + gateway.String()},
			"",
		},
		{
			"SNI goes as it came, with TLS whatever the protocol", func(s *service) {
				s.Instances = []*hamlettypes.Instance{instance("a", "HTTP", nil, "SNI", "outbound_.8080_._.Web", "PORT", "8080")}
			},
			[]string{
				fqdn + " 8080: 8080 http outbound_.8080_._.Web " + gateway.String(),
				"a." + fqdn + " 8080: 8080 http outbound_.8080_._.Web " + gateway.String(),
			},
			"",
		},
		{
			"ID that is not a DNS label", func(s *service) { s.Instances[0].Id = "Web_Server.1" },
			[]string{
				fqdn + " 8080: 8080 tcp web.sni " + gateway.String(),
				"web-server-1-33344fbc." + fqdn + " 8080: 8080 tcp web.sni " + gateway.String(),
			},
			"",
		},
		{
			"instance whose name would be too long", func(s *service) {
				s.Fqdn = strings.Repeat("x.", 118) + "mesh-a.example"
				s.Instances[0].Id = "abcd"
			},
			[]string{strings.Repeat("x.", 118) + "mesh-a.example 8080: 8080 tcp web.sni " + gateway.String()},
			"instance abcd has no separate hostname: it would have 255 bytes",
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s := minimalService()
			tt.change(s)
			got, err := Import(own, peer, s, map[string][]netip.Addr{"gw.mesh-a.example": {second.Addr()}})
			if err != nil {
				t.Fatal(err)
			}
			var texts []string
			for _, one := range got.Imports {
				texts = append(texts, describeImport(one))
			}
			if diff := cmp.Diff(tt.want, texts); diff != "" {
				t.Error(diff)
			}
			if notes := strings.Join(got.Notes, "\n"); notes != tt.notes {
				t.Errorf("notes: %s\nwant   %s", notes, tt.notes)
			}
		})
	}
}

func describeImport(i model.Import) string {
	var b strings.Builder
	b.WriteString(i.Service.Name + " " + strconv.Itoa(int(i.Default)) + ":")
	for _, p := range i.Ports {
		endpoints := make([]string, len(p.Endpoints))
		for n, e := range p.Endpoints {
			endpoints[n] = e.String()
		}
		b.WriteString(" " + strings.TrimSpace(strconv.Itoa(int(p.Number))+" "+p.Protocol.String()+" "+p.SNI) + " " + strings.Join(endpoints, ","))
	}
	return b.String()
}

// Requests carry an instance's HOSTNAME at every name and port that leads to the instance.
func TestImportHostname(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		protocol, hostname, want string
		noted                    bool
	}{
		{protocol: "HTTP", hostname: "Shop_1.other.example", want: "Shop_1.other.example"},
		{protocol: "GRPC", hostname: fqdn, want: fqdn},
		{protocol: "HTTPS", hostname: "shop.other.example:8443", want: "shop.other.example:8443"},
		{protocol: "HTTP2", hostname: "[2001:db8::1]:80", want: "[2001:db8::1]:80"},
		{protocol: "HTTP"},
		{protocol: "TCP", hostname: "shop.other.example"},
		{protocol: "HTTP", hostname: "*.other.example", noted: true},
		{protocol: "HTTP", hostname: "user@shop.other.example/%REQ(cookie)%", noted: true},
	} {
		s := minimalService()
		s.Instances[0].Protocol, s.Instances[0].Metadata = tt.protocol, map[string]string{"SNI": "x", "hostname": tt.hostname}
		got, err := Import(own, peer, s, nil)
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range got.Imports {
			for _, p := range name.Ports {
				if p.Host != tt.want {
					t.Errorf("%s with HOSTNAME %q: %s:%d has Host %q, want %q", tt.protocol, tt.hostname, name.Service.Name, p.Number, p.Host, tt.want)
				}
			}
		}
		if noted := strings.Contains(strings.Join(got.Notes, "\n"), "not a valid Host header"); noted != tt.noted {
			t.Errorf("%s with HOSTNAME %q: notes %q", tt.protocol, tt.hostname, got.Notes)
		}
	}
}

// An instance is offered frames only if its owner says so and it uses TLS. A change of that alone updates its names.
func TestImportFrames(t *testing.T) {
	t.Parallel()
	names, lenient := NewNames(), peer
	lenient.Cleartext = true
	for _, tt := range []struct {
		metadata map[string]string
		want     bool
	}{
		{map[string]string{"SNI": "x"}, false},
		{map[string]string{"SNI": "x", "frames": "TRUE"}, true},
		{map[string]string{"SNI": "x", "FRAMES": "2"}, false},
		{map[string]string{"FRAMES": "true"}, false},
	} {
		s := minimalService()
		s.Instances[0].Protocol, s.Instances[0].Metadata = "TCP", tt.metadata
		got, err := Import(own, lenient, s, nil)
		if err != nil {
			t.Fatal(err)
		}
		set, _ := names.Set(s.GetName(), got.Imports)
		if len(set) != 2 || set[0].Ports[0].Frames != tt.want || set[1].Ports[0].Frames != tt.want {
			t.Errorf("%v: changed names %+v, want two with Frames %t", tt.metadata, set, tt.want)
		}
	}
}

// Each Hamlet protocol maps to a default port, an application protocol, and TLS or cleartext.
func TestImportProtocols(t *testing.T) {
	t.Parallel()
	open := peer
	open.Cleartext = true
	for protocol, want := range map[string]string{
		"HTTP": "80 http", "HTTP2": "80 h2", "GRPC": "80 h2", "MONGO": "27017 tcp", "TCP": "15443 tcp",
		"HTTPS": "443 http " + fqdn, "TLS": "443 tcp x", "MTLS": "443 tcp x",
	} {
		s := minimalService()
		s.Instances[0].Protocol, s.Instances[0].Metadata = protocol, nil
		if protocol == "TLS" || protocol == "MTLS" {
			s.Instances[0].Metadata = map[string]string{"SNI": "x"}
		}
		got, err := Import(own, open, s, nil)
		if err != nil {
			t.Errorf("%s: %v", protocol, err)
			continue
		}
		number, _, _ := strings.Cut(want, " ")
		if text := describeImport(got.Imports[0]); !strings.HasPrefix(text, fqdn+" "+number+": "+want+" "+gateway.String()+" ") {
			t.Errorf("%s: %s, want %s", protocol, text, want)
		}
	}
}

// FuzzImport checks that any object from a peer is either refused, or yields only names in the peer's domains,
// with listed addresses and the peer's identities.
func FuzzImport(f *testing.F) {
	seed, err := proto.Marshal(minimalService())
	if err != nil {
		f.Fatal(err)
	}
	f.Add(seed)
	f.Fuzz(func(t *testing.T, data []byte) {
		s := &hamlettypes.FederatedService{}
		if proto.Unmarshal(data, s) != nil {
			return
		}
		got, err := Import(own, peer, s, nil)
		if err != nil {
			if _, ok := errors.AsType[*Refusal](err); !ok {
				t.Errorf("%T is no refusal", err)
			}
			return
		}
		for _, one := range got.Imports {
			if !strings.HasSuffix("."+one.Service.Name, ".mesh-a.example") || len(one.Service.Name) > 253 || len(one.Ports) == 0 {
				t.Errorf("%v", one)
			}
			for _, p := range one.Ports {
				if p.SNI == "" || len(one.SANs) == 0 {
					t.Errorf("%v has no TLS", one)
				}
				for _, e := range p.Endpoints {
					if e.Addr().IsLoopback() || own.VirtualAddresses[0].Contains(e.Addr()) {
						t.Errorf("%v leads to %s", one, e)
					}
				}
			}
		}
	})
}
