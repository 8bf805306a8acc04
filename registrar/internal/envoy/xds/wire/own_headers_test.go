package wire_test

import (
	"fmt"
	"net/http"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resourcetest"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/wiretest"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes/routestest"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// listOwnHeaders returns every header of the mesh that occurs in a resource, and a header that a later release might add.
func listOwnHeaders(t *testing.T) []string {
	t.Helper()
	names, pattern := []string{"x-portolan-future"}, regexp.MustCompile(`x-portolan-[a-z-]+`)
	for _, shape := range resourcetest.BuildShapes(t) {
		for _, r := range shape.Resources {
			names = append(names, pattern.FindAllString(prototext.Format(r), -1)...)
		}
	}
	if !slices.Contains(names, "x-portolan-identity") {
		t.Fatalf("the resources have only the headers %q", names)
	}
	return slices.Compact(slices.Sorted(slices.Values(names)))
}

// headerForger sends all of the mesh's headers.
type headerForger struct {
	*mesh
	names []string
}

func (f headerForger) forge(r *http.Request) {
	for _, name := range f.names {
		r.Header[name], r.Header[strings.ToUpper(name)] = []string{"forged"}, []string{"forged", "again"}
	}
	r.Header.Set("X-Forwarded-Client-Cert", "forged")
	r.Header.Set("X-Portolans", "kept")
}

// checkReceived checks the headers that an application has received after forge.
func (f headerForger) checkReceived(path string, got http.Header) {
	f.Helper()
	for name, values := range got {
		if strings.HasPrefix(name, "X-Portolan-") || slices.Contains(values, "forged") {
			f.Errorf("%s: the application sees %s: %q", path, name, values)
		}
	}
	if got.Get("X-Portolans") != "kept" {
		f.Errorf("%s: the request or the caller's own header has not arrived: %v", path, got)
	}
}

// check calls an echo server over HTTP/1.1 and HTTP/2.
func (f headerForger) check(path string, from *meshPod, address, authority string) {
	f.Helper()
	for _, h2c := range []bool{false, true} {
		f.checkReceived(fmt.Sprintf("%s, h2c %t", path, h2c), f.sendRequest(from.Client(f, address, h2c), authority, f.forge).seen.Header)
	}
}

// No header of the mesh passes from a caller to an application, wherever at least one Envoy parses the request.
func TestWireOwnHeaders(t *testing.T) {
	t.Parallel()
	m := newKubeMesh(t, false)
	f := headerForger{m.mesh, listOwnHeaders(t)}
	checkServiceHeaders(t, m, f)

	client, server, outside := m.addPod("named", "named", ""), m.addPod("payments-1", "payments", "8080"), m.addPlainPod()
	server.ServeHTTP(t, ":8080", wiretest.Echo("payments"))
	outside.ServeHTTP(t, ":80", wiretest.Echo("outside"))
	peer := m.newPeerClient(m.addPeer(resourcetest.PeerDomain), "spiffe://td.mesh-b/ns/shop/sa/checkout")
	server.exportTo(t, "8080")
	m.setPod(server)
	m.setService(service{name: "payments", ports: "8080"})
	m.setEndpoints("payments."+domain, server)
	imported, exported := resourcetest.ImportedCluster(), resourcetest.ExportedName("8080", "mesh-b")
	imported.SNI, imported.Identities = "", nil
	m.setImport(netip.AddrPortFrom(outside.Addr, 80), imported)
	m.setIngress(map[string][]*meshPod{exported: {server}})
	m.xds.Sync()
	m.envoy.AwaitWorkers()
	f.check("mesh hostname", client, outboundHTTP, "payments."+domain)
	f.check("imported service", client, outboundHTTP, imported.Name)

	text := "GET / HTTP/1.1\r\nHost: x\r\nX-Portolans: kept\r\n" + strings.Join(f.names, ": forged\r\n") + ": forged\r\n\r\n"
	got, err := peer.send(t.Context(), nodeAsPod(), text, exported, "http/1.1")
	if err != nil {
		t.Fatal(err)
	}
	f.checkReceived("exported port", got.seen.Header)
}

func checkServiceHeaders(t *testing.T, m kubeMesh, f headerForger) {
	t.Helper()
	const rule = "{backendRefs: [{name: plain, port: 80}], filters: [{type: RequestMirror, requestMirror: {backendRef: {name: shadow, port: 80}}}]}"
	cluster, listener := resource.Mirror()
	m.xds.Set(resource.MirrorCluster("default", resource.MirrorShare(1)), cluster, listener,
		resource.ServiceRoutes(buildServiceHosts(t, routestest.New(t, model.HTTPRoute, "default/r", "{SERVICE, name: web}", rule), 1)...))
	client, server, plain := m.addUnnamedPod("client", "client"), m.addUnnamedPod("web-1", "web", 8080), m.addPlainPod()
	server.ServeHTTP(t, ":8080", wiretest.Echo("web"))
	plain.ServeHTTP(t, ":8080", wiretest.Echo("plain"))
	copies := make(chan http.Header, 2)
	plain.ServeHTTP(t, ":8081", http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { copies <- r.Header }))
	m.setKubeBackend("plain", m.endpointAt(plain, 8080))
	m.setKubeBackend("shadow", m.endpointAt(plain, 8081))
	m.setKubePort(m.clusterIP(2, httpPort), "web", m.endpointAt(server, 8080))
	m.setKubePort(m.clusterIP(3, httpPort), "web", m.endpointAt(plain, 8080))
	m.setKubePort(m.clusterIP(4, 8080), "web", m.endpointAt(server, 8080))
	for path, at := range map[string]netip.AddrPort{
		"route": m.clusterIP(1, httpPort), "Service": m.clusterIP(2, httpPort), "plaintext endpoint": m.clusterIP(3, httpPort),
		"raw TCP Service to a listed port": m.clusterIP(4, 8080), "pod IP": m.portOf(server, 8080),
	} {
		f.check(path, client, at.String(), "web")
	}
	m.envoy.Eventually("the mirror has both copies", func() bool { return len(copies) == cap(copies) })
	for range cap(copies) {
		f.checkReceived("mirror", <-copies)
	}
}

// A caller cannot forge its identity in a spelling that CGI maps to the same variable as x-forwarded-client-cert.
func TestWireIdentityHeaderSpellings(t *testing.T) {
	t.Parallel()
	m := newKubeMesh(t, false)
	client, server := m.addUnnamedPod("client", "client"), m.addUnnamedPod("web-1", "web", 8080)
	server.ServeHTTP(t, ":8080", wiretest.Echo("web"))
	m.setKubePort(m.clusterIP(2, httpPort), "web", m.endpointAt(server, 8080))
	named, payments := m.addPod("named", "named", ""), m.addPod("payments-1", "payments", "8080")
	payments.ServeHTTP(t, ":8080", wiretest.Echo("payments"))
	m.setService(service{name: "payments", ports: "8080"})
	m.setEndpoints("payments."+domain, payments)
	m.xds.Sync()
	m.envoy.AwaitWorkers()

	f := headerForger{mesh: m.mesh}
	for i := range 8 {
		f.names = append(f.names, fmt.Sprintf("x%cforwarded%cclient%ccert", "-_"[i&1], "-_"[i>>1&1], "-_"[i>>2]))
	}
	f.check("Service", client, m.clusterIP(2, httpPort).String(), "web")
	f.check("mesh hostname", named, outboundHTTP, "payments."+domain)
}
