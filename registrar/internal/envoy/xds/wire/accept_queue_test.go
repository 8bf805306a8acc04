package wire_test

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/wiretest"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes/routestest"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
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

// listenFull listens on port 8080 with a full accept queue. The returned function starts to serve.
func (p *meshPod) listenFull(t *testing.T) (serve func()) {
	t.Helper()
	l := p.Listen(t, ":8080")
	setBacklog(t, l, 0)
	p.dialAndSend(t, "127.0.0.1:8080", "")
	return func() {
		setBacklog(t, l, 16)
		app := &http.Server{Handler: wiretest.Echo("busy"), ReadHeaderTimeout: waitTimeout, Protocols: new(http.Protocols)}
		app.Protocols.SetHTTP1(true)
		app.Protocols.SetUnencryptedHTTP2(true)
		go func() { _ = app.Serve(l) }()
		t.Cleanup(func() { _ = app.Close() })
	}
}

// If the accept queues of all pods are full for longer than all attempts would take, a call waits as it does without the mesh.
func TestWireFullAcceptQueue(t *testing.T) {
	t.Parallel()
	m := newKubeMesh(t, false)
	client, first, second := m.addUnnamedPod("client", "client"), m.addUnnamedPod("web-1", "web", 8080), m.addUnnamedPod("web-2", "web")
	web, raw := m.clusterIP(1, httpPort), m.clusterIP(1, 3306)
	m.setKubePort(web, "web", m.endpointAt(first, 8080), m.endpointAt(second, 8080))
	m.setKubePort(raw, "web", m.endpointAt(second, 8080))
	serves := []func(){first.listenFull(t), second.listenFull(t)}

	routed := m.clusterIP(2, httpPort)
	rules := compileRoute(t, routestest.New(t, model.HTTPRoute, "default/r", "{SERVICE, name: web}", "{retry: {codes: [503], attempts: 1}, backendRefs: [{name: web, port: 80}]}"))
	m.xds.Set(resource.ServiceRoutes(resource.NewRoutedService(routed.Addr(), resource.RoutedPort{Number: httpPort, Routes: rules.Ports[httpPort], TrustDomain: trustDomain})))
	m.setKubeBackend("web", m.endpointAt(second, 8080))

	results := make(chan error)
	call := func(name, address string, isH2C bool, size int) {
		got, err := tryRequest(client.Client(t, address, isH2C), "web", func(r *http.Request) {
			if size > 0 {
				r.Method, r.ContentLength, r.Body = http.MethodPost, int64(size), io.NopCloser(io.LimitReader(zeros{}, int64(size)))
			}
		})
		if err != nil || got.status != http.StatusOK || got.seen.Header.Get("Portolan-Last-Attempt") != "" {
			err = errors.Join(fmt.Errorf("%s: got %s with %v", name, describeResult(got), got.seen.Header), err)
		}
		results <- err
	}
	go call("raw TCP", raw.String(), false, 0)
	go call("by pod address", m.portOf(first, 8080).String(), false, 0)
	go call("GET", web.String(), false, 0)
	go call("with a route's retry", routed.String(), false, 0)
	go call("HTTP/2", web.String(), true, 100)
	go call("too large to repeat", web.String(), false, 2<<20)
	select {
	case err := <-results:
		t.Fatalf("a call has ended while the queues are full: %v", err)
	case <-time.After(resource.RetryWindow + model.ConnectTimeout):
	}
	for _, serve := range serves {
		serve()
	}
	for range 6 {
		if err := <-results; err != nil {
			t.Error(err)
		}
	}
}

// A request does not wait for a full accept queue if another pod can take it.
func TestWireFullAcceptQueueOfOnePod(t *testing.T) {
	t.Parallel()
	m := newKubeMesh(t, false)
	client, busy, idle := m.addUnnamedPod("client", "client"), m.addUnnamedPod("web-1", "web"), m.addUnnamedPod("web-2", "web")
	web := m.clusterIP(1, httpPort)
	m.setKubePort(web, "web", m.endpointAt(busy, 8080), m.endpointAt(idle, 8080))
	busy.listenFull(t)
	idle.ServeHTTP(t, ":8080", wiretest.Echo("idle"))
	c := client.Client(t, web.String(), false)
	m.envoy.Eventually("a request has tried the busy pod", func() bool {
		if got := m.sendRequest(c, "web"); got.seen.Server != "idle" {
			t.Fatalf("got %s from %q", describeResult(got), got.seen.Server)
		}
		return sumValues(m.envoy.Stats(`^cluster\.app.*\.upstream_cx_connect_fail$`)) > 0
	})
}
