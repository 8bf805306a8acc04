package node

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// addRecorder adds a pod with a recorder, and a Service of the same name that the client can call.
func (s routeScene) addRecorder(t *testing.T, name string) (*recorder, *node.Pod, *controlplane.Service) {
	t.Helper()
	p := s.addNamed(t, shop, servingPod(name))
	r := startRecorder(t, p, 8080)
	service := s.createService(t, shop, name, p)
	s.call(service, 80).open(t).await(t, name+":8080")
	return r, p, service
}

// resultTimeout is the result of a request that exceeds its rule's timeout.
const resultTimeout = "504 route timeout"

// checkTimeouts checks that both timeouts give a 504 after one delivery, and close no WebSocket.
func (s routeScene) checkTimeouts(t *testing.T) {
	t.Parallel()
	app, _, parent := s.addRecorder(t, "sluggish")
	var rules []string
	for _, field := range []string{"request", "backendRequest"} {
		timeout := "timeouts: {" + field + ": 300ms}, "
		rules = append(rules, matchPrefix("/hang/"+field)+timeout+sendTo(80, "sluggish"),
			"matches: [{headers: [{name: host, value: "+strings.ToLower(field)+"}]}], "+timeout+sendTo(80, "v1"))
	}
	s.ApplyRoute(t, routeOn(parent, 80), append(rules, matchPrefix("/warm")+sendTo(80, "sluggish"), sendTo(80, "v1"))...)
	call := s.call(parent, 80)
	call.open(t).await(t, "v1:8080")
	call.with("/warm").open(t).want(t, "sluggish:8080")
	sockets := []*heldStream{s.holdTimedWebSocket(t, call.address, "request"), s.holdTimedWebSocket(t, call.address, "backendrequest")}
	for _, field := range []string{"request", "backendRequest"} {
		// On a slow machine, a request can time out before its delivery.
		var path string
		for attempt := 0; path == "" || len(app.list(path)) == 0 && attempt < 20; attempt++ {
			if attempt > 0 {
				wait.NoteRepeat(t, path+" timed out before its delivery")
			}
			path = fmt.Sprintf("/hang/%s/%d", field, attempt)
			call.with(path).open(t).wantResult(t, resultTimeout)
		}
		app.await(t, path, 1)
	}
	wantAlive(t, sockets...) // they are older than the requests that timed out
}

