package wire_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/admin"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resourcetest"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/wiretest"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

func (m *mesh) setBalancing(key, value string) {
	m.Helper()
	byPort, invalid := annotation.ParseBalancing(map[string]string{key: value})
	if len(invalid) > 0 {
		m.Fatal(invalid)
	}
	m.balancing = byPort.Find(0)
}

// countEjections returns the sum of an outlier statistic, such as "active", of all clusters that eject failing pods.
func (m *mesh) countEjections(statistic string) int64 {
	m.Helper()
	stats := m.envoy.Stats(`^cluster\.ejecting.*\.ejections_` + statistic + "$")
	if len(stats) == 0 {
		m.Fatalf("no cluster has the statistic %s", statistic)
	}
	return sumValues(stats)
}

// newFaultHandler returns an echo server whose other responses the request's headers select.
func newFaultHandler(name string, hanging chan<- struct{}) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		kind, value, _ := strings.Cut(r.Header.Get("X-Fault"), " ")
		switch kind {
		case "status":
			var status int
			_, _ = fmt.Sscan(value, &status)
			w.WriteHeader(status)
		case "trailers-only":
			w.Header().Set("Content-Type", "application/grpc")
			w.Header().Set("Grpc-Status", value)
		case "trailers":
			w.Header().Set("Content-Type", "application/grpc")
			_ = http.NewResponseController(w).Flush()
			w.Header().Set(http.TrailerPrefix+"Grpc-Status", value)
		case "reset":
			panic(http.ErrAbortHandler)
		case "hang":
			hanging <- struct{}{}
			<-r.Context().Done()
		default:
			wiretest.Echo(name).ServeHTTP(w, r)
		}
	})
}

func withFault(fault string) func(*http.Request) {
	if strings.HasPrefix(fault, "trailers") {
		return addHeaders("X-Fault: "+fault, "Content-Type: application/grpc")
	}
	return addHeaders("X-Fault: " + fault)
}

func runConcurrently(n int, f func()) {
	var all sync.WaitGroup
	for range n {
		all.Go(f)
	}
	all.Wait()
}

// These responses count toward an ejection, and no others. A port's only pod is never ejected, so each failure overflows.
func TestWireEjectionStatuses(t *testing.T) {
	t.Parallel()
	m := newKubeMesh(t, false)
	client, server, web := m.addUnnamedPod("client", "client"), m.addUnnamedPod("web-1", "web"), m.clusterIP(1, httpPort)
	server.ServeHTTP(t, ":8080", newFaultHandler("web-1", nil))
	m.setBalancing(annotation.KeyEjectAfter, "1")
	m.setKubePort(web, "web", m.endpointAt(server, 8080))
	counts := map[string]bool{"status 403": false, "status 429": false, "status 500": true, "status 501": false, "status 503": true, "status 599": true}
	for code := range codes.Unauthenticated + 1 {
		counts[fmt.Sprint("trailers ", uint32(code))] = false
		counts[fmt.Sprint("trailers-only ", uint32(code))] = slices.Contains([]codes.Code{
			codes.Unknown, codes.DeadlineExceeded, codes.Unimplemented, codes.Internal, codes.Unavailable, codes.DataLoss,
		}, code)
	}
	c, before := client.Client(t, web.String(), true), int64(0)
	for fault, want := range counts {
		m.sendRequest(c, "web", withFault(fault))
		m.sendRequest(c, "web") // the worker has told the main thread by now
		after := m.countEjections("overflow")
		if got := after > before; got != want {
			t.Errorf("%s: counted is %t, want %t", fault, got, want)
		}
		before = after
	}
}

