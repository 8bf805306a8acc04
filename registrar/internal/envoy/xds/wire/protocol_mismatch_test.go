package wire_test

import (
	"io"
	"net"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/admin"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/protocolcheck"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resourcetest"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/wiretest"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Envoy's counters show which application does not speak its port's protocol, and whether it
// speaks HTTP/2 instead, if it received such requests. An application without requests, one that is down, and one that exits during a request are not reported.
func TestWireProtocolMismatch(t *testing.T) {
	t.Parallel()
	const all = "8080 8081=h2 8082 8083 8084 8085 8086 8087"
	m := newMesh(t)
	client := m.addPod("client", "client", "")
	pod := m.addPod("payments-1", "payments", all)
	serveHTTP2 := func(address string) {
		server := &http.Server{Handler: wiretest.Echo("h2"), Protocols: new(http.Protocols), ReadHeaderTimeout: time.Minute}
		server.Protocols.SetUnencryptedHTTP2(true)
		l := pod.Listen(t, address)
		go func() { _ = server.Serve(l) }()
		t.Cleanup(func() { _ = server.Close() })
	}
	http1Only := func(c *net.TCPConn) {
		_, _ = c.Read(make([]byte, 4096))
		_, _ = io.WriteString(c, "HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
	}
	serveHTTP2("0.0.0.0:8080")
	pod.ServeTCP(t, "0.0.0.0:8081", http1Only)
	serveHTTP2("0.0.0.0:8082")
	pod.ServeTCP(t, "0.0.0.0:8083", http1Only)
	pod.ServeHTTP(t, "0.0.0.0:8084", wiretest.Echo("both"))
	pod.ServeTCP(t, "0.0.0.0:8085", func(c *net.TCPConn) { _, _ = c.Read(make([]byte, 1)) })
	// No application listens on 8086.
	exiting := pod.Listen(t, "0.0.0.0:8087")
	go func() {
		if c, err := exiting.Accept(); err == nil {
			_, _ = c.Read(make([]byte, 4096))
			_, _ = exiting.Close(), c.Close()
		}
	}()
	m.setService(service{name: "payments", ports: all})
	for _, p := range resourcetest.ParsePorts(t, all) {
		name := "payments.aether.internal"
		if p.Number != 8080 {
			name += ":" + resourcetest.FormatPort(p.Number)
		}
		m.setEndpoints(name, pod)
	}
	m.xds.Sync()

	seen := func() map[model.AttachmentKey][]model.Mismatch {
		t.Helper()
		got, err := protocolcheck.NewReader(func() admin.Socket { return admin.Socket(m.envoy.AdminSocket) }).Mismatches(t.Context(), []model.Pod{
			{Key: model.AttachmentKey{ContainerID: "payments", IfName: "1"}, Ports: resourcetest.ParsePorts(t, all)},
			{Key: model.AttachmentKey{ContainerID: "another", IfName: "1"}, Ports: resourcetest.ParsePorts(t, all)},
		})
		if err != nil {
			t.Fatal(err)
		}
		return got
	}
	if got := seen(); len(got) != 0 {
		t.Errorf("before any request: %v", got)
	}
	http1, h2 := client.newHTTP1Client(t), client.newH2CClient(t)
	for _, call := range []struct {
		client *http.Client
		port   string
		served bool
	}{
		{http1, "8080", false},
		{http1, "8081", false},
		{http1, "8082", false},
		{h2, "8082", true},
		{http1, "8083", true},
		{h2, "8083", false},
		{http1, "8084", true},
		{h2, "8084", true},
		{http1, "8085", false},
		{http1, "8086", false},
		{http1, "8087", false},
	} {
		repeats := 1
		if !call.served && slices.Contains([]string{"8080", "8081", "8082", "8085"}, call.port) {
			repeats = 11 // more than a restart explains
		}
		for range repeats {
			if got := m.sendRequest(call.client, "payments.aether.internal:"+call.port); (got.status == 200) != call.served {
				t.Errorf("port %s: got %d %q, want an answer: %v", call.port, got.status, got.body, call.served)
			}
		}
	}
	want := map[model.AttachmentKey][]model.Mismatch{{ContainerID: "payments", IfName: "1"}: {
		{Port: port.Port{Number: 8080, Protocol: port.HTTP}},
		{Port: port.Port{Number: 8081, Protocol: port.H2}},
		{Port: port.Port{Number: 8082, Protocol: port.HTTP}, Speaks: port.H2},
		{Port: port.Port{Number: 8085, Protocol: port.HTTP}},
	}}
	// Envoy's workers merge their counters at intervals.
	var got map[model.AttachmentKey][]model.Mismatch
	defer func() {
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("-want +got:\n%s\n%v", diff, m.envoy.Stats(`^cluster.app.*808[0-9]\.upstream_(cx|rq)_`))
		}
	}()
	m.envoy.Eventually("the counters have the expected values", func() bool { got = seen(); return cmp.Equal(got, want) })
}