// holdTimedWebSocket is like holdWebSocket, but repeats a handshake that a slow machine does not complete within the rule's
// timeout.
func (s routeScene) holdTimedWebSocket(t *testing.T, address, host string) (held *heldStream) {
	t.Helper()
	wait.Within(t, readyTimeout, func() string {
		conn := dialFrom(t, s.client, address)
		_, err := io.WriteString(conn, "GET / HTTP/1.1\r\nHost: "+host+"\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
		must(t, err)
		reader := bufio.NewReader(conn)
		response, err := http.ReadResponse(reader, nil) //nolint:bodyclose // the test closes the connection
		must(t, err)
		if response.StatusCode == http.StatusGatewayTimeout {
			wait.NoteRepeat(t, "a WebSocket's handshake timed out")
			return "upgrade: " + response.Status
		}
		if response.StatusCode != http.StatusSwitchingProtocols {
			t.Fatalf("upgrade: %s", response.Status)
		}
		held = holdStream(t, "a WebSocket with the timeout "+host, echoExchange(conn, reader))
		return ""
	})
	return held
}

// checkRetryRule checks that only a rule with retry delivers a request again, with its body and as often as it allows.
func (s routeScene) checkRetryRule(t *testing.T) {
	t.Parallel()
	app, _, parent := s.addRecorder(t, "flaky")
	backend := sendTo(80, "flaky")
	s.ApplyRoute(t, routeOn(parent, 80),
		matchPrefix("/flaky/twice")+"retry: {codes: [503], attempts: 2}, "+backend,
		matchPrefix("/flaky/once")+"retry: {codes: [503], attempts: 1}, "+backend,
		matchPrefix("/flaky/other")+"retry: {codes: [502], attempts: 2}, "+backend,
		matchPrefix("/slow")+"retry: {attempts: 10}, timeouts: {backendRequest: 500ms}, "+backend,
		matchPrefix("/flaky")+backend)
	call := s.call(parent, 80)
	call.open(t).await(t, resultNoRule)
	call.body = strings.Repeat("x", 100<<10)
	for path, deliveries := range map[string]int{"/flaky/twice": 3, "/flaky/once": 2, "/flaky/other": 1, "/flaky/never": 1} {
		want := "503 flaky:8080"
		if deliveries == 3 {
			want = "flaky:8080"
		}
		call.with(path).open(t).wantResult(t, want)
		for _, got := range app.await(t, path, deliveries) {
			if got.bytes != int64(len(call.body)) {
				t.Errorf("%s arrived with %d of %d bytes", path, got.bytes, len(call.body))
			}
		}
	}
	call.with("/slow").open(t).wantResult(t, resultTimeout) // a second delivery would succeed, but the request is a POST
}

// checkStaleBackend checks that a rule without retry still avoids an endpoint that cannot be reached, and delivers each
// request once.
func (s routeScene) checkStaleBackend(t *testing.T) {
	t.Parallel()
	app, good, parent := s.addRecorder(t, "steady")
	stale := s.addVersion(t, "stale")
	s.createService(t, shop, "partly-stale", good, stale)
	// The pod stays an endpoint, but Envoy's connections to it fail.
	blockConnections(t, stale, "tcp dport { 8080, 15009 }", "reject with tcp reset")
	s.ApplyRoute(t, routeOn(parent, 80), matchPrefix("/once")+sendTo(80, "partly-stale"))
	call := s.call(parent, 80)
	call.open(t).await(t, resultNoRule)
	if got := call.with("/once").open(t).count(callsPerPod); got["steady:8080"] != callsPerPod {
		t.Errorf("got %v, want only steady:8080", got)
	}
	app.await(t, "/once", callsPerPod)
}

func mirrorTo(ref string) string {
	return "filters: [{type: RequestMirror, requestMirror: {backendRef: " + ref + "}}], "
}

// awaitCopy repeats a request until the mirror gets a copy.
func awaitCopy(t *testing.T, call httpCall, mirror *recorder) {
	t.Helper()
	send := call.with("/first").open(t)
	wait.Within(t, readyTimeout, func() string {
		if got := send(); len(mirror.list("/first")) == 0 {
			return "the mirror has no copy of a request that got " + got
		}
		return ""
	})
}

// forgedHeaders returns the headers in which a copy carries its cluster and its caller, with another pod's values.
func forgedHeaders(identity string, victim *node.Pod, cluster string) []string {
	return []string{
		"x-portolan-identity", identity, "x-portolan-netns", victim.Netns, "x-portolan-destination", cluster, "x-portolan-protocol", "HTTP/2",
		"x-portolan-forwarded-for", "10.0.0.1", "x-portolan-owner", "other",
	}
}

// checkMirror checks that each copy has its caller's identity, address and Host, whatever headers the caller sends. The
// mirror's access rule therefore refuses the copies of another caller, who does not notice.
func (s routeScene) checkMirror(t *testing.T) {
	t.Parallel()
	mirror, pod, direct := s.addRecorder(t, "shadow")
	parent := s.createParent(t, "mirrored")
	admitted, refused := s.call(parent, 80), s.call(parent, 80)
	admitted.host, refused.from = "mirrored", s.addNamed(t, shop, servingPod("stranger"))
	s.AnnotatePod(t, pod, map[string]string{annotation.KeyAllow: "*=ns/shop/sa/buyer"})
	httpCall{from: refused.from, address: direct.Address(80)}.open(t).await(t, "403 not allowed")
	s.ApplyRoute(t, routeOn(parent, 80), mirrorTo(controlplane.ServiceRef("shadow", 80))+sendTo(80, "v1"))
	awaitCopy(t, admitted, mirror)
	socket := holdWebSocket(t, s.client, admitted.address, admitted.host)
	xfcc := mirror.list("/first")[0].header.Get("X-Forwarded-Client-Cert")
	identity := regexp.MustCompile(`spiffe://[^;,]*` + buyerIdentity).FindString(xfcc)

	const refusals, ofMirror = "portolan_access_refused_total", `destination_service="shadow"`
	earlier, other := int(nodetest.SumMetric(t, refusals, ofMirror)), "service|http|"+parent.Address(80)
	for _, call := range []httpCall{
		refused.with("/refused"), refused.with("/refused", forgedHeaders(identity, s.client, other)...),
		admitted.with("/admitted"), admitted.with("/admitted", forgedHeaders(strings.Replace(identity, "buyer", "stranger", 1), refused.from, other)...),
	} {
		if got := call.open(t).count(callsPerPod); got["v1:8080"] != callsPerPod {
			t.Errorf("%s %v: got %v, want only v1:8080", call.path, call.headers, got)
		}
	}
	for _, got := range mirror.await(t, "/admitted", 2*callsPerPod) {
		wantCopy(t, got, admitted)
		if remote, err := netip.ParseAddrPort(got.remote); err != nil || remote.Addr() != s.client.IP() {
			t.Errorf("a copy came from %s, want %s", got.remote, s.client.IP())
		}
	}
	nodetest.AwaitMetric(t, earlier+2*callsPerPod, refusals, ofMirror)
	mirror.await(t, "/refused", 0)

	admitted.isH2 = true
	admitted = admitted.with("/h2", append(forgedHeaders(identity, refused.from, other), "x-forwarded-for", "192.0.2.1")...)
	admitted.open(t).wantResult(t, "v1:8080")
	wantCopy(t, mirror.await(t, "/h2", 1)[0], admitted)
	wantAlive(t, socket)
}

// wantCopy fails the test unless a copy has the request's Host, protocol, body and x-forwarded-for, the buyer's
// identity, and no header of the mesh.
func wantCopy(t *testing.T, got delivery, original httpCall) {
	t.Helper()
	if got.host != original.host || got.protocol != original.protocol() || got.bytes != int64(len("once")) || !strings.Contains(got.header.Get("X-Forwarded-Client-Cert"), buyerIdentity) {
		t.Errorf("the mirror got %+v, want the caller's Host, protocol, body and identity", got)
	}
	var sent string
	if i := slices.Index(original.headers, "x-forwarded-for"); i >= 0 {
		sent = original.headers[i+1]
	}
	if forwarded := got.header.Get("X-Forwarded-For"); forwarded != sent {
		t.Errorf("the mirror got x-forwarded-for %q, want %q", forwarded, sent)
	}
	for name := range got.header {
		if name := strings.ToLower(name); strings.HasPrefix(name, "x-portolan-") || strings.HasPrefix(name, "x-envoy-") {
			t.Errorf("the mirror got the header %s: %s", name, got.header.Get(name))
		}
	}
}

// checkHangingMirror checks that callers do not wait for a mirror that neither reads nor responds, even with bodies that
// exceed all buffers, and that a mirror without pods fails no request.
func (s routeScene) checkHangingMirror(t *testing.T) {
	t.Parallel()
	mirror, _, service := s.addRecorder(t, "frozen")
	parent := s.createParent(t, "mirrored-frozen")
	// The timeout is below that of a copy, so a request that waited for its copy would fail.
	s.ApplyRoute(t, routeOn(parent, 80), "timeouts: {request: 9s}, "+mirrorTo(controlplane.ServiceRef("frozen", 80))+sendTo(80, "v1"))
	call := s.call(parent, 80).with("/hang")
	awaitCopy(t, call, mirror)
	client := call.openOnce(t)
	for range callsPerPod {
		client.wantResult(t, "v1:8080")
	}
	mirror.await(t, "/hang", callsPerPod)
	for _, call.isH2 = range []bool{false, true} {
		for _, size := range []int{12 << 20, 300 << 10, 200 << 10} {
			call.path, call.body = fmt.Sprint("/hang/", size), strings.Repeat("x", size)
			call.open(t).wantResult(t, "v1:8080")
		}
	}
	mirror.await(t, fmt.Sprint("/hang/", 200<<10), 2)
	// A larger copy is dropped before the mirror can slow it down.
	mirror.await(t, fmt.Sprint("/hang/", 300<<10), 0)
	mirror.await(t, fmt.Sprint("/hang/", 12<<20), 0)

	service.SetEndpoints(t)
	awaitRefused(t, s.client, service.Address(80))
	client.want(t, "v1:8080")
}

// checkGRPCMirror checks that a mirror which accepts only HTTP/2 gets gRPC calls, and that a stream works beside it.
func (s routeScene) checkGRPCMirror(t *testing.T) {
	t.Parallel()
	mirror := s.addVersion(t, "rpc-shadow")
	s.createService(t, shop, "rpc-shadow", mirror)
	parent := s.createParent(t, "mirrored-rpc")
	r := routeOn(parent, 90)
	r.Kind = "GRPCRoute"
	s.ApplyRoute(t, r, mirrorTo(controlplane.ServiceRef("rpc-shadow", 90))+sendTo(90, "v1"))
	calls := s.call(parent, 90).openGRPC(t)
	calls.await(t, "v1:9090")
	stream := holdGRPC(t, s.client, parent.Address(90))
	wait.Within(t, readyTimeout, func() string {
		calls.wantResult(t, "v1:9090")
		if log := mirror.Servers()[0].Log(); !strings.Contains(log, "port=9090 protocol=HTTP/2.0 authority="+parent.Address(90)+" path=/grpc.health.v1.Health/Check") {
			return "the mirror has no copy:\n" + log
		}
		return ""
	})
	wantAlive(t, stream)
}