// One of three pods returns 500, and is ejected after five requests. If the others leave, it gets requests again.
func TestWireEjection(t *testing.T) {
	t.Parallel()
	m := newAccessMesh(t)
	client, web := m.addMember("client", ""), m.clusterIP(1, httpPort)
	var pods []*meshPod
	var kube []resource.KubeEndpoint
	for i := range 3 {
		p := m.addPod(fmt.Sprint("p", i), "payments", "8080")
		p.spec.ServicesName, p.spec.UID = "payments", fmt.Sprint("uid-", i)
		m.attachUnnamedPod(p)
		pods, kube = append(pods, p), append(kube, m.endpointAt(p, 8080))
	}
	pods[0].ServeHTTP(t, ":8080", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusInternalServerError) }))
	pods[1].ServeHTTP(t, ":8080", wiretest.Echo("p1"))
	pods[2].ServeHTTP(t, ":8080", wiretest.Echo("p2"))
	m.setBalancing(annotation.KeyEjectAfter, "5")
	m.setKubePort(web, "payments", kube...)
	m.setService(service{name: "payments", ports: "8080"})
	const hostname = "payments." + domain
	m.setEndpoints(hostname, pods...)
	clients := map[string]*http.Client{hostname: client.newHTTP1Client(t), resource.KubeClusterName(port.ClassHTTP, web): client.Client(t, web.String(), false)}
	for cluster, c := range clients {
		call := func() string { return describeCall(c, hostname) }
		failed := 0
		m.envoy.Eventually("the pod is ejected", func() bool {
			failed += countResults(3, call)["500 "]
			ejected, err := admin.Socket(m.envoy.AdminSocket).ListEjected(t.Context(), cluster)
			return err == nil && slices.Equal(ejected, []netip.Addr{pods[0].Addr})
		})
		// The worker may get the ejection after the next request.
		if got := countResults(100, call); failed < 5 || failed > 6 || got["p1"]+got["p2"] < 99 {
			t.Errorf("%s: %d requests failed before the ejection, and the next got %v", cluster, failed, got)
		}
	}

	m.setKubePort(web, "payments", kube[0])
	m.setEndpoints(hostname, pods[0])
	for cluster, c := range clients {
		call := func() string { return describeCall(c, hostname) }
		m.envoy.Eventually("the last pod gets a request", func() bool { return call() == "500 " })
		checkAlways(t, cluster, "500 ", call)
	}
}

// What fails for one caller of a Service ejects no pod for the node's other callers, even if one failure would be enough.
func TestWireEjectionIgnoresCaller(t *testing.T) {
	t.Parallel()
	m := newKubeMesh(t, false)
	client, other, web := m.addUnnamedPod("client", "client"), m.addUnnamedPod("other", "other"), m.clusterIP(1, httpPort)
	member, outsider, hanging := m.addUnnamedPod("web-1", "web"), m.addPlainPod(), make(chan struct{})
	member.ServeHTTP(t, ":8080", newFaultHandler("member", hanging))
	outsider.ServeHTTP(t, ":8080", newFaultHandler("outsider", hanging))
	m.setBalancing(annotation.KeyEjectAfter, "1")
	m.setKubePort(web, "web", m.endpointAt(member, 8080), m.endpointAt(outsider, 8080))
	const calls = 16
	check := func(what string, call func(*http.Client)) {
		t.Helper()
		c := other.Client(t, web.String(), false)
		runConcurrently(calls, func() { call(c) })
		allowed := client.Client(t, web.String(), false)
		if got := countResults(8, func() string { return describeCall(allowed, "web") }); got["member"] == 0 || got["outsider"] == 0 || m.countEjections("enforced_total") > 0 {
			t.Fatalf("after %s, another caller got %v, and Envoy counts %d ejections", what, got, m.countEjections("enforced_total"))
		}
	}
	send := func(c *http.Client) { _, _ = tryRequest(c, "web") }
	// The policies come first, because they would not apply to pooled connections.
	for _, verdict := range []string{"reject with tcp reset", "drop"} {
		rules := fmt.Sprintf("add table ip block; add chain ip block in { type filter hook input priority 0; }; "+
			"add rule ip block in ip saddr %s meta l4proto tcp %s", other.Addr, verdict)
		if out, err := member.Run(t.Context(), "nft", rules); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		check("a policy's "+verdict, send)
		if out, err := member.Run(t.Context(), "nft", "delete table ip block"); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	if n := sumValues(m.envoy.Stats(`^cluster\.ejecting.*\.upstream_cx_connect_timeout$`)); n == 0 {
		t.Error("no connection timed out")
	}
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		defer cancel()
		for range calls {
			<-hanging
		}
	}()
	cancelable := func(r *http.Request) { *r = *r.WithContext(ctx) }
	check("cancellations", func(c *http.Client) { _, _ = tryRequest(c, "web", withFault("hang"), cancelable) })
	m.xds.Set(resourcetest.BuildAccessFilters(t, member.spec, "*=ns/default/sa/client")...)
	denied := other.Client(t, web.String(), true)
	m.envoy.Eventually("the rule is in force", func() bool { return describeCall(denied, "web") == forbidden })
	check("a rule's 403", send)
	check("a rule's PermissionDenied", func(*http.Client) { _, _ = tryRequest(denied, "web", withFault("trailers 0")) })
	// The rule keeps these requests from the member, whose Envoy would report its application's reset as a 503.
	check("resets", func(c *http.Client) { _, _ = tryRequest(c, "web", withFault("reset")) })
}

