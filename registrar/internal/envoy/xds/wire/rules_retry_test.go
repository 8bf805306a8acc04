package wire_test

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes/routestest"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// faultyApp counts the deliveries of each path, and responds as the path's second segment says.
type faultyApp struct{ deliveries sync.Map }

func (a *faultyApp) findCounter(path string) *atomic.Int64 {
	n, _ := a.deliveries.LoadOrStore(path, new(atomic.Int64))
	return n.(*atomic.Int64)
}

func (a *faultyApp) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	delivery, control := a.findCounter(r.URL.Path).Add(1), http.NewResponseController(w)
	_, _ = io.Copy(io.Discard, r.Body)
	fault, number, _ := strings.Cut(strings.Split(r.URL.Path, "/")[2], "-")
	switch fault {
	case "status":
		code, _ := strconv.Atoi(number)
		w.WriteHeader(code)
	case "grpc":
		w.Header().Set("Content-Type", "application/grpc")
		w.Header().Set("Grpc-Status", number)
	case "reset":
		panic(http.ErrAbortHandler)
	case "hang": // only the first delivery, if there is a number
		if number == "" || delivery == 1 {
			<-r.Context().Done()
		}
	case "stall":
		_ = control.Flush()
		<-r.Context().Done()
	case "trickle":
		for ; r.Context().Err() == nil; time.Sleep(20 * time.Millisecond) {
			_, _ = io.WriteString(w, "x")
			_ = control.Flush()
		}
	case "upgrade":
		if c, _, err := control.Hijack(); err == nil {
			_, _ = io.WriteString(c, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
			_, _ = io.Copy(c, c)
			_ = c.Close()
		}
	}
}

// retryMesh has a Service whose only pod runs a faultyApp. A path's first segment selects a rule.
type retryMesh struct {
	kubeMesh
	app    *faultyApp
	caller *meshPod
	at     netip.AddrPort
}

func newRetryMesh(t *testing.T, isPlaintext bool) retryMesh {
	t.Helper()
	m := retryMesh{kubeMesh: newKubeMesh(t, false), app: new(faultyApp)}
	m.at = m.clusterIP(1, httpPort)
	var rules string
	for name, fields := range map[string]string{
		"codes": "retry: {codes: [429, 503], attempts: 2}", "bare": "retry: {attempts: 2}", "zero": "retry: {codes: [503], attempts: 0}",
		"timed": "retry: {attempts: 10}, timeouts: {backendRequest: 300ms}", "total": "retry: {attempts: 1}, timeouts: {backendRequest: 1s}",
		"default": "timeouts: {request: 1h}", "short": "timeouts: {request: 50ms}",
	} {
		rules += fmt.Sprintf("{matches: [{path: {value: /%s}}], %s, backendRefs: [{name: web, port: 80}]},", name, fields)
	}
	rules += `{matches: [{path: {value: /named}, method: PUT}, {path: {value: /named}, method: POST}], retry: {attempts: 2}, backendRefs: [{name: web, port: 80}]}`
	m.xds.Set(resource.ServiceRoutes(buildServiceHosts(t, routestest.New(t, model.HTTPRoute, "default/r", "{SERVICE, name: web}", rules), 1)...))
	m.caller = m.addUnnamedPod("client", "client")
	server := m.addPlainPod()
	if !isPlaintext {
		server = m.addUnnamedPod("web-1", "web")
	}
	server.ServeHTTP(t, ":8080", m.app)
	m.setKubeBackend("web", m.endpointAt(server, 8080))
	return m
}

