package wire_test

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

const (
	limited   = "429 " + outcome.ReasonRateLimited
	batchPath = "ns/default/sa/batch"
	// farFuture ends a fault after every test.
	farFuture = " until=2199-01-01T00:00:00Z"
)

// setLimits replaces the server's rate limits and faults, and removes its access rule. An empty value removes the key.
func (m accessMesh) setLimits(limits, faults string) {
	m.Helper()
	var errs [2]annotation.Errors
	m.server.spec.Limits, m.server.spec.Faults = nil, nil
	if limits != "" {
		m.server.spec.Limits, errs[0] = annotation.ResolveRateLimits(annotation.AccessSource{Pod: map[string]string{annotation.KeyRateLimit: limits}}, nil)
	}
	if faults != "" {
		m.server.spec.Faults, errs[1] = annotation.ParseFaults(map[string]string{annotation.KeyFault: faults}, nil)
	}
	if len(errs[0])+len(errs[1]) > 0 {
		m.Fatal(errs)
	}
	m.setRule()
}

// listHTTPWays returns the ways that lead to an HTTP chain for the port, one for each chain and version of HTTP.
func (m accessMesh) listHTTPWays(id string, number uint16) (ways []way) {
	for _, w := range m.listPathWays(id) {
		if w.port == number && w.denied == forbidden {
			ways = append(ways, w)
		}
	}
	return ways
}

// newCaller returns a client that calls port 8080 as a caller of a Service does.
func (m accessMesh) newCaller(path string) *http.Client {
	return m.newTLSClient(ownID(path), m.portOf(m.server, 15009), "8080.http."+m.server.spec.UID, false)
}

// sendUntilLimited returns the number of requests that pass before the first 429, and that response.
func (m accessMesh) sendUntilLimited(c *http.Client) (passed int, refusal result) {
	m.Helper()
	for ; passed < 10_000; passed++ {
		switch refusal = m.sendRequest(c, guardedName); refusal.status {
		case http.StatusTooManyRequests:
			return passed, refusal
		case http.StatusOK:
		default:
			m.Fatalf("got status %d", refusal.status)
		}
	}
	m.Fatal("no request was limited")
	return passed, refusal
}

// sumLimited returns how many of a caller's requests Envoy counted as refused, and as over the dry run.
func (m accessMesh) sumLimited(caller string) (refused, overDryRun int64) {
	for name, n := range m.envoy.Stats(`^portolan\.` + stats.LimitedRequests) {
		isRefused, isOver := strings.HasSuffix(name, ".dry_run.false"), strings.HasSuffix(name, ".dry_run.true")
		if isRefused && strings.Contains(name, caller) {
			refused += n
		}
		if isOver && strings.Contains(name, caller) {
			overDryRun += n
		}
	}
	return refused, overDryRun
}

// A limit and a fault apply in every HTTP chain that leads to their port, for this mesh and for a peer, and to no other port.
func TestWireLimitsApplyOnEveryWay(t *testing.T) {
	t.Parallel()
	m := newPathMesh(t)
	m.serveEchoes(8080, 9090)
	ways := append(m.listHTTPWays(ownID(cliPath), 8080), m.listHTTPWays(peerID(cliPath), 8080)...)
	others := append(m.listHTTPWays(ownID(cliPath), 9090), m.listHTTPWays(peerID(cliPath), 9090)...)
	checkOtherPort := func() {
		for _, w := range others {
			checkAlways(t, w.name, "9090", func() string { return describeCall(w.client, guardedName+":9090") })
		}
	}
	for _, limits := range []string{"8080=1", "8080 each=1", "8080 " + cliPath + "=1; 8080 " + ownID(cliPath) + "=1; 8080 " + peerID(cliPath) + "=1"} {
		m.setLimits(limits, "")
		for _, w := range ways {
			_, got := m.sendUntilLimited(w.client)
			if got.header.Get(resource.ReasonHeader) != outcome.ReasonRateLimited || got.header.Get("Retry-After") != "1" || !strings.Contains(got.body, "rate limit") {
				t.Errorf("%s, %s: got %v %q", limits, w.name, got.header, got.body)
			}
			for name := range got.header {
				if strings.HasPrefix(name, "X-Envoy") {
					t.Errorf("%s: the response has the header %s", w.name, name)
				}
			}
		}
	}
	checkOtherPort()
	m.envoy.Eventually("the server counts the peer's refusals", func() bool {
		refused, _ := m.sumLimited(peerID(cliPath)[len("spiffe://"):])
		return refused > 0
	})
	// The mesh has its own reasons for some of these statuses.
	for _, status := range []int{400, 403, 429, 503} {
		m.setLimits("", fmt.Sprint("8080 from=mesh abort=", status, farFuture))
		before := m.requests.Load()
		for _, w := range ways {
			if got, want := describeCall(w.client, guardedName), fmt.Sprint(status, " ", outcome.ReasonInjectedFault); got != want {
				t.Errorf("%s: got %s, want %s", w.name, got, want)
			}
		}
		if m.requests.Load() != before {
			t.Error("an aborted request reached the application")
		}
	}
	checkOtherPort()
	m.setLimits("", "")
	for _, w := range ways {
		checkAlways(t, w.name, "8080", func() string { return describeCall(w.client, guardedName) })
	}
}

