package wire_test

import (
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"

	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	tcpproxyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/tcp_proxy/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resourcetest"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// editFilters calls edit for each network filter of a listener, with its unpacked configuration if it has one.
func editFilters(tb testing.TB, l *listenerv3.Listener, edit func(*listenerv3.Filter, proto.Message)) {
	tb.Helper()
	for _, chain := range l.GetFilterChains() {
		for _, f := range chain.GetFilters() {
			if f.GetTypedConfig() == nil {
				edit(f, nil)
				continue
			}
			config, err := f.GetTypedConfig().UnmarshalNew()
			if err == nil {
				edit(f, config)
				err = f.GetTypedConfig().MarshalFrom(config)
			}
			if err != nil {
				tb.Fatal(err)
			}
		}
	}
}

// shortenFetchTimeouts makes the listener wait only briefly for its access filters.
func shortenFetchTimeouts(tb testing.TB, l *listenerv3.Listener) {
	tb.Helper()
	editFilters(tb, l, func(f *listenerv3.Filter, config proto.Message) {
		source := f.GetConfigDiscovery()
		if hcm, ok := config.(*hcmv3.HttpConnectionManager); ok {
			source = hcm.GetHttpFilters()[0].GetConfigDiscovery()
		}
		if source != nil {
			source.ConfigSource.InitialFetchTimeout = durationpb.New(10 * time.Millisecond)
		}
	})
}

// shortenReportInterval makes a listener report its open calls ten times per second.
func shortenReportInterval(tb testing.TB, r proto.Message) {
	tb.Helper()
	l, _ := r.(*listenerv3.Listener)
	editFilters(tb, l, func(_ *listenerv3.Filter, config proto.Message) {
		hcm, _ := config.(*hcmv3.HttpConnectionManager)
		proxy, _ := config.(*tcpproxyv3.TcpProxy)
		for _, d := range []*durationpb.Duration{hcm.GetAccessLogOptions().GetAccessLogFlushInterval(), proxy.GetAccessLogOptions().GetAccessLogFlushInterval()} {
			if d != nil {
				d.Seconds, d.Nanos = 0, int32(100*time.Millisecond)
			}
		}
	})
}

// awaitReports waits for two new reports of a connection, and returns the last.
func (m accessMesh) awaitReports(client, local netip.AddrPort) model.OpenCall {
	m.Helper()
	var calls []model.OpenCall
	start := time.Now()
	m.envoy.Eventually("Envoy reports the call from "+client.String(), func() bool {
		calls = nil
		for _, message := range m.xds.AccessLogs() {
			for _, c := range resource.ParseOpenCalls(message) {
				if c.Client == client && c.Local == local && c.At.After(start) && c.At.Before(time.Now()) {
					calls = append(calls, c)
				}
			}
		}
		return len(calls) >= 2
	})
	return calls[len(calls)-1]
}

// Envoy reports each open request, upgrade and raw TCP connection with the caller and the addresses of its sockets,
// whatever headers the caller sends, and also after the registrar has restarted. The reports keep no query, and do not
// count as calls.
func TestWireAccessReports(t *testing.T) {
	t.Parallel()
	m := newAccessMesh(t)
	m.edit = func(r proto.Message) { shortenReportInterval(t, r) }
	m.addServer()
	m.server.ServeHTTP(t, ":8080", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Upgrade") != "" {
			c, _, _ := http.NewResponseController(w).Hijack()
			_, _ = fmt.Fprint(c, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
			serveEcho(c.(*net.TCPConn))
			_ = c.Close()
			return
		}
		<-r.Context().Done()
	}))
	// Port 15008 tries the pod's IPv4 address first.
	hops := make(chan [2]string, 1)
	m.server.ServeTCP(t, netip.AddrPortFrom(m.server.Addr6, 5432).String(), func(c *net.TCPConn) {
		hops <- [2]string{c.RemoteAddr().String(), c.LocalAddr().String()}
		serveEcho(c)
	})
	const (
		target      = " /path?query HTTP/1.1\r\nHost: x\r\nX-Forwarded-For: 192.0.2.1\r\n"
		request     = "GET" + target
		upgrade     = "Connection: Upgrade\r\nUpgrade: websocket\r\n\r\n"
		postUpgrade = "POST" + target + upgrade
		overridden  = request + "X_HTTP_Method: \r\n\r\n"
	)
	own, uid := ownID("ns/shop/sa/a"), m.server.spec.UID
	for i, tt := range []struct {
		to        netip.AddrPort
		id        string
		sni, text string
		port      uint16
	}{
		{m.portOf(m.server, resource.InboundPort), own, "8080", request + "\r\n", 8080},
		{m.portOf(m.server, resource.InboundPort), own, "8080", request + upgrade, 8080},
		{m.portOf(m.server, resource.InboundPort), own, "5432", "text", 5432},
		{m.portOf(m.server, resource.InboundPort), peerID("x"), resourcetest.ExportedName("5432", "mesh-b"), "text", 5432},
		{m.portOf(m.server, 15009), own, "8080.http." + uid, request + "\r\n", 8080},
		{netip.AddrPortFrom(m.server.Addr6, 15009), own, "5432." + uid, "text", 5432},
		{m.portOf(m.server, resource.InboundPort), own, "8080", postUpgrade, 8080},
		{m.portOf(m.server, resource.InboundPort), own, "8080", overridden, 8080},
	} {
		if i == 3 {
			m.xds.Stop()
			m.xds.Restart()
		}
		client := netip.MustParseAddrPort(m.openRaw(tt.id, tt.to, tt.sni, tt.text).LocalAddr().String())
		want := model.OpenCall{Netns: m.server.Path, Port: tt.port, CallerID: tt.id, Client: client, Local: tt.to, ByHostname: tt.to.Port() == resource.InboundPort}
		if tt.port == 5432 {
			hop := <-hops
			want.IsRawTCP = true
			want.AppLocal, want.App = netip.MustParseAddrPort(hop[0]), netip.MustParseAddrPort(hop[1])
		} else {
			want.Method, want.Path, want.OverridesMethod = strings.Fields(tt.text)[0], "/path", tt.text == postUpgrade || tt.text == overridden
		}
		got := m.awaitReports(client, tt.to)
		if tt.port == 5432 && tt.to.Port() == 15009 { // the pod's capture rules translate the source port of this hop
			want.AppLocal = netip.AddrPortFrom(want.AppLocal.Addr(), got.AppLocal.Port())
		}
		if want.At = got.At; got != want {
			t.Errorf("SNI %s:\n got  %+v\n want %+v", tt.sni, got, want)
		}
	}
	if page := m.envoy.Get("/stats/prometheus?filter=^portolan"); strings.Contains(page, own) || strings.Contains(page, peerID("x")) {
		t.Errorf("open calls are counted:\n%s", page)
	}
}

// openRaw opens a TLS connection that stays open until the test finishes, and sends the text.
func (m accessMesh) openRaw(id string, to netip.AddrPort, sni, text string) net.Conn {
	m.Helper()
	c, err := m.newTLSClient(id, to, sni, false).Transport.(*http.Transport).DialContext(m.Context(), "tcp", "")
	if err != nil {
		m.Fatal(err)
	}
	m.Cleanup(func() { _ = c.Close() })
	if _, err := fmt.Fprint(c, text); err != nil {
		m.Fatal(err)
	}
	return c
}