// setKubeBackend publishes the cluster that routes use for port 80 of a Service, whose account is web.
func (m kubeMesh) setKubeBackend(name string, endpoints ...resource.KubeEndpoint) {
	m.Helper()
	key := model.ServiceKey{Namespace: "default", Name: name}
	p := resource.KubePort{
		Class: port.ClassHTTP, At: m.clusterIP(1, httpPort), Service: key, Backend: &resource.KubeBackend{Service: key, Port: httpPort}, Endpoints: endpoints,
		Balancing:   m.balancing,
		TrustDomain: trustDomain, Identities: []string{model.Identity{TrustDomain: trustDomain, Namespace: "default", Account: "web"}.SPIFFE()},
	}
	c, err := resource.KubeCluster(p)
	if err != nil {
		m.Fatal(err)
	}
	m.xds.Set(resource.KubeEndpoints(p, p.ChooseDialing()))
	m.xds.SetOnDemand(c)
	m.xds.Sync()
}

// call returns the status and the reason. The request has a body, so the server's Envoy never repeats it.
func (m retryMesh) call(method, path string, h2c bool) string {
	m.Helper()
	got := m.sendRequest(m.caller.Client(m, m.at.String(), h2c), "web", withTarget(path), withUpload(strings.NewReader("x")), func(r *http.Request) { r.Method = method })
	for name := range got.header {
		if name := strings.ToLower(name); strings.HasPrefix(name, "x-portolan-") && name != resource.ReasonHeader {
			m.Errorf("%s %s: the response has the header %s", method, path, name)
		}
	}
	return describeResult(got)
}

// A rule retries the application's listed statuses for every method, and a reset only for idempotent methods. That holds
// whether the caller's Envoy sees the reset, or the 503 into which the server's Envoy turns it.
func TestWireRuleRetries(t *testing.T) {
	t.Parallel()
	for name, isPlaintext := range map[string]bool{"mesh": false, "plaintext": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := newRetryMesh(t, isPlaintext)
			m.checkRetries(false)
			m.checkRetries(true)
			m.checkGRPCRetries()
		})
	}
}

func (m retryMesh) checkRetries(h2c bool) {
	m.Helper()
	const reset = "503 " + outcome.ReasonClosedEarly
	for _, tt := range []struct {
		methods, path, want string
		deliveries          int64
	}{
		{"GET POST PATCH", "/codes/status-503", "503", 3},
		{"GET POST", "/codes/status-429", "429", 3},
		{"GET POST", "/codes/status-500", "500", 1},
		{"GET POST", "/bare/status-503", "503", 1},
		{"GET POST", "/zero/status-503", "503", 1},
		{"GET OPTIONS PUT DELETE", "/codes/reset", reset, 3},
		{"POST PATCH LOCK", "/codes/reset", reset, 1},
		{"GET PUT", "/bare/reset", reset, 3},
		{"POST", "/bare/reset", reset, 1},
		{"PUT", "/named/reset", reset, 3},
		{"POST", "/named/reset", reset, 1},
		{"GET POST", "/zero/reset", reset, 1},
		{"GET POST", "/default/reset", reset, 1},
	} {
		for method := range strings.FieldsSeq(tt.methods) {
			path := fmt.Sprintf("%s/%s-%t", tt.path, method, h2c)
			got := m.call(method, path, h2c)
			if n := m.app.findCounter(path).Load(); got != tt.want || n != tt.deliveries {
				m.Errorf("%s: got %q after %d deliveries, want %q after %d", path, got, n, tt.want, tt.deliveries)
			}
		}
	}
}

func (m retryMesh) checkGRPCRetries() {
	m.Helper()
	c := m.caller.dialGRPCAt(m, m.at.String(), "web")
	for path, want := range map[string]struct {
		code       codes.Code
		deliveries int64
	}{
		"/codes/grpc-14": {codes.Unavailable, 3}, "/codes/grpc-8": {codes.ResourceExhausted, 3}, "/codes/grpc-13": {codes.Internal, 1},
		"/bare/grpc-14": {codes.Unavailable, 1}, "/zero/grpc-14": {codes.Unavailable, 1}, "/codes/reset": {codes.Unavailable, 1},
	} {
		err := c.Invoke(m.Context(), path, new(emptypb.Empty), new(emptypb.Empty))
		if n := m.app.findCounter(path).Load(); status.Code(err) != want.code || n != want.deliveries {
			m.Errorf("%s: got %v after %d deliveries, want %+v", path, err, n, want)
		}
	}
}