// A caller's own entry replaces each, and the requests that it refuses take nothing from the total. Buckets refill meanwhile,
// so the upper bounds allow for the time that has passed.
func TestWireLimitsPerCaller(t *testing.T) {
	t.Parallel()
	m := newPathMesh(t)
	m.serveEchoes(8080)
	cli, batch := m.newCaller(cliPath), m.newCaller(batchPath)
	m.setLimits("8080=40; 8080 each=2; 8080 "+batchPath+"=20", "")
	start := time.Now()
	checkPassed := func(c *http.Client, rate int) {
		t.Helper()
		if passed, _ := m.sendUntilLimited(c); passed < rate || float64(passed) > float64(rate)*(1+time.Since(start).Seconds()) {
			t.Errorf("%d requests passed with a limit of %d", passed, rate)
		}
	}
	checkPassed(cli, 2)
	for range 50 {
		m.sendRequest(cli, guardedName)
	}
	checkPassed(batch, 20)
	// Envoy's default would keep the buckets of only 20 callers, and give each displaced caller a full bucket.
	m.setLimits("8080 each=1", "")
	callers := make([]*http.Client, 30)
	for i := range callers {
		callers[i] = m.newCaller(fmt.Sprint("ns/default/sa/c", i))
	}
	m.envoy.Eventually("one of 30 callers that take turns is limited", func() bool {
		isLimited := false
		for _, c := range callers {
			isLimited = describeCall(c, guardedName) == limited || isLimited
		}
		return isLimited
	})
}

// A dry run changes no request. Envoy counts its excess for each caller, also among the requests that a limit refuses. A caller
// cannot add to that count with the dry run's header.
func TestWireLimitDryRun(t *testing.T) {
	t.Parallel()
	m := newPathMesh(t)
	m.serveEchoes(8080)
	cli, batch := m.newCaller(cliPath), m.newCaller(batchPath)
	plain := m.sendRequest(cli, guardedName)
	m.setLimits("8080 each=1 dry-run; 8080 "+batchPath+"=1000 dry-run", "")
	m.sendRequest(batch, guardedName, func(r *http.Request) { r.Header.Set("x-portolan-over-dry-run", "true") })
	m.envoy.Eventually("the excess is counted", func() bool {
		if got := m.sendRequest(cli, guardedName); got.status != http.StatusOK || fmt.Sprint(got.seen.Header) != fmt.Sprint(plain.seen.Header) || len(got.header) != len(plain.header) {
			t.Fatalf("got %d %v, and the application saw %v", got.status, got.header, got.seen.Header)
		}
		_, over := m.sumLimited(cliPath)
		return over > 0
	})
	if refused, _ := m.sumLimited(cliPath); refused > 0 {
		t.Errorf("%d requests count as refused", refused)
	}
	m.setLimits("8080 each=1; 8080 each=1000 dry-run", "")
	m.sendUntilLimited(batch)
	m.envoy.Eventually("the refusal is counted", func() bool {
		refused, _ := m.sumLimited(batchPath)
		return refused == 1
	})
	if _, over := m.sumLimited(batchPath); over > 0 {
		t.Errorf("%d requests count as over a dry run that admits them", over)
	}
}

// A request for another service gets 421 whatever the limits and faults are, so that its caller tries another pod.
func TestWireLimitsSkipMisdirectedRequests(t *testing.T) {
	t.Parallel()
	m := newPathMesh(t)
	m.setLimits("8080=1", "8080 from=mesh abort=503"+farFuture)
	c := m.newTLSClient(ownID(cliPath), m.portOf(m.server, resource.InboundPort), "8080", false)
	checkAlways(t, "a request for another service", "421 "+outcome.ReasonOtherPort, func() string { return describeCall(c, "other.default."+domain) })
}