// A caller that a mesh hostname's pod refuses ejects it for nobody, unlike without the annotation.
func TestWireEjectionIgnoresConnections(t *testing.T) {
	t.Parallel()
	m := newMesh(t)
	c, pod := m.addPod("client", "client", "").newHTTP1Client(t), m.addPod("p0", "payments", "8080")
	pod.ServeHTTP(t, ":8080", wiretest.Echo("p0"))
	m.setBalancing(annotation.KeyEjectAfter, "1")
	m.setService(service{name: "payments", ports: "8080"})
	const hostname = "payments." + domain
	m.setEndpoints(hostname, pod, &meshPod{Pod: m.lab.AddPod()})
	checkAlways(t, "next to a pod that refuses", "p0", func() string { return describeCall(c, hostname) })
	m.envoy.Eventually("Envoy has seen a series of failures", func() bool {
		return m.countEjections("detected_consecutive_local_origin_failure") > 0
	})
	if n := m.countEjections("enforced_total"); n > 0 {
		t.Errorf("%d pods were ejected", n)
	}
}

// A caller's wrong HTTP version does not count if the application's response shows it. The other cases are documented limits.
func TestWireEjectionCallerMistakes(t *testing.T) {
	t.Parallel()
	m := newKubeMesh(t, false)
	client, server := m.addUnnamedPod("client", "client"), m.addUnnamedPod("web-1", "web")
	const grpcOnly, http1Only, silent, http2Only = 1, 2, 3, 4
	waiting := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, s grpc.ServerStream) error {
		<-s.Context().Done()
		return s.Context().Err()
	}))
	l := server.Listen(t, ":8081")
	go func() { _ = waiting.Serve(l) }()
	t.Cleanup(waiting.Stop)
	// Real servers also close the connection, which Envoy could notice first.
	const emptySettings = "\x00\x00\x00\x04\x00\x00\x00\x00\x00"
	for address, reply := range map[string]string{":8082": "HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n", ":8084": emptySettings} {
		server.ServeTCP(t, address, func(c *net.TCPConn) {
			_, _ = c.Read(make([]byte, 4096))
			_, _ = io.WriteString(c, reply)
			_, _ = io.Copy(io.Discard, c)
		})
	}
	server.ServeTCP(t, ":8083", func(c *net.TCPConn) { _, _ = c.Read(make([]byte, 4096)) })
	m.setBalancing(annotation.KeyEjectAfter, "1")
	for _, app := range []byte{grpcOnly, http1Only, silent, http2Only} {
		m.setKubePort(m.clusterIP(app, httpPort), "web", m.endpointAt(server, 8080+uint16(app)))
	}
	post := func(r *http.Request) {
		r.Method, r.URL.Path, r.Body, r.ContentLength = http.MethodPost, "/a.B/C", io.NopCloser(strings.NewReader("\x00\x00\x00\x00\x00")), 5
	}
	const asGRPC = "Content-Type: application/grpc"
	for _, tt := range []struct {
		name        string
		app         byte
		h2c, counts bool
		headers     []string
	}{
		{"HTTP/1.1 to h2c", http2Only, false, false, nil},
		{"h2c to HTTP/1.1", http1Only, true, false, nil},
		{"closed without a response", silent, false, true, nil},
		{"gRPC to HTTP/1.1", http1Only, true, true, []string{asGRPC}},
		{"short deadline", grpcOnly, true, true, []string{asGRPC, "Grpc-Timeout: 1m"}},
		{"upgrade with a body", http1Only, false, false, []string{"Connection: Upgrade", "Upgrade: tcp"}},
		{"gRPC upgrade with a body", http1Only, false, false, []string{asGRPC, "Connection: Upgrade", "Upgrade: tcp"}},
	} {
		c := client.Client(t, m.clusterIP(tt.app, httpPort).String(), tt.h2c)
		before := sumValues(m.envoy.Stats(`^cluster\.ejecting.*\.ejections_overflow$`))
		got := m.sendRequest(c, "web", post, addHeaders(tt.headers...))
		if tt.counts {
			m.envoy.Eventually(tt.name+" counts", func() bool { return m.countEjections("overflow") > before })
		}
		if !tt.counts && m.countEjections("overflow") > before {
			t.Errorf("%s: counted the response %d %v", tt.name, got.status, got.header)
		}
	}
}