// A POST that reached no application is still retried, unless the rule has no attempts.
func TestWireRuleRetriesUndelivered(t *testing.T) {
	t.Parallel()
	m := newRetryMesh(t, true)
	// Nothing listens. The server's Envoy reports that for the first endpoint, and the connection fails for the second.
	m.setKubeBackend("web", m.endpointAt(m.addUnnamedPod("web-1", "web"), 8080), m.endpointAt(m.addPlainPod(), 8080))
	var before int64
	for rule, want := range map[string]int64{"default": 3, "bare": 2, "codes": 2, "zero": 0} {
		got := m.call(http.MethodPost, "/"+rule+"/status-200", false)
		after := m.readBackendStat("upstream_rq_retry")
		if !strings.HasPrefix(got, "503 ") || after-before != want {
			t.Errorf("%s: got %q after %d retries, want 503 after %d", rule, got, after-before, want)
		}
		before = after
	}
}

func (m retryMesh) readBackendStat(name string) int64 {
	m.Helper()
	backend := resource.KubeBackend{Service: model.ServiceKey{Namespace: "default", Name: "web"}, Port: httpPort}
	return m.envoy.Stat("cluster." + strings.NewReplacer(".", "_", ":", "_").Replace(backend.ClusterName()) + "." + name)
}

// With retries, backendRequest covers the response's body, but not a WebSocket. Only an idempotent request is repeated after it
// has expired, and a gRPC client gets DEADLINE_EXCEEDED.
func TestWireRuleAttemptTimeout(t *testing.T) {
	t.Parallel()
	m := newRetryMesh(t, false)
	socket := m.caller.dialAndSend(t, m.at.String(), "GET /timed/upgrade HTTP/1.1\r\nHost: web\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
	reader := bufio.NewReader(socket)
	if response, err := http.ReadResponse(reader, nil); err != nil || response.StatusCode != http.StatusSwitchingProtocols { //nolint:bodyclose // it closes with its connection
		t.Fatalf("upgrade: %+v, %v", response, err)
	}
	if got := m.call(http.MethodGet, "/timed/hang-1/GET", false); got != "200" {
		t.Errorf("GET: got %q, want the retry's 200", got)
	}
	if got := m.call(http.MethodPost, "/timed/hang-1/POST", false); got != "504 "+outcome.ReasonTimeout {
		t.Errorf("POST: got %q, want a timeout", got)
	}
	c := m.caller.dialGRPCAt(t, m.at.String(), "web")
	for _, path := range []string{"/short/hang", "/timed/hang"} {
		if err := c.Invoke(t.Context(), path, new(emptypb.Empty), new(emptypb.Empty)); status.Code(err) != codes.DeadlineExceeded {
			t.Errorf("%s: got %v, want DeadlineExceeded", path, err)
		}
	}
	m.checkCut("/timed/stall", "upstream_rq_per_try_idle_timeout")
	if !testing.Short() {
		m.checkCut("/total/trickle", "upstream_rq_timeout")
	}
	_, writeErr := io.WriteString(socket, "alive\n")
	if line, err := reader.ReadString('\n'); line != "alive\n" {
		t.Errorf("the WebSocket has closed: %v", cmp.Or(writeErr, err))
	}
}

// checkCut checks that a timeout, which has this counter, cuts off the response's body.
func (m retryMesh) checkCut(path, counter string) {
	m.Helper()
	before := m.readBackendStat(counter)
	_, err := tryRequest(m.caller.Client(m, m.at.String(), false), "web", withTarget(path))
	if !errors.Is(err, io.ErrUnexpectedEOF) || m.readBackendStat(counter) == before {
		m.Errorf("%s: got the error %v, want a body that is cut off and counted in %s", path, err, counter)
	}
}