// A fault applies only to its callers and until its end. The requests that it delays are the ones that it aborts.
func TestWireFaultSelectsRequests(t *testing.T) {
	t.Parallel()
	m := newPathMesh(t)
	m.serveEchoes(8080)
	const aborted = "503 " + outcome.ReasonInjectedFault
	cli, longer, elsewhere := m.newCaller(cliPath), m.newCaller(cliPath+"2"), m.newCaller("ns/ops2/sa/cli")
	for fault, want := range map[string][3]string{
		"from=" + cliPath + farFuture:          {aborted, "8080", "8080"},
		"from=ns/ops/sa/*" + farFuture:         {aborted, aborted, "8080"},
		"from=" + peerID(cliPath) + farFuture:  {"8080", "8080", "8080"},
		"from=mesh until=2020-01-01T00:00:00Z": {"8080", "8080", "8080"},
	} {
		m.setLimits("", "8080 abort=503 "+fault)
		if got := [3]string{describeCall(cli, guardedName), describeCall(longer, guardedName), describeCall(elsewhere, guardedName)}; got != want {
			t.Errorf("%s: got %q, want %q", fault, got, want)
		}
	}
	count := func(name string) int64 { return m.envoy.Stat("http.in_http.fault." + name) }
	before := count("aborts_injected")
	m.setLimits("", "8080 from=mesh delay=1ms abort=503 percent=50"+farFuture)
	got := countResults(200, func() string { return describeCall(cli, guardedName) })
	// The chance that either count is below 50 is less than one in 10^12.
	if got[aborted] < 50 || got["8080"] < 50 || count("delays_injected") != int64(got[aborted]) || count("aborts_injected")-before != int64(got[aborted]) {
		t.Errorf("got %v, and Envoy counted %v", got, m.envoy.Stats("fault"))
	}
}

// The server counts a request that its caller gives up during a delay. A delayed request to a closed port counts only as
// refused, as it does without the delay.
func TestWireDelayedRequestsCountOnce(t *testing.T) {
	t.Parallel()
	m := newPathMesh(t)
	sum := func(name string) (total int64) {
		for _, n := range m.envoy.Stats(`^portolan\.` + name + `\.`) {
			total += n
		}
		return total
	}
	m.setLimits("", "8080 from=mesh delay=5m"+farFuture)
	for i, h2 := range []bool{false, true} {
		c := m.newTLSClient(ownID(cliPath), m.portOf(m.server, 15009), "8080.http."+m.server.spec.UID, h2)
		ctx, cancel := context.WithCancel(t.Context())
		cancelable := func(r *http.Request) { *r = *r.WithContext(ctx) }
		go func() { _, _ = tryRequest(c, guardedName, cancelable) }()
		m.envoy.Eventually("the request is delayed", func() bool { return m.envoy.Stat("http.in_http.fault.active_faults") == 1 })
		cancel()
		m.envoy.Eventually("the request is counted", func() bool { return sum("requests") == int64(i+1) })
		m.envoy.Eventually("the delay has ended", func() bool { return m.envoy.Stat("http.in_http.fault.active_faults") == 0 })
	}
	m.setLimits("", "8080 from=mesh delay=1ms"+farFuture)
	m.sendRequest(m.newCaller(cliPath), guardedName)
	m.envoy.Eventually("the refusal is counted", func() bool { return sum("refused_requests") == 1 })
	if got := sum("requests"); got != 2 {
		t.Errorf("%d requests are counted, want only the 2 that were given up", got)
	}
}

// A gRPC call gets the status that a retry rule for the fault's HTTP status matches. Other content types get that HTTP status.
func TestWireFaultStatusOfGRPC(t *testing.T) {
	t.Parallel()
	m := newPathMesh(t)
	c := m.newCaller(cliPath)
	for status, want := range map[int]codes.Code{429: codes.ResourceExhausted, 500: codes.Internal, 503: codes.Unavailable, 504: codes.DeadlineExceeded, 403: codes.PermissionDenied} {
		m.setLimits("", fmt.Sprint("8080 from=mesh abort=", status, farFuture))
		for contentType, want := range map[string]string{
			"application/grpc": fmt.Sprintf("200 %d", want), "application/grpc+proto": fmt.Sprintf("200 %d", want), "application/grpc-web": fmt.Sprint(status, " "),
		} {
			got := m.sendRequest(c, guardedName, func(r *http.Request) { r.Header.Set("Content-Type", contentType) })
			if fmt.Sprint(got.status, " ", got.header.Get("Grpc-Status")) != want || got.header.Get(resource.ReasonHeader) != outcome.ReasonInjectedFault {
				t.Errorf("abort=%d, %s: got %d %v, want %s", status, contentType, got.status, got.header, want)
			}
		}
	}
}

