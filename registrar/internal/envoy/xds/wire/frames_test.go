package wire_test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"testing"
	"time"
)

// serveUpgradeEcho accepts an upgrade, and then echoes until the client has ended.
func serveUpgradeEcho(c *net.TCPConn) {
	r := bufio.NewReader(c)
	for {
		request, err := http.ReadRequest(r)
		if err != nil {
			return
		}
		if request.Header.Get("Upgrade") != "" {
			break
		}
		_, _ = io.WriteString(c, "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok")
	}
	_, _ = io.WriteString(c, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\nhello ")
	data, _ := io.ReadAll(r)
	_, _ = c.Write(data)
}

// halfCloseUpgrade sends an ordinary request and an upgrade on one connection, then three messages and a FIN. It returns what
// follows the 101.
func (p *meshPod) halfCloseUpgrade(tb testing.TB, address string) string {
	tb.Helper()
	c, err := p.DialContext(tb.Context(), "tcp", address)
	if err != nil {
		tb.Fatal(err)
	}
	defer func() { _ = c.Close() }()
	_ = c.SetDeadline(time.Now().Add(waitTimeout))
	r := bufio.NewReader(c)
	for _, headers := range []string{"", "Connection: Upgrade\r\nUpgrade: websocket\r\n"} {
		_, _ = fmt.Fprintf(c, "GET / HTTP/1.1\r\nHost: web\r\n%s\r\n", headers)
		response, err := http.ReadResponse(r, nil)
		if err != nil {
			tb.Fatalf("%s: %v", address, err)
		}
		if response.Header.Get("x-portolan-stream") != "" {
			tb.Errorf("%s: the client got the headers %v", address, response.Header)
		}
		_, _ = io.Copy(io.Discard, response.Body)
		_ = response.Body.Close()
	}
	for range 3 {
		_, _ = io.WriteString(c, "ping")
	}
	_ = c.(*net.TCPConn).CloseWrite()
	data, err := io.ReadAll(r)
	if err != nil {
		tb.Errorf("%s: after %q: %v", address, data, err)
	}
	return string(data)
}

// An upgraded connection survives a half-close, and its byte metrics do not count frames. That also holds for a call to the pod's
// IP, which is raw TCP for the client's Envoy and HTTP for the server's.
func TestWireUpgradeFrames(t *testing.T) {
	t.Parallel()
	m := newKubeMesh(t, false)
	client, server := m.addUnnamedPod("client", "client"), m.addUnnamedPod("shop-1", "shop", 8080)
	server.ServeTCP(m, ":8080", serveUpgradeEcho)
	web := m.clusterIP(1, httpPort)
	m.setKubePort(web, "shop", m.endpointAt(server, 8080))
	for _, address := range []string{web.String(), m.portOf(server, 8080).String()} {
		if got, want := client.halfCloseUpgrade(t, address), "hello pingpingping"; got != want {
			t.Errorf("%s: got %q, want %q", address, got, want)
		}
	}
	const caller = `source_namespace="default",source_service="client",destination_namespace="default",destination_service=`
	const from, at = `{reporter="source",` + caller + `"web",port="80",protocol="http"}`, `{reporter="destination",` + caller + `"shop",port="8080",protocol="http"}`
	m.awaitCallMetrics(`request_bytes_total`+from+` 12`, `response_bytes_total`+from+` 20`, `request_bytes_total`+at+` 24`, `response_bytes_total`+at+` 40`)
}

// The byte metrics of raw TCP do not count frames, at either end.
func TestWireRawFramesAreNotCounted(t *testing.T) {
	t.Parallel()
	m := newKubeMesh(t, false)
	client, server := m.addUnnamedPod("client", "client"), m.addUnnamedPod("shop-1", "shop")
	server.ServeTCP(m, ":5432", serveEcho)
	db := m.clusterIP(1, 5432)
	m.setKubePort(db, "shop", m.endpointAt(server, 5432))
	c := client.pingEcho(m, db.String())
	for range 10 {
		if err := echoByte(c); err != nil {
			t.Fatal(err)
		}
	}
	_ = c.Close()
	const caller = `source_namespace="default",source_service="client",destination_namespace="default",destination_service=`
	for _, labels := range []string{`{reporter="source",` + caller + `"web"`, `{reporter="destination",` + caller + `"shop"`} {
		const rest = `,port="5432",protocol="tcp"} 14`
		m.awaitCallMetrics(`connection_received_bytes_total`+labels+rest, `connection_sent_bytes_total`+labels+rest)
	}
}
