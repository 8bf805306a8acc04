package wire_test

import (
	"bufio"
	"errors"
	"io"
	"net"
	"net/http"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/wiretest"
)

func setBacklog(tb testing.TB, l net.Listener, backlog int) {
	tb.Helper()
	raw, err := l.(*net.TCPListener).SyscallConn()
	if err != nil {
		tb.Fatal(err)
	}
	var listenErr error
	err = raw.Control(func(fd uintptr) { listenErr = unix.Listen(int(fd), backlog) })
	if err := errors.Join(err, listenErr); err != nil {
		tb.Fatal(err)
	}
}

// A busy application's accept queue is full for longer than the connect timeout between pods. A raw TCP connection waits
// for it, as a direct client would, and a request is retried.
func TestWireFullAcceptQueue(t *testing.T) {
	t.Parallel()
	m := newKubeMesh(t, false)
	client, server := m.addUnnamedPod("client", "client"), m.addUnnamedPod("web-1", "web")
	web, raw := m.clusterIP(1, httpPort), m.clusterIP(1, 3306)
	m.setKubePort(web, "web", m.endpointAt(server, 8080))
	m.setKubePort(raw, "web", m.endpointAt(server, 8080))
	l := server.Listen(t, ":8080")
	setBacklog(t, l, 0)
	dial := func(from *meshPod, address string) net.Conn {
		c, err := from.DialContext(t.Context(), "tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = c.Close() })
		_ = c.SetDeadline(time.Now().Add(waitTimeout))
		_, _ = io.WriteString(c, "GET / HTTP/1.1\r\nHost: web\r\n\r\n")
		return c
	}
	dial(server, "127.0.0.1:8080") // fills the queue

	calls := map[string]net.Conn{"raw TCP": dial(client, raw.String())}
	m.envoy.Eventually("Envoy dials the application", func() bool { return sumValues(m.envoy.Stats(`^cluster\.app.*\.upstream_cx_total$`)) > 0 })
	calls["HTTP"] = dial(client, web.String())
	m.envoy.Eventually("the request's first attempt times out", func() bool {
		return sumValues(m.envoy.Stats(`^cluster\.app.*\.upstream_cx_connect_timeout$`)) > 0
	})

	setBacklog(t, l, 16)
	app := &http.Server{Handler: wiretest.Echo("web-1"), ReadHeaderTimeout: waitTimeout}
	go func() { _ = app.Serve(l) }()
	t.Cleanup(func() { _ = app.Close() })
	for name, c := range calls {
		got, err := http.ReadResponse(bufio.NewReader(c), nil) //nolint:bodyclose // it closes with its connection
		if err != nil || got.StatusCode != http.StatusOK {
			t.Errorf("%s: got %+v, %v", name, got, err)
		}
	}
}