// A fault's percentage also applies to gRPC calls, which have their own filter.
func TestWireFaultPercentOfGRPC(t *testing.T) {
	t.Parallel()
	m := newPathMesh(t)
	m.serveEchoes(8080)
	c := m.newCaller(cliPath)
	m.setLimits("", "8080 from=mesh abort=503 percent=50"+farFuture)
	got := countResults(200, func() string {
		r := m.sendRequest(c, guardedName, func(r *http.Request) { r.Header.Set("Content-Type", "application/grpc") })
		return fmt.Sprint(r.status, " ", r.header.Get("Grpc-Status"))
	})
	// The chance that either count is below 50 is less than one in 10^12.
	if aborted := fmt.Sprintf("200 %d", codes.Unavailable); got[aborted] < 50 || got["200 "] < 50 {
		t.Errorf("got %v, want about half of the calls aborted", got)
	}
}

// The rate limit comes before the fault, so it also bounds the requests that a fault aborts or delays.
func TestWireLimitPrecedesFault(t *testing.T) {
	t.Parallel()
	m := newPathMesh(t)
	c := m.newCaller(cliPath)
	m.setLimits("8080=1", "8080 from=mesh delay=1ms abort=503"+farFuture)
	var aborted int64
	m.envoy.Eventually("a request is limited", func() bool {
		got := describeCall(c, guardedName)
		if got == "503 "+outcome.ReasonInjectedFault {
			aborted++
		}
		return got == limited
	})
	if delayed := m.envoy.Stat("http.in_http.fault.delays_injected"); aborted == 0 || delayed != aborted {
		t.Errorf("%d requests were aborted and %d delayed, want the fault for exactly those within the limit", aborted, delayed)
	}
}

// A rate limit for one caller and a fault for another apply together on one port, and neither affects the other caller.
func TestWireLimitBesideFault(t *testing.T) {
	t.Parallel()
	m := newPathMesh(t)
	m.setLimits("8080 "+batchPath+"=1", "8080 from="+cliPath+" abort=503"+farFuture)
	batch, cli := m.newCaller(batchPath), m.newCaller(cliPath)
	const aborted = "503 " + outcome.ReasonInjectedFault
	m.envoy.Eventually("a request is limited", func() bool {
		got := describeCall(batch, guardedName)
		if got == aborted {
			t.Error("the fault aborted a request of the limited caller")
		}
		return got == limited
	})
	for range 5 {
		if got := describeCall(cli, guardedName); got != aborted {
			t.Errorf("the caller with the fault got %q, want %q", got, aborted)
		}
	}
}

// Envoy's heap grows by at most the estimate, even when every entry for each caller tracks as many callers as it can.
func TestWireLimitMemory(t *testing.T) {
	t.Parallel()
	m := newPathMesh(t)
	m.serveEchoes(8080)
	for _, c := range []struct{ name, limits, faults string }{
		{"totals", formatEntries("8080=5", "%d=5", 63), ""},
		{"dry runs", formatEntries("8080=5", "%d=5 dry-run", 63), ""},
		{"callers", formatEntries("8080=5", "8080 ns/n%d/sa/"+strings.Repeat("a", 200)+"=5", 63), ""},
		{"faults", "", formatEntries("8080 from=mesh abort=503"+farFuture, "%d from="+cliPath+" delay=1s abort=503"+farFuture, 63)},
	} {
		m.setLimits("", "")
		before := m.readHeap()
		m.setLimits(c.limits, c.faults)
		estimate := resource.EstimateLimitMemory(m.server.spec, resource.OwnMesh) + resource.EstimateLimitMemory(m.server.spec, resource.Peers)
		got := m.readHeap() - before
		t.Logf("%s: %d KiB, estimated %d KiB", c.name, got>>10, estimate>>10)
		if got > estimate || estimate > 5*got {
			t.Errorf("%s: the estimate must be between 1 and 5 times the heap", c.name)
		}
	}
	const n = 600
	m.setLimits("8080 each=1000", "")
	for i := range n {
		c := m.newCaller(fmt.Sprintf("ns/%s/sa/%s%d", strings.Repeat("n", 30), strings.Repeat("a", 30), i))
		m.sendRequest(c, guardedName)
		c.CloseIdleConnections()
	}
	m.envoy.Eventually("the connections are closed", func() bool { return m.envoy.Stat("http.in_http.downstream_cx_active") == 0 })
	// Removing the entry frees the buckets, but not the callers' statistics.
	m.setRule() // Envoy frees a connection a moment after it has left the gauge
	with := m.readHeap()
	m.setLimits("8080=1000", "")
	perCaller := (with - m.readHeap()) / n
	if t.Logf("%d bytes for each caller", perCaller); perCaller > resource.HeapPerLimitedCaller {
		t.Errorf("a caller's bucket needs %d bytes, but the estimate is %d", perCaller, resource.HeapPerLimitedCaller)
	}
}