// Without eject-after, a series of timeouts ejects a healthy pod of a mesh hostname. No other request fails, even if the
// remaining pod then terminates.
func TestWireEjectedPodIsLastResort(t *testing.T) {
	t.Parallel()
	m := routedMesh{mesh: newMesh(t)}
	m.client = m.addPod("client", "client", "").newHTTP1Client(t)
	slow, leaving := m.addPod("slow", "v1", "8080"), m.addPod("leaving", "v1", "8080")
	slow.ServeHTTP(t, ":8080", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/hurried" {
			<-r.Context().Done()
			return
		}
		wiretest.Echo("slow").ServeHTTP(w, r)
	}))
	leaving.ServeHTTP(t, ":8080", wiretest.Echo("leaving"))
	m.setBackend(slow, leaving)
	m.setRules(8080, model.HTTPRoute, "{matches: [{path: {value: /hurried}}], timeouts: {request: 500ms}, "+toV1+"}, {"+toV1+"}")
	call := func() string { return describeCall(m.client, routedName) }
	m.envoy.Eventually("only the other pod gets requests", func() bool {
		runConcurrently(20, func() { _, _ = tryRequest(m.client, routedName, withTarget("/hurried")) })
		got := countResults(20, call)
		if got["slow"]+got["leaving"] != 20 {
			t.Fatalf("next to the timeouts, other requests got %v", got)
		}
		return got["slow"] == 0
	})

	m.setEndpoints("v1", slow)
	var got string
	m.envoy.Eventually("the terminating pod gets no requests", func() bool { got = call(); return got != "leaving" })
	if got != "slow" {
		t.Errorf("got %q, want a response of the ejected pod", got)
	}
}

// setBackend publishes the pods as the backend v1, with the mesh's balancing settings.
func (m routedMesh) setBackend(pods ...*meshPod) {
	m.Helper()
	key := model.ServiceKey{Namespace: "default", Name: "v1"}
	c, err := resource.Cluster(resource.ServiceCluster{
		Name: "v1", SNI: key.ServerName(port.Port{Number: 8080, Protocol: port.HTTP}), Protocol: port.HTTP, Identities: []string{pods[0].spec.Identity.SPIFFE()},
		TrustDomain: trustDomain, Service: key, Port: 8080, Backend: true, Balancing: m.balancing,
	})
	if err != nil {
		m.Fatal(err)
	}
	m.xds.SetOnDemand(c)
	m.setEndpoints("v1", pods...)
}

// Requests that exceed a route's timeout together eject no pod of a backend.
func TestWireEjectionIgnoresTimeouts(t *testing.T) {
	t.Parallel()
	const calls = 20
	m := routedMesh{mesh: newMesh(t)}
	m.client = m.addPod("client", "client", "").newHTTP1Client(t)
	pods := []*meshPod{m.addPod("p0", "v1", "8080"), m.addPod("p1", "v1", "8080")}
	for _, p := range pods {
		p.ServeHTTP(t, ":8080", newFaultHandler(p.spec.ID, make(chan struct{}, calls)))
	}
	m.setBalancing(annotation.KeyEjectAfter, "1")
	m.setBackend(pods...)
	m.setRules(8080, model.HTTPRoute, "{matches: [{path: {value: /hurried}}], timeouts: {request: 500ms}, "+toV1+"}, {"+toV1+"}")
	m.sendRequest(m.client, routedName)
	runConcurrently(calls, func() {
		if got, err := tryRequest(m.client, routedName, withFault("hang"), withTarget("/hurried")); got.status != http.StatusGatewayTimeout {
			t.Errorf("got %d (%v), want a timeout", got.status, err)
		}
	})
	m.sendRequest(m.client, routedName)
	if n := m.countEjections("enforced_total"); n > 0 {
		t.Errorf("%d pods were ejected", n)
	}
}

