package wire_test

import (
	"io"
	"net"
	"net/netip"
	"testing"
	"time"

	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resourcetest"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/wiretest"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// tlsHello is how a TLS connection begins.
const tlsHello = "\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03"

// TLS, raw TCP and clients that wait for a greeting are counted and logged at an HTTP port of a mesh name. Connections
// that carry HTTP are not, however long they stay open.
func TestWireNotHTTP(t *testing.T) {
	t.Parallel()
	m, vip := newMesh(t, "--file-flush-interval-msec", "50"), netip.MustParseAddr("198.18.0.10")
	m.resolveAddress = func(at netip.AddrPort) (model.ServiceKey, port.Port, bool) {
		return model.ServiceKey{Namespace: "default", Name: "payments"}, port.Port{Number: at.Port(), Protocol: port.HTTP}, at.Port() != 443
	}
	pod, client := m.addPod("payments-1", "payments", "8080"), m.addPod("client", "client", "")
	m.edit = func(r proto.Message) {
		if l, ok := r.(*listenerv3.Listener); ok {
			l.ListenerFiltersTimeout = durationpb.New(1200 * time.Millisecond)
		}
	}
	silent := m.addPod("silent", "client", "")
	pod.ServeHTTP(t, ":8080", wiretest.Echo("web"))
	m.setService(service{name: "payments", ports: "8080", vip: vip})
	m.setEndpoints("payments.aether.internal", pod)
	m.lab.RedirectTCP(client.Pod, resourcetest.VIPRanges())
	m.lab.RedirectTCP(silent.Pod, resourcetest.VIPRanges())
	m.xds.Sync()

	longLived := client.Client(t, "198.18.0.10:8080", false)
	m.sendRequest(longLived, "payments.aether.internal")
	client.sendUntilClosed(t, "198.18.0.10:8443", tlsHello)
	client.sendUntilClosed(t, "198.18.0.10:6379", "*1\r\n$4\r\nPING\r\n")
	client.sendUntilClosed(t, "198.18.0.10:443", tlsHello)
	spare := silent.dialAndSend(t, "198.18.0.10:8080", "")
	silent.sendUntilClosed(t, "198.18.0.10:3306", "")
	_, _ = io.ReadAll(spare)
	longLived.CloseIdleConnections()
	m.envoy.Eventually("the HTTP connection is closed", func() bool { return m.envoy.Stat("http.out_http.downstream_cx_active") == 0 })

	notHTTP, noFailure := []outcome.Failure{outcome.NotHTTP}, []outcome.Failure{""}
	m.awaitReports("source", map[string]report{
		"8443": failedOnce(outcome.NotHTTP), "6379": failedOnce(outcome.NotHTTP), "443": {Logged: notHTTP},
		"3306": {Logged: noFailure}, "8080": {Calls: 1, Logged: noFailure},
	})
	const from = `refused_connections_total{reporter="source",source_namespace="default",source_service="client",`
	m.awaitCallMetrics(
		from+`destination_namespace="default",destination_service="payments",port="8443",protocol="http",dialled="198.18.0.10:8443",reason="not http"} 1`,
		from+`destination_namespace="default",destination_service="payments",port="3306",protocol="http",dialled="198.18.0.10:3306",reason="no request"} 1`,
		from+`destination_namespace="",destination_service="",port="",protocol="",dialled="198.18.0.10:443",reason="not http"} 1`,
	)
}

// The destination counts and logs TLS that a Service passes to a port that the pod lists as HTTP.
func TestWireServiceNotHTTPIsReported(t *testing.T) {
	t.Parallel()
	m := newKubeMesh(t, false, "--file-flush-interval-msec", "50")
	client, pod := m.addUnnamedPod("client", "client"), m.addUnnamedPod("web-1", "web", 8443)
	web := m.clusterIP(1, httpPort)
	m.setKubePort(web, "web", m.endpointAt(pod, 8443))
	client.sendUntilClosed(t, web.String(), tlsHello)
	m.awaitReports("destination", map[string]report{"8443": failedOnce(outcome.NotHTTP)})
}

// dialAndSend opens a connection that is closed when the test ends, and sends the text.
func (p *meshPod) dialAndSend(tb testing.TB, address, text string) net.Conn {
	tb.Helper()
	c, err := p.DialContext(tb.Context(), "tcp", address)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { _ = c.Close() })
	_ = c.SetDeadline(time.Now().Add(waitTimeout))
	_, _ = io.WriteString(c, text) // Envoy may have closed the connection
	return c
}

// sendUntilClosed sends the text, and waits until Envoy closes or resets the connection.
func (p *meshPod) sendUntilClosed(tb testing.TB, address, text string) {
	tb.Helper()
	c := p.dialAndSend(tb, address, text)
	_, _ = io.ReadAll(c)
	_ = c.Close()
}

// A client that gives up on a Service's HTTP port while it waits for a greeting is counted and logged, but not as failed.
func TestWireServiceNoRequest(t *testing.T) {
	t.Parallel()
	m := newKubeMesh(t, false, "--file-flush-interval-msec", "50")
	m.resolveAddress = func(at netip.AddrPort) (model.ServiceKey, port.Port, bool) {
		return model.ServiceKey{Namespace: "default", Name: "web"}, port.Port{Number: at.Port(), Protocol: port.HTTP}, true
	}
	c := m.addUnnamedPod("client", "client").dialAndSend(t, m.clusterIP(1, httpPort).String(), "")
	m.envoy.Eventually("Envoy waits for the request", func() bool { return m.envoy.Stat("listener.out_http.downstream_pre_cx_active") == 1 })
	_ = c.SetReadDeadline(time.Now().Add(1200 * time.Millisecond))
	_, _ = io.ReadAll(c)
	_ = c.Close()
	m.awaitReports("source", map[string]report{"80": {Logged: []outcome.Failure{""}}})
	m.awaitCallMetrics(`delayed_connections_total{reporter="source",source_namespace="default",source_service="client",` +
		`destination_namespace="default",destination_service="web",port="80",protocol="http"} 1`)
}
