package wire_test

import (
	"errors"
	"log/slog"
	"maps"
	"strings"
	"testing"

	nodemetrics "github.com/portolan-mesh/portolan/registrar/internal/envoy/metrics"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/wiretest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// readCallMetrics returns the metrics of calls as the registrar serves them.
func (m *mesh) readCallMetrics() string {
	m.Helper()
	var page strings.Builder
	handler := nodemetrics.New(nodemetrics.Config{
		Envoy: m.envoy.AdminSocket, TrustDomain: trustDomain, Log: slog.New(slog.DiscardHandler), ResolveAddress: m.resolveAddress,
	})
	if err := handler.WriteCalls(m.Context(), &page); err != nil {
		m.Fatal(err)
	}
	return page.String()
}

// awaitCallMetrics waits until the registrar would serve these lines, after the prefix "portolan_".
func (m *mesh) awaitCallMetrics(want ...string) {
	m.Helper()
	var page string
	defer func() {
		if m.Failed() {
			m.Log(page)
		}
	}()
	for _, line := range want {
		wait.Until(m, line, func() bool {
			page = m.readCallMetrics()
			return strings.Contains(page, "portolan_"+line+"\n")
		})
	}
}

// The source counts a call under the Service and its port, or under the server's account if it dialed an address. The
// destination counts the target port. Ports that no application serves appear only in the metrics of refusals, which
// have their own limit.
func TestWireServiceCalls(t *testing.T) {
	t.Parallel()
	forEachFamily(t, func(m kubeMesh) {
		client, server := m.addUnnamedPod("client", "client"), m.addUnnamedPod("shop-1", "shop")
		server.spec.ServicesName = "app"
		m.setServiceListeners(server)
		server.ServeHTTP(m, ":8080", wiretest.Echo("web"))
		server.ServeTCP(m, ":5432", serveEcho)
		server.ServeTCP(m, ":5433", serveEcho)
		web, closed := m.clusterIP(1, httpPort), m.clusterIP(2, httpPort)
		m.setKubePort(web, "shop", m.endpointAt(server, 8080))
		m.setKubePort(closed, "shop", m.endpointAt(server, 7000))
		m.requestGreeting(client.Client(m, web.String(), false))
		m.requestGreeting(client.Client(m, closed.String(), false))
		for number := range uint16(20) {
			m.readGreeting(client, m.portOf(server, 7001+number).String())
		}
		open := client.pingEcho(m, m.portOf(server, 5432).String())
		silent, err := client.DialContext(m.Context(), "tcp", m.portOf(server, 5432).String())
		scanning, scanErr := client.DialContext(m.Context(), "tcp", m.portOf(server, 7021).String()) // it keeps its socket
		if err != nil || scanErr != nil {
			m.Fatal(err, scanErr)
		}

		const caller = `source_namespace="default",source_service="client",destination_namespace="default",destination_service=`
		const from, at = `{reporter="source",` + caller, `{reporter="destination",` + caller
		m.awaitCallMetrics(`open_connections` + from + `"shop",port="5432",protocol="tcp"} 2`)
		// The next connection shows when the first two have had their second periodic entry, which must not count.
		later := client.pingEcho(m, m.portOf(server, 5433).String())
		m.awaitCallMetrics(`open_connections` + from + `"shop",port="5433",protocol="tcp"} 1`)
		_ = errors.Join(later.Close(), scanning.Close())
		m.awaitCallMetrics(`open_connections`+from+`"shop",port="5433",protocol="tcp"} 0`, `open_connections`+from+`"shop",port="5432",protocol="tcp"} 2`)
		_ = errors.Join(open.Close(), silent.Close())
		m.awaitCallMetrics(
			`requests_total`+from+`"web",port="80",protocol="http",code="200",grpc_status=""} 1`,
			`requests_total`+from+`"web",port="80",protocol="http",code="503",grpc_status=""} 1`,
			`requests_total`+at+`"app",port="8080",protocol="http",code="200",grpc_status=""} 1`,
			`refused_requests_total`+at+`"app",port="7000",protocol="http",dialled="web",reason="application not reached"} 4`,
			`open_connections`+from+`"shop",port="5432",protocol="tcp"} 0`,
			`connections_total`+from+`"shop",port="5432",protocol="tcp",code="-"} 2`,
			`connections_total`+from+`"shop",port="",protocol="tcp",code="-"} 21`,
			`connection_sent_bytes_total`+at+`"app",port="5432",protocol="tcp"} 4`,
			`refused_connections_total`+at+`"app",port="7020",protocol="tcp",dialled="`+m.portOf(server, 15009).String()+`",reason="UpstreamConnectionFailure,UpstreamRetryLimitExceeded"} 1`,
		)
		for line := range strings.Lines(m.readCallMetrics()) {
			if strings.Contains(line, `port="70`) && !strings.HasPrefix(line, "portolan_refused_") || strings.Contains(line, "mtls") {
				m.Errorf("unexpected metric: %s", line)
			}
		}
		plain := m.portOf(m.addPlainPod(), 5432).String()
		m.readGreeting(client, plain)
		want := map[string]string{"web": "application not reached", plain: "UpstreamConnectionFailure,UpstreamRetryLimitExceeded"}
		m.envoy.Eventually("exactly the failed calls are logged", func() bool { return maps.Equal(m.readLoggedReasons(client), want) })
	}, "--file-flush-interval-msec", "50")
}
