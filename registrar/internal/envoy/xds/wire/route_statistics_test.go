package wire_test

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"unicode/utf8"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/record"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

const (
	plainPort   = "payments." + domain
	grpcPort    = plainPort + ":9090"
	checkMethod = "/grpc.health.v1.Health/Check"
	// emptyMessage asks for the server's health, and unknownService for the health of a service that it lacks.
	emptyMessage   = "\x00\x00\x00\x00\x00"
	unknownService = "\x00\x00\x00\x00\x03\x0a\x01x"
)

// newMethodMesh returns a mesh whose server has a plain HTTP server on port 8080 and a gRPC server on port 9090, and an HTTP/2
// client. The HTTP server accepts every path. It never responds to paths that end with Hang, and reports an exceeded deadline
// for paths that end with Expire.
func newMethodMesh(t *testing.T) (m accessMesh, client *http.Client, hanging <-chan struct{}) {
	t.Helper()
	m = newAccessMesh(t)
	m.addServer()
	arrived := make(chan struct{}, 1)
	m.server.ServeHTTP(t, ":8080", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "Expire") {
			w.Header().Set("Grpc-Status", "4")
		}
		if strings.HasSuffix(r.URL.Path, "Hang") {
			arrived <- struct{}{}
			<-r.Context().Done()
		}
	}))
	server, listener := grpc.NewServer(), m.server.Listen(t, ":9090")
	healthpb.RegisterHealthServer(server, health.NewServer())
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(server.Stop)
	web := m.addMember("web", "8081")
	m.setService(service{name: "payments", ports: guardedPorts})
	m.setEndpoints(plainPort, m.server)
	m.setEndpoints(grpcPort, m.server)
	return m, web.newH2CClient(t), arrived
}

func asGRPCCall(method, message string) func(*http.Request) {
	return func(r *http.Request) {
		r.Method, r.URL.Opaque, r.Body = http.MethodPost, method, io.NopCloser(strings.NewReader(message))
		r.Header.Set("Content-Type", "application/grpc")
		r.Header.Set("TE", "trailers")
	}
}

func withTimeouts(values ...string) func(*http.Request) {
	return func(r *http.Request) { r.Header["Grpc-Timeout"] = values }
}

// awaitRouteCounts waits until Envoy has exactly these counts, by reporter, route, status, gRPC status and reason.
func (m *mesh) awaitRouteCounts(want map[string]int) {
	m.Helper()
	series := regexp.MustCompile(`(?m)^envoy_portolan_route_requests{call="(\w+)[^"]*",route="(.*)",code="(.*)",grpc_status="(.*)",flags=".*",reason="(.*)"} (\d+)$`)
	var got map[string]int
	defer func() {
		if m.Failed() {
			m.Logf("got %v, want %v", got, want)
		}
	}()
	m.envoy.Eventually("the routes are counted", func() bool {
		got = map[string]int{}
		for _, s := range series.FindAllStringSubmatch(m.envoy.Get("/stats/prometheus?filter=^portolan.route_requests"), -1) {
			n, _ := strconv.Atoi(s[6])
			got[strings.Join(strings.Fields(strings.Join(s[1:6], " ")), " ")] += n
		}
		return maps.Equal(got, want)
	})
}

// The destination counts each request once: under its gRPC method, or else under the request entry that decided it.
func TestWireRouteStatisticsAtDestination(t *testing.T) {
	t.Parallel()
	m, client, _ := newMethodMesh(t)
	m.setRule("8080=mesh; 8080 /admin=none; 8080 GET /orders/*=mesh; 9090=mesh; 9090 /grpc.health.v1.Health=mesh; 9090 /grpc.health.v1.Health/List=none")
	for _, path := range []string{"/", "/admin/1", "/ADMIN", "/orders/1", "/orders/2?q", "/x/../y"} {
		m.sendRequest(client, plainPort, withTarget(path))
	}
	for _, call := range [][2]string{
		{checkMethod, emptyMessage},
		{checkMethod, unknownService},
		{"/grpc.health.v1.Health/Invented", emptyMessage},
		{"/grpc.health.v1.Health/List", emptyMessage},
	} {
		m.sendRequest(client, grpcPort, asGRPCCall(call[0], call[1]))
	}
	m.awaitRouteCounts(map[string]int{
		"destination /admin 403 not allowed":                        2,
		"destination GET /orders/* 200":                             2,
		"destination " + checkMethod + " 200 0":                     1,
		"destination " + checkMethod + " 200 5":                     1,
		"destination /grpc.health.v1.Health 200 12":                 1,
		"destination /grpc.health.v1.Health/List 200 7 not allowed": 1,
	})
	m.awaitCallStats(`route_request_duration_count{call="destination|` + ownID("ns/default/sa/web") + `|http://default/payments:8080",route="GET /orders/*"} 2`)
}

