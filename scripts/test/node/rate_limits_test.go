package node

import (
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const resultLimited = "429 rate limited"

// limitScene is a node with four callers in shop. Each has the ServiceAccount of its name.
type limitScene struct {
	*cluster

	web, cli, batch, cron *node.Pod
}

// limitedServer is a pod that serves HTTP on ports 8080 and 9090, behind a Service of its name.
type limitedServer struct {
	*node.Pod

	service *controlplane.Service
	// passed is the result of a request that reaches port 8080.
	passed string
}

// Rate limits and faults apply to a running application. The subtests share a cluster, and each has its own server.
func TestLimitsAndFaults(t *testing.T) {
	c := startControlPlane(t)
	c.Server.InstallGatewayAPI(t)
	c.CreateNamespace(t, shop, annotation.KeyServices)
	c.startNode(t)
	addCaller := func(name string) *node.Pod { return c.addNamed(t, shop, servingPod(name)) }
	s := limitScene{cluster: c, web: addCaller("web"), cli: addCaller("cli"), batch: addCaller("batch"), cron: addCaller("cron")}
	t.Run("cases", func(t *testing.T) { // returns when all of its parallel subtests have finished
		t.Run("each caller", s.checkEachCaller)
		t.Run("total and own entry", s.checkTotal)
		t.Run("pod IP", s.checkPodIP)
		t.Run("gRPC", s.checkLimitedGRPC)
		t.Run("dry run", s.checkLimitDryRun)
		t.Run("denied caller", s.checkDeniedCaller)
		t.Run("WebSocket", s.checkLimitedWebSocket)
		t.Run("invalid entry", s.checkInvalidLimit)
		t.Run("Service's port", s.checkServicePortLimit)
		t.Run("TLS port", s.checkTLSPortLimit)
		t.Run("watched limit", s.checkWatchedLimit)
		t.Run("watched fault", s.checkWatchedFault)
		t.Run("abort with retries", s.checkAbort)
		t.Run("abort with ejection", s.checkEjectingAbort)
		t.Run("gRPC with retries", s.checkRetriedGRPC)
		t.Run("delay with timeout", s.checkDelay)
		t.Run("explained limit", s.checkExplainedLimit)
		t.Run("explained fault", s.checkExplainedFault)
		t.Run("explained retries", s.checkExplainedRetries)
	})
	wantNothingRejected(t, c.node)
	t.Run("explained remote limit", s.checkRemoteLimit)
	t.Run("invalid edit", s.checkInvalidLimitEdit)
	t.Run("without registrar", s.checkWithoutRegistrar)
}

func (s limitScene) addLimited(t *testing.T, name string, annotations map[string]string) limitedServer {
	t.Helper()
	spec := servingPod(name, "http:8080", "h2:9090")
	spec.Annotations = annotations
	p := s.addNamed(t, shop, spec)
	nodetest.AwaitCaptured(t, s.web, p)
	service := s.CreateService(t, shop, name, corev1.ServiceSpec{Ports: routedPorts()[:2]})
	service.SetEndpoints(t, p)
	server := limitedServer{Pod: p, service: service, passed: name + ":8080"}
	server.openFrom(t, s.web).awaitFirst(t, server.passed)
	return server
}

func (l limitedServer) openFrom(t *testing.T, from *node.Pod) sender {
	t.Helper()
	return httpCall{from: from, address: l.service.Address(80)}.open(t)
}

// setLimit sets the namespace's key for the server. An empty value removes it.
func (s limitScene) setLimit(t *testing.T, l limitedServer, value string) {
	t.Helper()
	s.AnnotateNamespace(t, shop, map[string]string{annotation.KeyRateLimitPrefix + l.Spec.Name: value})
}

// awaitLimited sends requests without a pause until one has this result. wait.Within would pause for longer than a bucket
// needs to get a token.
func (s sender) awaitLimited(t *testing.T, result string) {
	t.Helper()
	wait.Within(t, readyTimeout, func() string {
		if got := s.count(50); got[result] == 0 {
			return fmt.Sprintf("got %v, want %q", got, result)
		}
		return ""
	})
}

// wantRate checks a limit from both sides without depending on the machine's speed. After a second without requests, the
// callers get a burst of rate requests. When each then sends up to 100 requests per second, the requests of the further seconds
// take at least that long to pass.
func (l limitedServer) wantRate(t *testing.T, rate, seconds int, callers ...sender) {
	t.Helper()
	wait.Sleep(t.Context(), time.Second)
	start := time.Now()
	for i := range rate {
		if got := callers[i%len(callers)](); got != l.passed {
			t.Fatalf("request %d of a burst of %d got %q", i+1, rate, got)
		}
	}
	var passed atomic.Int64
	var sending sync.WaitGroup
	for _, send := range callers {
		sending.Go(func() {
			for passed.Load() < int64(rate*seconds) && wait.Sleep(t.Context(), 10*time.Millisecond) {
				if got := send(); got == l.passed {
					passed.Add(1)
				} else if got != resultLimited || time.Since(start) > readyTimeout {
					t.Errorf("got %q after %d requests had passed", got, passed.Load())
					return
				}
			}
		})
	}
	sending.Wait()
	if allowed := float64(rate) * time.Since(start).Seconds(); float64(passed.Load()) > allowed {
		t.Errorf("%d requests passed after the burst, but the limit of %d allows %.1f", passed.Load(), rate, allowed)
	}
}

// checkEachCaller checks that a busy caller gets 60 requests in 5 seconds, and that a slow caller loses none meanwhile.
func (s limitScene) checkEachCaller(t *testing.T) {
	t.Parallel()
	server := s.addLimited(t, "each", nil)
	s.setLimit(t, server, "8080 each=10")
	server.openFrom(t, s.web).awaitLimited(t, resultLimited)
	// web may have called before the Service had its endpoint, which correctly counts as a failure. These two have not called yet.
	batch, cli := server.openFrom(t, s.batch), server.openFrom(t, s.cli)
	var slow sync.WaitGroup
	slow.Go(func() {
		for i := 0; i < 30 && wait.Sleep(t.Context(), 200*time.Millisecond); i++ {
			if got := cli(); got != server.passed {
				t.Errorf("cli got %q", got)
			}
		}
	})
	defer slow.Wait()
	server.wantRate(t, 10, 5, batch)
	const source, destination = `source_service="batch"`, `destination_service="each"`
	nodetest.AwaitMetric(t, 1, "portolan_refused_requests_total", source, destination, `reason="rate limited"`)
	if failed := nodetest.SumMetric(t, "portolan_failed_requests_total", source, destination); failed > 0 {
		t.Errorf("%g requests count as failed", failed)
	}
}

// checkTotal checks that an entry for one caller replaces each, and that the total applies to all callers together. The
// namespace's key replaces the pod's.
func (s limitScene) checkTotal(t *testing.T) {
	t.Parallel()
	server := s.addLimited(t, "total", map[string]string{annotation.KeyRateLimit: "8080=1000000"})
	batch := server.openFrom(t, s.batch)
	s.setLimit(t, server, "8080=30; 8080 each=10; 8080 ns/shop/sa/batch=20")
	batch.awaitLimited(t, resultLimited)
	server.wantRate(t, 20, 2, batch)
	server.wantRate(t, 30, 2, batch, server.openFrom(t, s.web), server.openFrom(t, s.cli), server.openFrom(t, s.cron))
}

// checkPodIP checks that a limit also applies to calls that the caller's Envoy passes on as raw TCP, and only to its port.
func (s limitScene) checkPodIP(t *testing.T) {
	t.Parallel()
	server := s.addLimited(t, "direct", nil)
	s.setLimit(t, server, "8080 each=1")
	httpCall{from: s.web, address: podAddress(server.Pod, 8080)}.dialEach(t).awaitLimited(t, resultLimited)
	httpCall{from: s.web, address: server.service.Address(90)}.openGRPC(t).want(t, "direct:9090")
	httpCall{from: s.web, address: podAddress(server.Pod, 9090)}.openGRPC(t).want(t, "direct:9090")
}

// checkLimitedGRPC checks that limited gRPC calls eject no pod.
func (s limitScene) checkLimitedGRPC(t *testing.T) {
	t.Parallel()
	const limited = "ResourceExhausted rate limited"
	first, second := s.addLimited(t, "grpc", nil), s.addLimited(t, "grpc2", nil)
	first.service.SetEndpoints(t, first.Pod, second.Pod)
	first.service.Annotate(t, map[string]string{annotation.KeyEjectAfter: "5"})
	send := httpCall{from: s.web, address: first.service.Address(90)}.openGRPC(t)
	send.await(t, "grpc:9090", "grpc2:9090")
	awaitInspected(t, s.node, "explain shop/web grpc.shop.svc:90", 0, "ejection after 5 ")
	s.setLimit(t, first, "9090 each=1")
	s.setLimit(t, second, "9090 each=1")
	results := map[string]bool{}
	wait.Within(t, readyTimeout, func() string { // so many refusals need consecutive ones from both pods
		got := send.count(100)
		for result := range got {
			results[result] = true
		}
		if got[limited] < 80 {
			return fmt.Sprintf("got %v", got)
		}
		return ""
	})
	maps.DeleteFunc(results, func(result string, _ bool) bool {
		return slices.Contains([]string{limited, "grpc:9090", "grpc2:9090"}, result)
	})
	if ejections := nodetest.SumMetric(t, "portolan_ejections_total", `destination_service="grpc"`); ejections > 0 || len(results) > 0 {
		t.Errorf("%g ejections, and the other results %v", ejections, results)
	}
}

// checkLimitDryRun checks that a dry run refuses nobody, and that access shows the excess of each caller.
func (s limitScene) checkLimitDryRun(t *testing.T) {
	t.Parallel()
	server := s.addLimited(t, "tried", nil)
	web := server.openFrom(t, s.web)
	s.setLimit(t, server, "8080 each=10 dry-run")
	wait.Within(t, readyTimeout, func() string {
		web.want(t, server.passed)
		return s.describeMissingExcess(t)
	})
}

func (s limitScene) describeMissingExcess(t *testing.T) string {
	t.Helper()
	if out, _ := runInspected(t, s.node, "access -n shop tried"); !regexp.MustCompile(`ns/shop/sa/web +allowed +\d+ passed, \d+ would be limited`).MatchString(out) {
		return out
	}
	return ""
}

// checkDeniedCaller checks that the requests which the access rule denies take nothing from the total.
func (s limitScene) checkDeniedCaller(t *testing.T) {
	t.Parallel()
	const denied = "403 not allowed"
	server := s.addLimited(t, "denying", map[string]string{annotation.KeyAllow: "*=ns/shop/sa/web", annotation.KeyRateLimit: "8080=10"})
	web, cli := server.openFrom(t, s.web), server.openFrom(t, s.cli)
	web.awaitLimited(t, resultLimited)
	cli.want(t, denied) // not 429, although the bucket is empty
	server.wantRate(t, 10, 1, func() string {
		if got := cli.count(3); got[denied] != 3 {
			t.Errorf("cli got %v", got)
		}
		return web()
	})
}

// checkLimitedWebSocket checks that WebSockets stay open while a limit is added, changed and removed. The call to the pod's IP
// is raw TCP until the limit makes the port HTTP.
func (s limitScene) checkLimitedWebSocket(t *testing.T) {
	t.Parallel()
	server := s.addLimited(t, "socket", nil)
	web := server.openFrom(t, s.web)
	sockets := []*heldStream{holdWebSocket(t, s.web, server.service.Address(80), "socket"), holdWebSocket(t, s.web, podAddress(server.Pod, 8080), "socket")}
	chains := dumpChains(t, s.node, server.Pod)
	s.setLimit(t, server, "8080 each=1")
	web.awaitLimited(t, resultLimited)
	wantAlive(t, sockets...)
	s.setLimit(t, server, "8080 each=1000000; 8080 ns/shop/sa/cli=1")
	web.await(t, server.passed)
	sockets = append(sockets, holdWebSocket(t, s.web, podAddress(server.Pod, 8080), "socket"))
	cli := server.openFrom(t, s.cli)
	cli.awaitLimited(t, resultLimited)
	s.setLimit(t, server, "")
	cli.await(t, server.passed)
	wantAlive(t, sockets...)
	// A replaced chain would close its connections only after its drain time.
	if now := dumpChains(t, s.node, server.Pod); now != chains {
		t.Errorf("the pod's filter chains have changed:\n%s", cmp.Diff(chains, now))
	}
}

// dumpChains returns the filter chains of all listeners in a pod.
func dumpChains(t *testing.T, n *node.Node, p *node.Pod) string {
	t.Helper()
	text, err := n.EnvoyAdmin(t.Context(), "/config_dump?resource=dynamic_listeners&mask=active_state.listener&name_regex=.*"+p.ContainerID+".*")
	must(t, err)
	var dump struct {
		Configs []struct {
			State struct {
				Listener struct {
					Chains json.RawMessage `json:"filter_chains"`
				}
			} `json:"active_state"`
		}
	}
	must(t, json.Unmarshal([]byte(text), &dump))
	var chains []string
	for _, c := range dump.Configs {
		chains = append(chains, string(c.State.Listener.Chains))
	}
	if slices.Sort(chains); !slices.ContainsFunc(chains, func(c string) bool { return strings.Contains(c, "|limit") }) {
		t.Fatalf("no chain has the filter for rate limits:\n%s", text)
	}
	return strings.Join(chains, "\n")
}

// checkInvalidLimit checks that a pod starts with invalid entries and a comment, which are reported, and that its other entries apply.
func (s limitScene) checkInvalidLimit(t *testing.T) {
	t.Parallel()
	server := s.addLimited(t, "invalid", map[string]string{annotation.KeyRateLimit: "8080=0; 9090=5 # 8080=1", annotation.KeyFault: "8080 from=mesh abort=503"})
	httpCall{from: s.web, address: server.service.Address(90)}.openGRPC(t).awaitLimited(t, "ResourceExhausted rate limited")
	server.openFrom(t, s.web).want(t, server.passed)
	s.awaitEvent(t, server.Pod, annotation.KeyRateLimit, `"8080=0": invalid rate`)
	s.awaitEvent(t, server.Pod, annotation.KeyFault, "no until=")
	awaitInspected(t, s.node, "check", 2, "shop/invalid[^\n]*: the mesh ignores an entry of "+annotation.KeyRateLimit,
		`FAILED: shop/invalid[^\n]*: contains "#"`)
}

// checkInvalidLimitEdit checks that a running pod keeps a limit that an edit of the pod's or the namespace's key made invalid,
// even after the registrar restarts. Each edit also limits another caller, which shows when Envoy has it.
func (s limitScene) checkInvalidLimitEdit(t *testing.T) {
	const valid, invalid = "8080 ns/shop/sa/web=1", "8080 ns/shop/sa/web=100000/s"
	own := s.addLimited(t, "own-key", nil)
	shared := s.addLimited(t, "namespace-key", nil)
	edit := func(value string) {
		s.AnnotatePod(t, own.Pod, map[string]string{annotation.KeyRateLimit: value})
		s.setLimit(t, shared, value)
	}
	awaitLimited := func(callers ...*node.Pod) {
		for _, caller := range callers {
			own.openFrom(t, caller).awaitLimited(t, resultLimited)
			shared.openFrom(t, caller).awaitLimited(t, resultLimited)
		}
	}
	awaitUnlimited := func(caller *node.Pod) {
		own.openFrom(t, caller).await(t, own.passed)
		shared.openFrom(t, caller).await(t, shared.passed)
	}
	edit(valid)
	awaitLimited(s.web)

	edit(invalid + "; 8080 ns/shop/sa/cli=1")
	awaitLimited(s.cli, s.web)
	for _, server := range []limitedServer{own, shared} {
		s.awaitEvent(t, server.Pod, "invalid rate", `the pod keeps its last valid limit "`+valid+`"`)
	}

	must(t, s.node.Registrar.Kill())
	edit(invalid + "; 8080 ns/shop/sa/cli=1; 8080 ns/shop/sa/batch=1")
	must(t, s.node.StartRegistrar(t.Context()))
	awaitLimited(s.batch, s.web)

	edit(valid) // undoes the edit
	awaitUnlimited(s.cli)
	awaitLimited(s.web)

	edit(invalid + "; 8080 ns/shop/sa/cli=1")
	awaitLimited(s.cli)
	edit("")
	awaitUnlimited(s.web)
}
