package wire_test

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/wiretest"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// uploadPath is the way of a request from a client to port 8080 of a server.
type uploadPath struct {
	*mesh
	client, server *meshPod
	address        string
}

// An application may respond and close while Envoy is still sending the request, as gunicorn does if the handler ignores
// the body. The client gets that response even if Envoy sees it together with the close.
func TestWireResponseAndCloseDuringUpload(t *testing.T) {
	t.Parallel()
	forEachFamily(t, func(m kubeMesh) {
		p := uploadPath{m.mesh, m.addUnnamedPod("client", "client"), m.addUnnamedPod("web-1", "web"), m.clusterIP(1, httpPort).String()}
		m.setKubePort(m.clusterIP(1, httpPort), "web", m.endpointAt(p.server, 8080))
		p.checkEarlyResponses()
	})
	t.Run("hostname", func(t *testing.T) {
		t.Parallel()
		m := newMesh(t)
		p := uploadPath{m, m.addPod("client", "client", ""), m.addPod("web-1", "web", "8080"), outboundHTTP}
		m.setService(service{name: "web", ports: "8080"})
		m.setEndpoints("web."+domain, p.server)
		m.xds.Sync()
		p.checkEarlyResponses()
	})
}

func (p uploadPath) checkEarlyResponses() {
	p.Helper()
	const ok = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
	listener := p.server.Listen(p, ":8080")
	for _, tt := range []struct {
		response  string
		halfClose bool
		want      string
	}{
		{ok, false, "200 ok"},
		{ok, true, "200 ok"},
		{"HTTP/1.1 200 OK\r\n\r\nuntil the close", true, "200 until the close"},
		{"", false, "503 " + outcome.ReasonClosedEarly},
	} {
		client := p.client.dialAndSend(p, p.address, "POST / HTTP/1.1\r\nHost: web."+domain+"\r\nContent-Length: 1000000000000\r\n\r\n")
		go func() { _, _ = io.Copy(client, zeros{}) }()
		app := p.acceptUpload(listener)
		resume := p.envoy.Pause()
		if _, _ = io.WriteString(app, tt.response); tt.halfClose {
			_ = app.CloseWrite()
		}
		_ = app.Close()
		resume()
		response := p.readResponse(client)
		got := describeResult(response)
		if response.status == http.StatusOK {
			got += " " + response.body
		}
		if _ = client.Close(); got != tt.want {
			p.Errorf("%q, half-close %t: got %q, want %q", tt.response, tt.halfClose, got, tt.want)
		}
	}
	wiretest.Eventually(p, "no socket holds the rest of a request", func() bool {
		sockets, err := p.server.Run(p.Context(), "ss", "-Htn", "state", "connected", "exclude", "time-wait", "dport", "=", ":8080")
		return err == nil && strings.TrimSpace(sockets) == ""
	})
}

// acceptUpload reads only the head of the next request, and returns when Envoy has more to send than its socket takes.
func (p uploadPath) acceptUpload(listener net.Listener) *net.TCPConn {
	p.Helper()
	c, err := listener.Accept()
	if err == nil {
		_, err = http.ReadRequest(bufio.NewReader(c))
	}
	if err != nil {
		p.Fatal(err)
	}
	// Envoy pauses the upload at its buffer limit of 1 MiB, and resumes it at half of that. If the socket takes some more
	// data in between, the buffer stays below the limit.
	const lowWatermark = 512 << 10
	p.envoy.Eventually("Envoy waits for the application to read", func() bool {
		var buffered int64
		for _, n := range p.envoy.Stats(`^cluster\.app.*\.upstream_cx_tx_bytes_buffered$`) {
			buffered += n
		}
		return buffered >= lowWatermark
	})
	return c.(*net.TCPConn)
}