// The source counts a request under the rule that matched it, even if the rule has no backend.
func TestWireRouteStatisticsAtSource(t *testing.T) {
	t.Parallel()
	m := newRoutedMesh(t)
	m.setRules(8080, model.HTTPRoute, `{name: orders, matches: [{path: {value: /orders}}], `+toV1+`}, {matches: [{path: {value: /broken}}]}`)
	for _, path := range []string{"/unmatched", "/orders/1", "/orders/2", "/broken"} {
		m.sendRequest(m.client, routedName, withTarget(path))
	}
	m.awaitRouteCounts(map[string]int{"source default/r/orders 200": 2, "source default/r/1 500 " + outcome.ReasonNoBackend: 1})
}

// A method counts if the application reports an exceeded deadline for a call that had enough time to reach the method.
func TestWireMethodDeadline(t *testing.T) {
	t.Parallel()
	m, client, _ := newMethodMesh(t)
	for _, timeouts := range [][]string{{"99999u"}, nil, {"59999990u"}, {"60000m"}, {"1H"}} {
		m.sendRequest(client, plainPort, asGRPCCall("/shop.Payments/Expire", emptyMessage), withTimeouts(timeouts...))
	}
	m.awaitRouteCounts(map[string]int{"destination /shop.Payments/Expire 200 4": 4})
}

// Invented paths and gRPC methods create no series, whichever way the call ends.
func TestWireInventedRoutes(t *testing.T) {
	t.Parallel()
	m, client, hanging := newMethodMesh(t)
	rounds := 1500
	if testing.Short() {
		rounds = 50
	}
	for i := range rounds {
		method := fmt.Sprintf("/shop.Invented%d/Get", i)
		m.sendRequest(client, plainPort, withTarget(method))
		m.sendRequest(client, plainPort, asGRPCCall(method, emptyMessage))
		m.sendRequest(client, grpcPort, asGRPCCall(method, emptyMessage))
		m.sendRequest(client, grpcPort, asGRPCCall(fmt.Sprint(checkMethod, "?", i), emptyMessage))
		m.sendRequest(client, grpcPort, asGRPCCall(method, emptyMessage), func(r *http.Request) { r.Method = http.MethodPut })
		for _, timeouts := range [][]string{{"soon"}, {"0n"}, {"1n"}, {"00000000S"}, {"1S", "0n"}} {
			m.sendRequest(client, grpcPort, asGRPCCall(method, emptyMessage), withTimeouts(timeouts...))
		}
		ctx, cancel := context.WithCancel(t.Context())
		go func() {
			<-hanging
			cancel()
		}()
		if _, err := tryRequest(client, plainPort, asGRPCCall(method+"Hang", emptyMessage), func(r *http.Request) { *r = *r.WithContext(ctx) }); err == nil {
			t.Fatal("a canceled call succeeded")
		}
	}
	m.setRule("9090=none")
	m.sendRequest(client, grpcPort, asGRPCCall("/shop.Denied/Get", emptyMessage))
	m.setRule()
	m.sendRequest(client, grpcPort, asGRPCCall(checkMethod, emptyMessage))
	m.awaitRouteCounts(map[string]int{"destination " + checkMethod + " 200 0": 1})
	if n := strings.Count(m.envoy.Get("/stats/prometheus?filter=^portolan.route_"), stats.RouteDuration+"_count{"); n > 1 {
		t.Errorf("got %d histograms, want at most 1", n)
	}
}

// The line for a failed request has its method and its path without the query. It is valid JSON for any bytes.
func TestWireLoggedPath(t *testing.T) {
	t.Parallel()
	m := newMesh(t, "--file-flush-interval-msec", "20")
	client := m.addPod("client", "client", "").newH2CClient(t)
	long := "/" + strings.Repeat("é", record.MaxPath)
	for i, c := range []struct{ method, target, wantMethod, wantPath string }{
		{method: "PROPFIND", target: "/orders/1?token=secret", wantPath: "/orders/1"},
		{method: "GET", target: `/"a"\<b>`, wantPath: `/"a"\<b>`},
		{method: "GET", target: "/\xff\xc2\x9b", wantPath: "/"},
		{method: strings.Repeat("M", 100), target: long, wantMethod: strings.Repeat("M", record.MaxMethod), wantPath: "/"},
	} {
		name := fmt.Sprintf("absent-%d.invalid", i)
		m.sendRequest(client, name, func(r *http.Request) { r.Method, r.URL.Opaque = c.method, c.target })
		var line string
		m.envoy.Eventually("the request is logged", func() bool {
			line = regexp.MustCompile(`(?m)^{.*"` + name + `".*\n`).FindString(m.envoy.Log())
			return line != ""
		})
		var got struct{ Method, Path string }
		if err := json.Unmarshal([]byte(line), &got); err != nil || !utf8.ValidString(line) || strings.Contains(line, "secret") {
			t.Fatalf("invalid line %q: %v", line, err)
		}
		if got.Method != cmp.Or(c.wantMethod, c.method) || !strings.HasPrefix(got.Path, c.wantPath) || utf8.RuneCountInString(got.Path) > record.MaxPath {
			t.Errorf("%s %q is logged as %q", c.method, c.target, got)
		}
	}
}
