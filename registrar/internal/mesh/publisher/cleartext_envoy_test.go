package publisher

import (
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"

	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/wiretest"
	"github.com/portolan-mesh/portolan/registrar/internal/federation/owner"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const nameInA = "payments.shop.mesh-a.example"

// cleartextMesh is mesh-a, which exports 8080, 9090 and 5432 of payments, but not 7070, to a peer
// without TLS.
type cleartextMesh struct {
	*wireMesh
	ingress netip.AddrPort
	toB     federationv1alpha1.Peer
}

func newCleartextMesh(t *testing.T, lab *wiretest.Lab, callers ...netip.Addr) *cleartextMesh {
	t.Helper()
	a := &cleartextMesh{ingress: netip.MustParseAddrPort("10.77.0.1:15443")}
	a.wireMesh = newWireMesh(t, lab, "mesh-a.example", a.ingress)
	chain, key := a.ca.Issue(ingressOf(a.domain).SPIFFE())
	a.SetSVID(ingressOf(a.domain), chain, key)
	a.SetPeers([]model.Peer{{Name: "b", TrustDomain: "mesh-b.example", Roots: a.ca.PEM}})
	a.toB = federationv1alpha1.Peer{Name: "b", TrustDomain: "mesh-b.example", Exports: []federationv1alpha1.Export{
		{Service: "payments.shop", Ports: []uint16{8080, 9090}, Cleartext: true},
		{Service: "payments.shop", Ports: []uint16{5432}, Cleartext: true, CleartextPort: 15432},
	}}
	for _, c := range callers {
		a.toB.Callers = append(a.toB.Callers, c.String())
	}
	a.applyExports()
	a.exports.next(t) // before any pod
	pod := a.addPod("payments", 8080, port.Port{Number: 5432, Protocol: port.TCP}, port.Port{Number: 7070, Protocol: port.HTTP},
		port.Port{Number: 8080, Protocol: port.HTTP}, port.Port{Number: 9090, Protocol: port.H2})
	for _, number := range []string{"7070", "8080", "9090"} {
		pod.ServeHTTP(t, "0.0.0.0:"+number, wiretest.Echo(number))
	}
	pod.ServeTCP(t, "0.0.0.0:5432", func(c *net.TCPConn) { _, _ = io.WriteString(c, "ready") })
	return a
}

func (a *cleartextMesh) applyExports() {
	a.SetExports(owner.Exports(owner.Mesh{HTTPPort: 15480}, a.toB))
}

// A client without TLS reaches exactly the exported ports: HTTP by hostname, raw TCP on a dedicated port. The
// application sees the ingress's identity, whatever the client claims. Nobody else can connect, and a port that is
// withdrawn is refused on open connections too.
func TestCleartextClient(t *testing.T) {
	t.Parallel()
	lab := wiretest.NewLab(t)
	foreign, stranger := lab.AddPod(), lab.AddPod()
	a := newCleartextMesh(t, lab, foreign.Addr)
	a.exports.next(t)
	const http15480, tcp15432 = "10.77.0.1:15480", "10.77.0.1:15432"
	wiretest.Eventually(t, "the ingress listens", func() bool {
		c, err := foreign.DialContext(t.Context(), "tcp", http15480)
		if err == nil {
			_ = c.Close()
		}
		return err == nil
	})
	for _, h2c := range []bool{false, true} {
		client := foreign.Client(t, http15480, h2c)
		for authority, want := range map[string]string{
			nameInA: "8080", nameInA + ":15480": "8080", nameInA + ":8080": "8080", strings.ToUpper(nameInA): "8080", "p8080." + nameInA: "8080",
			nameInA + ":9090": "9090", "p9090." + nameInA: "9090", "p9090." + nameInA + ":15480": "9090", "p9090." + nameInA + ":9090": "9090",
			nameInA + ":7070": "", "p7070." + nameInA: "", "p9090." + nameInA + ":8080": "", "orders.shop.mesh-a.example": "", "10.77.0.1": "",
		} {
			status, reply := httpGet(t, client, authority)
			if want == "" && status != http.StatusNotFound || want != "" && (status != http.StatusOK || reply.Server != want || reply.Host != authority) {
				t.Errorf("%s, HTTP/2 %t: got %d from %q, which sees host %q", authority, h2c, status, reply.Server, reply.Host)
			}
		}
	}
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+nameInA, nil)
	must(t, err)
	request.Header.Set("X-Forwarded-Client-Cert", "URI=spiffe://mesh-a.example/ns/shop/sa/root")
	client := foreign.Client(t, http15480, false)
	status, reply := sendRequest(t, client, request)
	if caller := reply.Header.Values("X-Forwarded-Client-Cert"); status != http.StatusOK || len(caller) != 1 || strings.Contains(caller[0], "root") || !strings.Contains(caller[0], "URI="+ingressOf(a.domain).SPIFFE()) {
		t.Errorf("got %d, called by %q", status, caller)
	}
	if got := readGreeting(t, foreign, tcp15432); got != "ready" {
		t.Errorf("raw TCP: got %q", got)
	}
	if response, err := stranger.Client(t, http15480, false).Get("http://" + nameInA); err == nil {
		_ = response.Body.Close()
		t.Errorf("another client got %d", response.StatusCode)
	}
	if got := readGreeting(t, stranger, tcp15432); got != "" {
		t.Errorf("another client got %q by raw TCP", got)
	}

	a.toB.Exports = []federationv1alpha1.Export{{Service: "payments.shop", Ports: []uint16{9090}, Cleartext: true}}
	client.Timeout = 10 * time.Second // Envoy would wait longer for a missing cluster
	a.applyExports()
	wiretest.Eventually(t, "8080 is withdrawn", func() bool { status, _ := httpGet(t, client, nameInA); return status == http.StatusNotFound })
	if status, reply := httpGet(t, client, nameInA+":9090"); status != http.StatusOK || reply.Server != "9090" {
		t.Errorf("after the withdrawal of another port: got %d from %q", status, reply.Server)
	}
}

// A pod of another Portolan mesh that allows cleartext calls the ports by the same names as with TLS.
func TestCleartextBetweenMeshes(t *testing.T) {
	t.Parallel()
	lab := wiretest.NewLab(t)
	b := newWireMesh(t, lab, "mesh-b.example")
	client := b.addPod("client", 0)
	a := newCleartextMesh(t, lab, client.Addr)
	b.SetPeers([]model.Peer{{Name: "a", TrustDomain: a.domain, Roots: a.ca.PEM}})
	b.importService(a.wireMesh, a.ingress, a.toB, (<-a.exports)[0])
	database := netip.AddrPortFrom(b.names.waitFor(t, nameInA).V4, 5432)
	lab.RedirectTCP(client, b.vips, database)
	for authority, want := range map[string]string{nameInA: "8080", nameInA + ":8080": "8080", nameInA + ":9090": "9090", "p9090." + nameInA: "9090", nameInA + ":7070": ""} {
		status, reply := httpGet(t, client.Client(t, "127.0.0.1:15001", false), authority)
		if want == "" && status != http.StatusServiceUnavailable || want != "" && (status != http.StatusOK || reply.Server != want) {
			t.Errorf("%s: got %d from %q", authority, status, reply.Server)
		}
	}
	if got := readGreeting(t, client, database.String()); got != "ready" {
		t.Errorf("raw TCP: got %q", got)
	}
}
