package wire_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/common/expfmt"
	prometheusmodel "github.com/prometheus/common/model"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resourcetest"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// report is what the metrics and the access log say about the calls of one port.
type report struct {
	Calls int
	// Counted and Logged have the failure of each failed call. Logged also has "" for a line that is no failure.
	Counted, Logged []outcome.Failure
}

// failedOnce returns the report of one call, which succeeded if failure is empty.
func failedOnce(failure outcome.Failure) report {
	if failure == "" {
		return report{Calls: 1}
	}
	return report{1, []outcome.Failure{failure}, []outcome.Failure{failure}}
}

// countCalls returns a reporter's metrics by port.
func (m *mesh) countCalls(reporter string) map[string]report {
	m.Helper()
	parser := expfmt.NewTextParser(prometheusmodel.LegacyValidation)
	families, err := parser.TextToMetricFamilies(strings.NewReader(m.readCallMetrics()))
	if err != nil {
		m.Fatal(err)
	}
	out := map[string]report{}
	for _, name := range []string{"requests", "connections", "failed_requests", "failed_connections"} {
		for _, metric := range families["portolan_"+name+"_total"].GetMetric() {
			labels := map[string]string{}
			for _, l := range metric.GetLabel() {
				labels[l.GetName()] = l.GetValue()
			}
			if labels["reporter"] != reporter {
				continue
			}
			r := out[labels["port"]]
			for range int(metric.GetCounter().GetValue()) {
				if failure, failed := labels["failure"]; failed {
					r.Counted = append(r.Counted, outcome.Failure(failure))
				} else {
					r.Calls++
				}
			}
			out[labels["port"]] = r
		}
	}
	return out
}

// awaitReports waits until a reporter's metrics and the log have these reports, by port.
func (m *mesh) awaitReports(reporter string, want map[string]report) {
	m.Helper()
	wait.Within(m, waitTimeout, func() string {
		got := m.countCalls(reporter)
		for line := range strings.Lines(m.envoy.Log()) {
			var entry outcome.LogEntry
			if json.Unmarshal([]byte(line), &entry) != nil {
				continue
			}
			target := entry.Called
			if target == "" && entry.Classify().IsRejection() {
				target = entry.Address
			} else if target == "" {
				target = entry.Dialed
			}
			_, number, _ := net.SplitHostPort(target[strings.LastIndex(target, "/")+1:])
			r := got[number]
			r.Logged = append(r.Logged, entry.Classify())
			got[number] = r
		}
		if diff := cmp.Diff(want, got); diff != "" {
			return "-want +got:\n" + diff + m.envoy.Log()
		}
		return ""
	})
}

// ending is one way in which a request ends.
type ending struct {
	name string
	// serve is nil if nothing listens.
	serve http.HandlerFunc
	// grpc implies HTTP/2. Other requests are sent in both versions.
	grpc bool
	// The request's body stays open until the client has the response's headers.
	openBody bool
	// The client cancels when the handler has the request, or when it has the response's headers.
	cancelEarly, cancelLate bool
	want                    outcome.Failure
}

func listEndings() []ending {
	status := func(code int) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(code) }
	}
	grpcStatus := func(code string) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) { w.Header().Set(http.TrailerPrefix+"Grpc-Status", code) }
	}
	hang := func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }
	abort := func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }
	startThen := func(next http.HandlerFunc) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.WriteString(w, "start")
			w.(http.Flusher).Flush()
			next(w, r)
		}
	}
	// The client finishes its request when it has the response's headers, so no Envoy sees the abort before them.
	abortLate := func(w http.ResponseWriter, r *http.Request) {
		_ = http.NewResponseController(w).EnableFullDuplex()
		startThen(func(http.ResponseWriter, *http.Request) { _, _ = io.Copy(io.Discard, r.Body) })(w, r)
		abort(w, r)
	}
	return []ending{
		{name: "gRPC status before the end of the request", grpc: true, serve: grpcStatus("0"), openBody: true},
		{name: "200", serve: status(200)},
		{name: "404", serve: status(404)},
		{name: "500", serve: status(500), want: outcome.ServerError},
		{name: "hangs", serve: hang, cancelEarly: true, want: outcome.NoResponse},
		{name: "closes", serve: abort, want: outcome.ConnectionClosed},
		{name: "breaks off", serve: abortLate, openBody: true, want: outcome.BrokenResponse},
		{name: "canceled stream", serve: startThen(hang), cancelLate: true},
		{name: "not listening", want: outcome.ApplicationNotReached},
		{name: "OK", grpc: true, serve: startThen(grpcStatus("0"))},
		{name: "NotFound", grpc: true, serve: startThen(grpcStatus("5"))},
		{name: "Unknown", grpc: true, serve: startThen(grpcStatus("2")), want: outcome.ServerError},
		{name: "Unavailable", grpc: true, serve: startThen(grpcStatus("14")), want: outcome.ServerError},
		{name: "gRPC hangs", grpc: true, serve: hang, cancelEarly: true, want: outcome.NoResponse},
		{name: "gRPC breaks off", grpc: true, serve: abortLate, openBody: true, want: outcome.BrokenResponse},
		{name: "gRPC canceled stream", grpc: true, serve: startThen(hang), cancelLate: true},
		{name: "gRPC not listening", grpc: true, want: outcome.ApplicationNotReached},
	}
}

