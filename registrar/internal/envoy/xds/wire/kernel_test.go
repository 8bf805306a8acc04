package wire_test

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
)

// Both ends of raw TCP between two Envoys have the whole send buffer from the start, if Envoy must force its size too.
func TestWireSendBuffer(t *testing.T) {
	t.Parallel()
	m := newMesh(t)
	m.xds.Kernel.NeedsForcedBuffer = true
	client, pod := m.addDatabase(func(c *net.TCPConn) {
		_, _ = io.WriteString(c, "!")
		_, _ = io.Copy(io.Discard, c)
	})
	c, err := client.DialContext(t.Context(), "tcp", "198.18.0.10:5432")
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if err := awaitReadable(c.(*net.TCPConn)); err != nil {
		t.Fatal(err)
	}
	want := fmt.Sprintf(",tb%d,", resource.SendBuffer)
	dialed, dialedErr := client.Run(t.Context(), "ss", "-Htm", "dport", fmt.Sprint(resource.InboundPort))
	accepted, acceptedErr := pod.Run(t.Context(), "ss", "-Htm", "sport", fmt.Sprint(resource.InboundPort))
	if !strings.Contains(dialed, want) || !strings.Contains(accepted, want) {
		t.Errorf("want %s in both sockets:\n%s (%v)\n%s (%v)", want, dialed, dialedErr, accepted, acceptedErr)
	}
}

// If the registrar cannot reset sockets, the kernel itself gives up on an HTTP server whose node has failed.
func TestWireFailedNodeWithoutReset(t *testing.T) {
	t.Parallel()
	m := newMesh(t)
	m.xds.Kernel.LacksReset = true
	client, pod := m.addPod("client", "client", ""), m.addPod("web-1", "web", "8080")
	pod.ServeHTTP(t, "0.0.0.0:8080", newTickHandler("8080"))
	m.setService(service{name: "web", ports: "8080"})
	m.setEndpoints("web."+domain, pod)
	m.xds.Sync()
	c := client.newHTTP1Client(t)
	if got := m.sendRequest(c, "web."+domain); got.status != http.StatusOK {
		t.Fatalf("got %d before the failure", got.status)
	}
	if out, err := pod.Run(t.Context(), "ip", "link", "set", "eth0", "down"); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	if got := m.sendRequest(c, "web."+domain); got.status != http.StatusServiceUnavailable {
		t.Errorf("got %d, want 503", got.status)
	}
}
