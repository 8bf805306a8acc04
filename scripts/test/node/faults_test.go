package node

import (
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const resultAborted = "503 injected fault"

// setFault gives the server a fault for web on port 8080.
func (s limitScene) setFault(t *testing.T, l limitedServer, effect string, until time.Time) {
	t.Helper()
	s.AnnotatePod(t, l.Pod, map[string]string{annotation.KeyFault: "8080 from=ns/shop/sa/web " + effect + " until=" + until.Format(time.RFC3339)})
}

// checkAbort checks that a route's retries react to aborts, and that aborts count as failures whatever their status is.
func (s limitScene) checkAbort(t *testing.T) {
	t.Parallel()
	server := s.addLimited(t, "aborting", nil)
	s.ApplyRoute(t, routeOn(server.service, 80), matchPrefix("/retried")+"retry: {codes: [503], attempts: 3, backoff: 1ms}, "+sendTo(80, "aborting"))
	call := httpCall{from: s.web, address: server.service.Address(80)}
	call.open(t).await(t, resultNoRule)
	web := call.with("/retried").open(t)
	s.setFault(t, server, "abort=503 percent=50", time.Now().Add(time.Hour))
	web.awaitLimited(t, resultAborted)
	// One of 16 requests fails, which is 50 of 800. With one retry fewer, it would be 100. A correct result is outside these
	// bounds less than once in a million runs.
	if got := web.count(800); got[resultAborted] < 18 || got[resultAborted] > 88 || got[resultAborted]+got[server.passed] != 800 {
		t.Errorf("got %v, want about 94%% successes", got)
	}
	httpCall{from: s.cli, address: call.address, path: "/retried"}.open(t).want(t, server.passed)

	const name, failure = "portolan_failed_requests_total", `failure="injected fault"`
	s.setFault(t, server, "abort=409", time.Now().Add(time.Hour))
	web.awaitFirst(t, "409 injected fault")
	for _, reporter := range []string{`reporter="source"`, `reporter="destination"`} {
		before := nodetest.SumMetric(t, name, `destination_service="aborting"`, reporter, failure)
		web.count(100)
		nodetest.AwaitMetric(t, int(before)+100, name, `destination_service="aborting"`, reporter, failure)
	}
}

// checkRetriedGRPC checks that a retry rule takes a gRPC call that one pod aborts or limits to the other pod.
func (s limitScene) checkRetriedGRPC(t *testing.T) {
	t.Parallel()
	first, second := s.addLimited(t, "refusing", nil), s.addLimited(t, "spare", nil)
	first.service.SetEndpoints(t, first.Pod, second.Pod)
	s.ApplyRoute(t, routeOn(first.service, 90), "matches: [{headers: [{name: x-retry, value: 'on'}]}], retry: {codes: [429, 500], attempts: 3, backoff: 1ms}, "+sendTo(90, "refusing"),
		sendTo(90, "refusing"))
	call := httpCall{from: s.web, address: first.service.Address(90)}
	plain, retried := call.openGRPC(t), call.with("", "x-retry", "on").openGRPC(t)
	retried.await(t, "refusing:9090", "spare:9090")
	s.AnnotatePod(t, first.Pod, map[string]string{annotation.KeyFault: "9090 from=mesh abort=500 until=" + time.Now().Add(time.Hour).Format(time.RFC3339)})
	plain.await(t, "Internal injected fault", "spare:9090")
	retried.await(t, "spare:9090")
	s.AnnotatePod(t, first.Pod, map[string]string{annotation.KeyFault: "", annotation.KeyRateLimit: "9090=1"})
	plain.awaitLimited(t, "ResourceExhausted rate limited")
	if got := retried.count(40); got["refusing:9090"]+got["spare:9090"] != 40 {
		t.Errorf("got %v, want no refusal", got)
	}
}

// checkEjectingAbort checks that aborts count toward eject-after.
func (s limitScene) checkEjectingAbort(t *testing.T) {
	t.Parallel()
	first, second := s.addLimited(t, "ejected", nil), s.addLimited(t, "remaining", nil)
	first.service.SetEndpoints(t, first.Pod, second.Pod)
	first.service.Annotate(t, map[string]string{annotation.KeyEjectAfter: "5"})
	web := first.openFrom(t, s.web)
	web.await(t, first.passed, second.passed)
	s.setFault(t, first, "abort=503", time.Now().Add(time.Hour))
	wait.Until(t, "only the other pod gets requests", func() bool { return web.count(callsPerPod)[second.passed] == callsPerPod })
	nodetest.AwaitMetric(t, 1, "portolan_ejections_total", `destination_service="ejected"`)
}

// checkDelay checks that a route's timeout reacts to a delay, and that tap names the delay.
func (s limitScene) checkDelay(t *testing.T) {
	t.Parallel()
	server := s.addLimited(t, "delaying", nil)
	s.ApplyRoute(t, routeOn(server.service, 80), matchPrefix("/timed")+"timeouts: {request: 1s}, "+sendTo(80, "delaying"), matchPrefix("/patient")+sendTo(80, "delaying"))
	call := httpCall{from: s.web, address: server.service.Address(80)}
	call.open(t).await(t, resultNoRule)
	s.setFault(t, server, "delay=2s", time.Now().Add(time.Hour))
	call.with("/timed").open(t).awaitFirst(t, resultTimeout)
	tap := startTap(t, s.node, "delaying")
	call.with("/patient").open(t).wantResult(t, server.passed)
	tap.awaitLine(t, `in shop/web -> \S+:8080 \S+ /patient\S* 200 \S+ \(injected delay\)`)
}

// checkWithoutRegistrar checks that Envoy keeps a limit while the registrar is down, and ends a fault on time. The restarted
// registrar does not bring the fault back.
func (s limitScene) checkWithoutRegistrar(t *testing.T) {
	duration := 30 * time.Second
	if testing.Short() {
		duration = 8 * time.Second
	}
	server := s.addLimited(t, "expiring", map[string]string{annotation.KeyRateLimit: "8080 ns/shop/sa/cli=1"})
	web, cli := server.openFrom(t, s.web), server.openFrom(t, s.cli)
	cli.awaitLimited(t, resultLimited)
	until := time.Now().Add(duration).Truncate(time.Second)
	s.setFault(t, server, "abort=503", until)
	web.awaitFirst(t, resultAborted)
	must(t, s.node.Registrar.Kill())
	for isOver := false; !isOver && wait.Sleep(t.Context(), 50*time.Millisecond); {
		isOver = time.Now().After(until)
		if got := web(); isOver && got != server.passed || time.Now().Before(until) && got != resultAborted {
			t.Fatalf("got %q at %s, with a fault until %s", got, time.Now().Format(time.RFC3339Nano), until)
		}
	}
	cli.awaitLimited(t, resultLimited)
	must(t, s.node.StartRegistrar(t.Context()))
	restartEnvoy(t, s.node)
	cli.awaitLimited(t, resultLimited)
	web.want(t, server.passed)
}