// play serves the ending at a port of the pod, and sends one request.
func (e ending) play(tb testing.TB, pod *meshPod, number uint16, c *http.Client, authority string) {
	tb.Helper()
	ctx, cancel := context.WithCancel(tb.Context())
	defer cancel()
	if e.serve != nil {
		pod.ServeHTTP(tb, fmt.Sprint(":", number), http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if e.cancelEarly {
				cancel()
			}
			e.serve(w, r)
		}))
	}
	body, finish := io.Pipe()
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+authority+"/", nil)
	if err != nil {
		tb.Fatal(err)
	}
	if e.openBody {
		r.Method, r.Body = http.MethodPost, body
	}
	if e.grpc {
		r.Header.Set("Content-Type", "application/grpc")
	}
	response, err := c.Do(r)
	if (err != nil) != e.cancelEarly {
		tb.Fatalf("%s: got the error %v", e.name, err)
	}
	_ = finish.Close()
	if err != nil {
		return
	}
	if !e.cancelLate {
		_, _ = io.Copy(io.Discard, response.Body)
	}
	_ = response.Body.Close()
}

// The metrics and the access log agree on every way in which a request ends, over HTTP/1.1 and HTTP/2, for mesh names
// and for Services. Every failed request also counts in the total.
func TestWireFailedRequests(t *testing.T) {
	t.Parallel()
	type call struct {
		ending
		number uint16
		h2c    bool
	}
	var calls []call
	var ports []string
	want := map[string]report{}
	for _, e := range listEndings() {
		for _, h2c := range []bool{false, true} {
			if h2c || !e.grpc {
				number := 8000 + len(calls)
				calls, ports = append(calls, call{e, uint16(number), h2c}), append(ports, strconv.Itoa(number))
				want[strconv.Itoa(number)] = failedOnce(e.want)
				t.Logf("port %d: %s, HTTP/2: %t", number, e.name, h2c)
			}
		}
	}
	// The destination counts each attempt, or none at port 15009, if nothing listens.
	checkDestination := func(m *mesh) {
		m.Helper()
		wait.Within(m, waitTimeout, func() string {
			got := m.countCalls("destination")
			for _, c := range calls {
				if r := got[fmt.Sprint(c.number)]; c.serve == nil && r.Calls != len(r.Counted) ||
					c.serve != nil && (r.Calls != 1 || !cmp.Equal(r.Counted, failedOnce(c.want).Counted)) {
					return fmt.Sprintf("the destination reports %+v for port %d", r, c.number)
				}
			}
			return ""
		})
	}
	t.Run("mesh name", func(t *testing.T) {
		t.Parallel()
		m, served := newMesh(t, "--file-flush-interval-msec", "50"), "7999 "+strings.Join(ports, " ")
		client, pod := m.addPod("client", "client", ""), m.addPod("payments-1", "payments", served)
		m.setService(service{name: "payments", ports: served})
		for _, number := range ports {
			m.setEndpoints("payments.aether.internal:"+number, pod)
		}
		m.xds.Sync()
		for _, c := range calls {
			c.play(t, pod, c.number, client.Client(t, outboundHTTP, c.h2c), fmt.Sprint("payments.aether.internal:", c.number))
		}
		m.awaitReports("source", want)
		checkDestination(m)
	})
	t.Run("Service", func(t *testing.T) {
		t.Parallel()
		m := newKubeMesh(t, false, "--file-flush-interval-msec", "50")
		for _, c := range calls {
			m.httpPorts = append(m.httpPorts, c.number)
		}
		client, pod := m.addUnnamedPod("client", "client"), m.addUnnamedPod("web-1", "web")
		for _, c := range calls {
			m.setKubePort(m.clusterIP(1, c.number), "web", m.endpointAt(pod, c.number))
			c.play(t, pod, c.number, client.Client(t, m.clusterIP(1, c.number).String(), c.h2c), "web")
		}
		m.awaitReports("source", want)
		checkDestination(m.mesh)
	})
}

