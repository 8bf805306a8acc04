package federation

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/containernetworking/plugins/pkg/ns"

	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
	"github.com/portolan-mesh/portolan/scripts/harness/answer"
	"github.com/portolan-mesh/portolan/scripts/harness/meshes"
)

// foreignServices are the services of another product. Its HTTP ingress routes by Host, and has a separate port
// for each TCP instance. The instances of "bare" have no PORT.
const foreignServices = `
- name: shop
  fqdn: shop.mesh-a.example
  endpoints: [{address: 203.0.113.10, port: 8000}]
  instances:
  - {id: a, protocol: HTTP, metadata: {PORT: "8080", HOSTNAME: shop.mesh-a.example}}
  - {id: b, protocol: HTTP, metadata: {PORT: "9090", HOSTNAME: b.shop.mesh-a.example}}
- name: bare
  fqdn: bare.mesh-a.example
  endpoints:
  - {address: 203.0.113.10, port: 8000, labels: [http]}
  - {address: 203.0.113.10, port: 8001, labels: [db1]}
  - {address: 203.0.113.10, port: 8002, labels: [db2]}
  instances:
  - {id: http, protocol: HTTP, metadata: {HOSTNAME: http.example}, endpointSelector: [http]}
  - {id: http2, protocol: HTTP2, metadata: {HOSTNAME: http2.example}, endpointSelector: [http]}
  - {id: db1, protocol: MONGO, endpointSelector: [db1]}
  - {id: db2, protocol: MONGO, endpointSelector: [db2]}
`

// serveForeignIngress serves a port of the mesh's node. Each response contains the port, and the request's Host
// and HTTP version in place of a pod name.
func serveForeignIngress(t *testing.T, m *meshes.Mesh, port uint16) {
	t.Helper()
	var listener net.Listener
	if err := ns.WithNetNSPath(m.Netns(), func(ns.NetNS) (err error) {
		listener, err = (&net.ListenConfig{}).Listen(t.Context(), "tcp", fmt.Sprintf("%s:%d", meshes.FirstAddress, port))
		return err
	}); err != nil {
		t.Fatal(err)
	}
	server := &http.Server{ReadHeaderTimeout: responseTimeout, Protocols: &http.Protocols{}, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_ = json.NewEncoder(w).Encode(answer.Echo{Pod: r.Host + " " + r.Proto + " at", Port: port})
	})}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() { _ = server.Close() })
}

// A pod reaches every instance of another product's services through the parent name: with the instance's
// HOSTNAME, and at the port that the status shows.
func TestForeignOwner(t *testing.T) {
	p := startPair(t, 1)
	for _, port := range []uint16{8000, 8001, 8002} {
		serveForeignIngress(t, p.Owner, port)
	}
	owner, err := p.Owner.Peer(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	owner.Addresses, owner.Cleartext, owner.Services = []string{meshes.FirstAddress}, true, foreignServices
	if err := p.Consumer.Federate(federationv1alpha1.Config{Peers: []federationv1alpha1.Peer{owner}}); err != nil {
		t.Fatal(err)
	}
	p.awaitResponse(t, "200 b.shop.mesh-a.example HTTP/1.1 at:8000", "http://shop.mesh-a.example:9090/")
	p.awaitResponse(t, "200 shop.mesh-a.example HTTP/1.1 at:8000", "http://shop.mesh-a.example:8080/")
	p.awaitResponse(t, "200 shop.mesh-a.example HTTP/1.1 at:8000", "http://a.shop.mesh-a.example/")
	p.awaitResponse(t, "200 http.example HTTP/1.1 at:8000", "http://bare.mesh-a.example/")

	status, err := p.Consumer.Registrar(t.Context(), "status")
	if err != nil {
		t.Fatal(err)
	}
	status = strings.Join(strings.Fields(status), " ")
	for instance, want := range map[string]string{
		"http": "200 http.example HTTP/1.1 at:8000", "http2": "200 http2.example HTTP/2.0 at:8000",
		// The mesh does not parse these connections, so they keep the Host.
		"db1": "200 bare.mesh-a.example:PORT HTTP/1.1 at:8001", "db2": "200 bare.mesh-a.example:PORT HTTP/1.1 at:8002",
	} {
		found := regexp.MustCompile("instance " + instance + ` is at port (\d+)`).FindStringSubmatch(status)
		if found == nil {
			t.Fatalf("the status has no port for instance %s:\n%s", instance, status)
		}
		p.awaitResponse(t, strings.Replace(want, "PORT", found[1], 1), "http://bare.mesh-a.example:"+found[1]+"/")
	}
}