// Least request avoids a pod with open requests. A pod that refuses connections has none, and still fails no request.
func TestWireLeastRequest(t *testing.T) {
	t.Parallel()
	m := newKubeMesh(t, false)
	client, web := m.addUnnamedPod("client", "client"), m.clusterIP(1, httpPort)
	busy, idle, gone := m.addUnnamedPod("web-1", "web"), m.addUnnamedPod("web-2", "web"), m.addPlainPod()
	busy.ServeHTTP(t, ":8080", newTickHandler("busy"))
	idle.ServeHTTP(t, ":8080", newTickHandler("idle"))
	m.setBalancing(annotation.KeyLoadBalancing, "least-request")
	m.setKubePort(web, "web", m.endpointAt(busy, 8080), resource.KubeEndpoint{Target: m.portOf(gone, 8080)})
	c := client.Client(t, web.String(), true)
	stream := m.openTick(c, "web")
	call := func() string { return describeCall(c, "web") }
	checkAlways(t, "next to a pod that is gone", "busy", call)

	m.setKubePort(web, "web", m.endpointAt(busy, 8080), m.endpointAt(idle, 8080))
	m.envoy.Eventually("the idle pod gets a request", func() bool { return call() == "idle" })
	if got := countResults(100, call); got["idle"] < 80 || got["idle"]+got["busy"] != 100 { // 97 on average
		t.Errorf("got %v, want nearly all from the idle pod", got)
	}
	if err := stream.end(); err != nil {
		t.Error(err)
	}
}

// A raw TCP connection reaches a pod at the beginning of its slow start, although two old pods are gone and still listed.
func TestWireSlowStartNextToGonePod(t *testing.T) {
	t.Parallel()
	m := newKubeMesh(t, false)
	client, fresh, db := m.addUnnamedPod("client", "client"), m.addUnnamedPod("db-2", "db"), m.clusterIP(1, 5432)
	fresh.serveGreeting(t, ":5432", "db")
	gone := func() resource.KubeEndpoint {
		return resource.KubeEndpoint{Target: m.portOf(m.addPlainPod(), 5432), Weight: model.SlowStartSteps}
	}
	m.setKubePort(db, "db", m.endpointAt(fresh, 5432), gone(), gone())
	checkAlways(t, "next to pods that are gone", m.greetingFor(client, "db"), func() string { return m.readGreeting(client, db.String()) })
}

// The retries to a backend with least request find a busy pod in its slow start, although an old pod is gone and still listed.
func TestWireSlowStartOfBusyBackend(t *testing.T) {
	t.Parallel()
	m := routedMesh{mesh: newMesh(t)}
	m.client = m.addPod("client", "client", "").newHTTP1Client(t)
	fresh := m.addPod("p0", "v1", "8080")
	fresh.ServeHTTP(t, ":8080", newTickHandler("fresh"))
	m.setBalancing(annotation.KeyLoadBalancing, "least-request")
	m.setBackend(fresh)
	m.setRules(8080, model.HTTPRoute, "{"+toV1+"}")
	for range 20 {
		stream := m.openTick(m.client, routedName)
		defer func() { _ = stream.end() }()
	}
	gone := resource.Endpoint{Addr: netip.AddrPortFrom(m.lab.AddPod().Addr, resource.InboundPort), Weight: model.SlowStartSteps}
	m.xds.Set(resource.Endpoints(resource.LoadAssignment{Name: "v1", Endpoints: []resource.Endpoint{fresh.asEndpoint(), gone}}))
	m.envoy.Eventually("the old pod has been tried", func() bool {
		checkAlways(t, "next to a pod that is gone", "fresh", func() string { return describeCall(m.client, routedName) })
		return m.envoy.Stat("cluster.v1.upstream_cx_connect_fail") > 0
	})
}