// Calls that the mesh cannot deliver fail, its 4xx responses are only refusals, and a WebSocket may close at any time.
func TestWireUndeliveredCalls(t *testing.T) {
	t.Parallel()
	const served, name = "8080 8081 8082 8083 8084 8085 8086 5432=tcp 5433=tcp 5434=tcp", "payments.aether.internal:"
	m, vip := newMesh(t, "--file-flush-interval-msec", "50"), netip.MustParseAddr("198.18.0.10")
	client, pod, gone, stalled := m.addPod("client", "client", ""), m.addPod("payments-1", "payments", served), &meshPod{Pod: m.lab.AddPod()}, &meshPod{Pod: m.lab.AddPod()}
	m.setService(service{name: "payments", ports: served, vip: vip})
	for cluster, pods := range map[string][]*meshPod{
		name + "8081": nil, name + "8082": {gone}, name + "8083": {stalled}, name + "8084": {pod}, name + "8085": {pod}, name + "8086": {pod},
		"198.18.0.10:5432": {pod}, "198.18.0.10:5433": nil, "198.18.0.10:5434": {gone},
	} {
		m.setEndpoints(cluster, pods...)
	}
	m.lab.RedirectTCP(client.Pod, resourcetest.VIPRanges(), netip.AddrPortFrom(vip, 5432), netip.AddrPortFrom(vip, 5433), netip.AddrPortFrom(vip, 5434))
	m.xds.Sync()
	respond := func(response string) func(*net.TCPConn) {
		return func(c *net.TCPConn) {
			_, _ = c.Read(make([]byte, 4096))
			_, _ = io.WriteString(c, response)
			_, _ = c.Read(make([]byte, 1))
		}
	}
	const upgrade = "Connection: Upgrade\r\nUpgrade: websocket\r\n\r\n"
	pod.ServeTCP(t, ":8084", respond("-ERR unknown command\r\n"))
	pod.ServeTCP(t, ":8085", respond("HTTP/1.1 101 Switching Protocols\r\n"+upgrade))
	pod.ServeTCP(t, ":8086", respond("HTTP/1.1 101 Switching Protocols\r\n"+upgrade))
	pod.ServeTCP(t, ":5432", serveEcho)

	for _, authority := range []string{name + "8081", name + "8082", name + "8084", "other.example:1"} {
		m.sendRequest(client.newHTTP1Client(t), authority)
	}
	m.sendRequest(client.newH2CClient(t), "other.example:2", func(r *http.Request) { r.Header.Set("Content-Type", "application/grpc") })
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	stalled.ServeTCP(t, fmt.Sprint(":", resource.InboundPort), func(*net.TCPConn) { cancel(); <-t.Context().Done() })
	_, _ = tryRequest(client.newHTTP1Client(t), name+"8083", func(r *http.Request) { *r = *r.WithContext(ctx) })
	for number, serverCloses := range map[string]bool{"8085": true, "8086": false} {
		c := client.dialAndSend(t, outboundHTTP, "GET / HTTP/1.1\r\nHost: "+name+number+"\r\n"+upgrade)
		_, _ = c.Read(make([]byte, 4096))
		if serverCloses {
			_, _ = io.WriteString(c, "x")
			_, _ = io.ReadAll(c)
		}
		_ = c.Close()
	}
	_ = client.pingEcho(t, "198.18.0.10:5432").Close()
	client.sendUntilClosed(t, "198.18.0.10:5433", "")
	client.sendUntilClosed(t, "198.18.0.10:5434", "")

	refused := report{Logged: []outcome.Failure{""}}
	m.awaitReports("source", map[string]report{
		"8081": failedOnce(outcome.NoReadyPod), "8082": failedOnce(outcome.PodNotReached), "8083": failedOnce(outcome.PodNotReached),
		"8084": failedOnce(outcome.ProtocolError), "8085": failedOnce(""), "8086": failedOnce(""),
		"5432": failedOnce(""), "5433": failedOnce(outcome.NoReadyPod), "5434": failedOnce(outcome.PodNotReached),
		"": {Calls: 2}, "1": refused, "2": refused,
	})
}
