package wire_test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/wiretest"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// largeBody exceeds the size that Envoy keeps for a retry.
const largeBody = 5 << 20

// upload sends a request from the pod, and returns the status and the reason. It reads while it sends, because Go's
// HTTP/1 client may report only that an early response has ended its upload.
func (m *mesh) upload(p *meshPod, address, target string, h2c bool, body io.Reader) string {
	m.Helper()
	authority, path, _ := strings.Cut(target, "/")
	path = "/" + path
	if h2c {
		return describeResult(m.sendRequest(p.Client(m, address, true), authority, withTarget(path), withUpload(body)))
	}
	c := p.dialAndSend(m, address, fmt.Sprintf("POST %s HTTP/1.1\r\nHost: %s\r\nContent-Length: %d\r\n\r\n", path, authority, largeBody))
	defer func() { _ = c.Close() }()
	go func() { _, _ = io.Copy(c, body) }()
	return describeResult(m.readResponse(c))
}

func describeResult(r result) string {
	return strings.TrimSpace(fmt.Sprint(r.status, " ", r.header.Get(resource.ReasonHeader)))
}

// If a request's body outgrows the buffer while the request waits for its route's retry, the client gets a 503 with a
// reason, which the metrics and the log know.
func TestWireBodyTooLargeToRetry(t *testing.T) {
	t.Parallel()
	m := newRoutedMesh(t, "--file-flush-interval-msec", "50")
	m.setRules(8080, model.HTTPRoute, "{retry: {codes: [503], attempts: 1, backoff: 1000h}, "+toV1+"}")
	for i, h2c := range []bool{false, true} {
		isWaiting := make(chan struct{})
		go func() {
			defer close(isWaiting)
			m.envoy.Eventually("the request waits for its retry", func() bool { return m.envoy.Stat("cluster.v1.retry.upstream_rq_503") > int64(i) })
		}()
		pause := readerFunc(func([]byte) (int, error) { <-isWaiting; return 0, io.EOF })
		body := io.MultiReader(strings.NewReader("x"), pause, io.LimitReader(zeros{}, largeBody-1))
		if got, want := m.upload(m.caller, outboundHTTP, routedName+":8080/unavailable", h2c, body), "503 "+outcome.ReasonNotRetried; got != want {
			t.Fatalf("h2c %t: got %q, want %q", h2c, got, want)
		}
	}
	m.awaitFailures(outcome.NotRetried, 2)
}

// awaitFailures waits until the source's metrics and the log have n failures of this kind for port 8080.
func (m *mesh) awaitFailures(failure outcome.Failure, n int) {
	m.Helper()
	m.envoy.Eventually(fmt.Sprint(n, " failures are counted and logged"), func() bool {
		return slices.Equal(m.countCalls("source")["8080"].Counted, slices.Repeat([]outcome.Failure{failure}, n)) &&
			strings.Count(m.envoy.Log(), `"called":"http://default/v1:8080"`) == n
	})
}

// Large requests to a Service with a pod that has just stopped get the other pod's response, or a 503 with a reason.
func TestWireLargeBodyDuringRollout(t *testing.T) {
	t.Parallel()
	m := newKubeMesh(t, false)
	client, stopped, running, at := m.addUnnamedPod("client", "client"), m.addUnnamedPod("web-1", "web"), m.addUnnamedPod("web-2", "web"), m.clusterIP(1, httpPort)
	running.ServeHTTP(t, ":8080", wiretest.Echo("web"))
	m.setKubePort(at, "web", m.endpointAt(stopped, 8080), m.endpointAt(running, 8080))
	for _, h2c := range []bool{false, true} {
		results := countResults(30, func() string {
			return m.upload(client, at.String(), "web/", h2c, io.LimitReader(zeros{}, largeBody))
		})
		for got := range results {
			if !slices.Contains([]string{"200", "503 " + outcome.ReasonNotRetried, "503 " + outcome.ReasonUnreachedApp}, got) {
				t.Errorf("h2c %t: got %q among %v", h2c, got, results)
			}
		}
	}
}

// A client can tell a route's timeout from an application's 504. The request counts as failed, but not as refused.
func TestWireTimeoutHasReason(t *testing.T) {
	t.Parallel()
	m := newRoutedMesh(t, "--file-flush-interval-msec", "50")
	m.setRules(8080, model.HTTPRoute, "{timeouts: {request: 50ms}, "+toV1+"}")
	if got, want := describeResult(m.sendRequest(m.client, routedName, withTarget("/hang"))), "504 "+outcome.ReasonTimeout; got != want {
		t.Fatalf("got %q, want %q", got, want)
	}
	m.awaitFailures(outcome.Timeout, 1)
	for line := range strings.Lines(m.readCallMetrics()) {
		if strings.HasPrefix(line, "portolan_refused") && strings.Contains(line, outcome.ReasonTimeout) {
			t.Errorf("the request counts as refused: %s", line)
		}
	}
}

// The server's Envoy gives a reason too. It is the first to parse a request to a pod IP.
func TestWireServerRejectsWithReason(t *testing.T) {
	t.Parallel()
	const head = " HTTP/1.1\r\nHost: web\r\n"
	m := newKubeMesh(t, false)
	client, server := m.addUnnamedPod("client", "client"), m.addUnnamedPod("web-1", "web", 8080)
	for request, want := range map[string]string{
		"GET /" + head + strings.Repeat("a: b\r\n", 1001) + "\r\n":     "431 " + outcome.ReasonLargeHeaders,
		"GET /" + head + "Connection: upgrade\r\nUpgrade: irc\r\n\r\n": "403 " + outcome.ReasonUnlistedUpgrade,
		"OPTIONS *" + head + "\r\n":                                    "404 " + outcome.ReasonInvalidRequest,
		"POST /" + head + "Transfer-Encoding: gzip\r\n\r\n":            "501 " + outcome.ReasonInvalidRequest,
		"\x16\x03\x01 hello\r\n\r\n":                                   "400 " + outcome.ReasonNotHTTP,
	} {
		if got := describeResult(m.readResponse(client.dialAndSend(t, m.portOf(server, 8080).String(), request))); got != want {
			t.Errorf("%.60q: got %q, want %q", request, got, want)
		}
	}
}

// readResponse reads an HTTP/1 response.
func (m *mesh) readResponse(c net.Conn) result {
	m.Helper()
	_ = c.SetDeadline(time.Now().Add(waitTimeout))
	response, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		m.Fatal(err)
	}
	defer func() { _ = response.Body.Close() }()
	got, err := readResult(response)
	if err != nil {
		m.Fatal(err)
	}
	return got
}
