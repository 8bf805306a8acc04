package node

import (
	"encoding/json"
	"fmt"
	"net/url"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// routeScene is a node with a client and three servers in shop. The Services v1 and v2 have one pod each, and the pod
// own serves the routes' parents.
type routeScene struct {
	*cluster

	client, own, v1, v2 *node.Pod
}

// routedPorts returns an HTTP port, a gRPC port, a raw TCP port, and an HTTP server on a port without a protocol.
func routedPorts() []corev1.ServicePort {
	return []corev1.ServicePort{
		controlplane.Port("http", 80, 8080), controlplane.Port("grpc", 90, 9090), controlplane.Port("tcp", 81, 5432), controlplane.Port("other", 82, 8080),
	}
}

func newRouteScene(t *testing.T, c *cluster) routeScene {
	t.Helper()
	s := routeScene{cluster: c, client: c.addBuyer(t)}
	s.own, s.v1, s.v2 = s.addVersion(t, "own"), s.addVersion(t, "v1"), s.addVersion(t, "v2")
	s.createService(t, shop, "v1", s.v1)
	s.createService(t, shop, "v2", s.v2)
	return s
}

// addVersion adds a pod that serves routedPorts.
func (s routeScene) addVersion(t *testing.T, name string) *node.Pod {
	t.Helper()
	p := s.addNamed(t, shop, servingPod(name, "http:8080", "h2:9090", "tcp:5432"))
	nodetest.AwaitCaptured(t, s.client, p)
	return p
}

func (s routeScene) createService(t *testing.T, namespace, name string, pods ...*node.Pod) *controlplane.Service {
	t.Helper()
	service := s.CreateService(t, namespace, name, corev1.ServiceSpec{Ports: routedPorts()})
	service.SetEndpoints(t, pods...)
	return service
}

// createParent creates a Service with the pod own, and waits until it works.
func (s routeScene) createParent(t *testing.T, name string) *controlplane.Service {
	t.Helper()
	service := s.createService(t, shop, name, s.own)
	s.call(service, 80).open(t).await(t, "own:8080")
	return service
}

// call returns the client's request to a port of a Service.
func (s routeScene) call(service *controlplane.Service, port uint16) httpCall {
	return httpCall{from: s.client, address: service.Address(port)}
}

// routeOn returns a route with the name and namespace of its parent.
func routeOn(service *controlplane.Service, port uint16) controlplane.Route {
	name := service.Object.Name
	return controlplane.Route{Namespace: service.Object.Namespace, Name: name, Parent: controlplane.ServiceRef(name, port)}
}

// sendTo returns the backendRefs of Services with equal weights.
func sendTo(port uint16, names ...string) string {
	var refs []string
	for _, name := range names {
		refs = append(refs, controlplane.ServiceRef(name, port))
	}
	return controlplane.Backends(refs...)
}

// splitBetween returns the backendRefs that send a percentage to the second Service, and the rest to the first.
func splitBetween(port uint16, first, second string, percent int) string {
	return controlplane.Backends(
		controlplane.ServiceRef(first, port, fmt.Sprint("weight: ", 100-percent)), controlplane.ServiceRef(second, port, fmt.Sprint("weight: ", percent)))
}

func matchPrefix(prefix string) string { return "matches: [{path: {value: " + prefix + "}}], " }

// Routes apply to the ports of Kubernetes Services. When the last route is deleted, Envoy has the same route tables as
// before the first. The subtests share a cluster, whose start takes longer than they do.
func TestServiceRoutes(t *testing.T) {
	c := startControlPlane(t)
	c.Server.InstallGatewayAPI(t)
	for _, namespace := range []string{shop, "shop2", "ops"} {
		c.CreateNamespace(t, namespace, annotation.KeyServices)
	}
	c.startNode(t)
	s := newRouteScene(t, c)
	s.createParent(t, "unrouted")
	before := dumpRouteTables(t, c.node)

	t.Run("cases", func(t *testing.T) { // returns when all of its parallel subtests have finished
		t.Run("canary on one port", s.checkCanary)
		t.Run("shifting weights", s.checkShiftingWeights)
		t.Run("parent's ports", s.checkParentPorts)
		t.Run("missing backend", s.checkMissingBackend)
		t.Run("matches and filters", s.checkMatchesAndFilters)
		t.Run("backend outside the mesh", s.checkOutsideBackend)
		t.Run("backend in other namespace", s.checkGrant)
		t.Run("route in callers' namespace", s.checkConsumerRoute)
		t.Run("timeouts", s.checkTimeouts)
		t.Run("retries", s.checkRetryRule)
		t.Run("stale endpoint", s.checkStaleBackend)
		t.Run("mirror", s.checkMirror)
		t.Run("hanging mirror", s.checkHangingMirror)
		t.Run("gRPC mirror", s.checkGRPCMirror)
		t.Run("sticky backend", s.checkStickyBackend)
	})
	t.Run("denied mirror", s.checkDeniedMirror) // check would test the mirrors of the parallel cases too

	c.Kubectl(t, "delete", "--raw", "/apis/gateway.networking.k8s.io/v1/namespaces/shop/grpcroutes")
	c.Kubectl(t, "delete", "httproutes", "--all", "--all-namespaces", "--wait=false")
	awaitRouteTables(t, c.node, before)
	wantNothingRejected(t, c.node)
}

// dumpRouteTables returns Envoy's route tables by name, without their versions.
func dumpRouteTables(t *testing.T, n *node.Node) map[string]any {
	t.Helper()
	text, err := n.EnvoyAdmin(t.Context(), "/config_dump?resource=dynamic_route_configs")
	must(t, err)
	var dump struct {
		Configs []struct {
			Table map[string]any `json:"route_config"`
		}
	}
	must(t, json.Unmarshal([]byte(text), &dump))
	tables := map[string]any{}
	for _, config := range dump.Configs {
		tables[fmt.Sprint(config.Table["name"])] = config.Table
	}
	if len(tables) == 0 {
		t.Fatal("Envoy has no route table")
	}
	return tables
}

func awaitRouteTables(t *testing.T, n *node.Node, want map[string]any) {
	t.Helper()
	wait.Within(t, readyTimeout, func() string { return cmp.Diff(want, dumpRouteTables(t, n)) })
}

// wantNothingRejected fails the test if Envoy has rejected a resource.
func wantNothingRejected(t *testing.T, n *node.Node) {
	t.Helper()
	stats, err := n.EnvoyAdmin(t.Context(), "/stats?filter=update_rejected$")
	must(t, err)
	for line := range strings.Lines(stats) {
		if !strings.HasSuffix(line, ": 0\n") {
			t.Errorf("Envoy has rejected an update: %s", line)
		}
	}
}

// checkCanary checks that a GRPCRoute splits the calls of an open connection, in both IP families. Other ports keep their
// pods, and no connection closes when the route is created, changed or deleted.
func (s routeScene) checkCanary(t *testing.T) {
	t.Parallel()
	parent := s.createParent(t, "canary")
	calls, web := s.call(parent, 90).openGRPC(t), s.call(parent, 80).openOnce(t)
	held := []*heldStream{
		holdGRPC(t, s.client, parent.Address(90)), holdWebSocket(t, s.client, parent.Address(80), "canary"), holdTCP(t, s.client, parent.Address(81)),
		calls.hold(t, "gRPC calls", "own:9090", "v1:9090", "v2:9090"), web.hold(t, "requests to the other port", "own:8080"),
	}
	canary := routeOn(parent, 90)
	canary.Kind = "GRPCRoute"
	s.ApplyRoute(t, canary, splitBetween(90, "v1", "v2", 10))
	calls.await(t, "v1:9090", "v2:9090")
	calls.wantShares(t, map[string]int{"v1:9090": 90, "v2:9090": 10})
	httpCall{from: s.client, address: parent.Addresses(90)[1]}.openGRPC(t).await(t, "v1:9090", "v2:9090")
	route{s.client, parent.Address(81), probeTCP}.want(t, s.own)
	s.call(parent, 80).withoutHost(t).want(t, "own:8080")
	httpCall{from: s.client, address: podAddress(s.own, 9090)}.openGRPC(t).want(t, "own:9090")
	held = append(held, holdGRPC(t, s.client, parent.Address(90)))

	s.ApplyRoute(t, canary, sendTo(90, "v2"))
	calls.await(t, "v2:9090")
	wantAlive(t, held...)
	s.DeleteRoute(t, canary)
	calls.await(t, "own:9090")
	wantAlive(t, held...)
	nodetest.AwaitMetric(t, 1, "portolan_requests_total", `reporter="source"`, `source_service="buyer"`, `destination_service="v2"`, `port="90"`)
}

// checkShiftingWeights checks that no request fails and no WebSocket closes while the weights move to a Service that the
// node has never called. The requests have bodies, which must wait for the Service's cluster.
func (s routeScene) checkShiftingWeights(t *testing.T) {
	t.Parallel()
	parent := s.createParent(t, "shift")
	s.createService(t, shop, "shift-new", s.v2)
	held := []*heldStream{holdWebSocket(t, s.client, parent.Address(80), "shift")}
	s.ApplyRoute(t, routeOn(parent, 80), sendTo(80, "v1"))
	small := s.call(parent, 80)
	large := small
	large.body = strings.Repeat("x", 100<<10)
	small.open(t).await(t, "v1:8080")
	held = append(held, holdWebSocket(t, s.client, parent.Address(80), "shift"))
	for name, send := range map[string]sender{"one connection": small.openOnce(t), "new connections": small.dialEach(t), "large bodies": large.openOnce(t)} {
		held = append(held, send.hold(t, name, "v1:8080", "v2:8080"))
	}
	for percent := 0; percent <= 100; percent += 10 {
		// The first rule shows when the step has reached Envoy.
		marker := fmt.Sprint("/step", percent)
		s.ApplyRoute(t, routeOn(parent, 80), matchPrefix(marker)+sendTo(80, "shift"), splitBetween(80, "v1", "shift-new", percent))
		small.with(marker).open(t).awaitFirst(t, "own:8080")
		wantShares(t, small.open(t).count(50), map[string]int{"v1:8080": 100 - percent, "v2:8080": percent})
		wantAlive(t, held...)
	}

	// The first request for a cluster has a body that exceeds Envoy's buffers.
	s.createService(t, shop, "shift-cold", s.v2)
	s.ApplyRoute(t, routeOn(parent, 80), matchPrefix("/cold")+sendTo(80, "shift-cold", "shift-cold"), matchPrefix("/ready")+sendTo(80, "shift"), sendTo(80, "v1"))
	small.open(t).await(t, "v1:8080")
	large.path, large.body = "/cold", strings.Repeat("x", 3<<20)
	large.open(t).wantResult(t, "v2:8080")
}

// checkParentPorts checks that a route without a port applies to the HTTP ports only, that routes on a missing port and on
// a raw TCP port change nothing, and that a route which names a port without a protocol makes it HTTP.
func (s routeScene) checkParentPorts(t *testing.T) {
	t.Parallel()
	parent := s.createParent(t, "ports")
	held := []*heldStream{holdTCP(t, s.client, parent.Address(81)), s.call(parent, 82).openOnce(t).hold(t, "an open raw TCP connection", "own:8080")}
	routes := map[uint16]controlplane.Route{}
	for _, port := range []uint16{7777, 81, 82} {
		routes[port] = controlplane.Route{Namespace: shop, Name: fmt.Sprint("ports-", port), Parent: controlplane.ServiceRef("ports", port)}
	}
	s.ApplyRoute(t, routes[7777], sendTo(80, "v2"))
	s.ApplyRoute(t, routes[81], sendTo(80, "v2"))
	s.ApplyRoute(t, routeOn(parent, 0), sendTo(80, "v1"))
	s.call(parent, 80).open(t).await(t, "v1:8080")
	s.call(parent, 80).withoutHost(t).want(t, "v1:8080")
	s.call(parent, 90).openGRPC(t).want(t, "v1:8080")
	httpCall{from: s.client, address: parent.Addresses(80)[1]}.open(t).want(t, "v1:8080")
	route{s.client, parent.Address(81), probeTCP}.want(t, s.own)
	unmarked := s.call(parent, 82).dialEach(t)
	unmarked.want(t, "own:8080")

	s.DeleteRoute(t, routeOn(parent, 0))
	held = append(held, unmarked.hold(t, "new connections", "own:8080", "v2:8080"))
	s.ApplyRoute(t, routes[82], sendTo(82, "v2"))
	unmarked.await(t, "v2:8080")
	s.call(parent, 80).open(t).await(t, "own:8080")
	held = append(held, s.call(parent, 82).openOnce(t).hold(t, "an open HTTP connection", "own:8080", "v2:8080"))
	s.DeleteRoute(t, routes[82])
	unmarked.await(t, "own:8080")
	awaitIdentity(t, s.client, parent.Address(82), false)
	wantAlive(t, held...)
}

// checkMissingBackend checks that only the share of a backend fails while its Service is missing or has no pod.
func (s routeScene) checkMissingBackend(t *testing.T) {
	t.Parallel()
	parent := s.createParent(t, "haunted")
	rpc := controlplane.Route{Kind: "GRPCRoute", Namespace: shop, Name: "haunted", Parent: controlplane.ServiceRef("haunted", 90)}
	s.ApplyRoute(t, rpc, sendTo(90, "v1", "ghost"))
	s.ApplyRoute(t, routeOn(parent, 80), matchPrefix("/three")+sendTo(80, "v1", "ghost", "v2", "ghost"), sendTo(80, "v1", "ghost"))
	send := s.call(parent, 80).open(t)
	send.await(t, "v1:8080", resultNoBackend)
	send.wantShares(t, map[string]int{"v1:8080": 50, resultNoBackend: 50})
	s.call(parent, 80).with("/three").open(t).wantShares(t, map[string]int{"v1:8080": 25, "v2:8080": 25, resultNoBackend: 50})
	calls := s.call(parent, 90).openGRPC(t)
	calls.await(t, "v1:9090", "Unavailable route has no such backend")

	ghost := s.createService(t, shop, "ghost")
	send.await(t, "v1:8080", resultNoPod)
	send.wantShares(t, map[string]int{"v1:8080": 50, resultNoPod: 50})
	ghost.SetEndpoints(t, s.v2)
	send.await(t, "v1:8080", "v2:8080")
	calls.await(t, "v1:9090", "v2:9090")
	ghost.Delete(t)
	send.await(t, "v1:8080", resultNoBackend)
	s.createService(t, shop, "ghost", s.own) // with other ClusterIPs
	send.await(t, "v1:8080", "own:8080")
}

// checkMatchesAndFilters checks one example each of a prefix, the precedence between routes, a header value, a redirect and
// a rewrite. Routes with unsupported values do not block them.
func (s routeScene) checkMatchesAndFilters(t *testing.T) {
	t.Parallel()
	parent := s.createParent(t, "rules")
	apply := func(name string, rules ...string) {
		s.ApplyRoute(t, controlplane.Route{Namespace: shop, Name: name, Parent: controlplane.ServiceRef("rules", 80)}, rules...)
	}
	const setHeader = "filters: [{type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: %s, value: '%s'}]}}], "
	const literal = "100% %DOWNSTREAM_LOCAL_ADDRESS%"
	apply("sets-host", fmt.Sprintf(setHeader, "Host", "example.org")+sendTo(80, "v2"))
	apply("large-regex", "matches: [{path: {type: RegularExpression, value: '(.{40}){25}'}}], "+sendTo(80, "v2"))
	apply("older", matchPrefix("/api/")+fmt.Sprintf(setHeader, "x-share", literal)+sendTo(80, "v1"),
		matchPrefix("/moved")+"filters: [{type: RequestRedirect, requestRedirect: {hostname: example.org, port: 8080}}]",
		matchPrefix("/s")+"filters: [{type: URLRewrite, urlRewrite: {path: {type: ReplacePrefixMatch, replacePrefixMatch: /}}}], "+sendTo(80, "v1"))
	apply("newer", "matches: [{path: {type: Exact, value: /api/a}}], "+sendTo(80, "v2"))
	call := s.call(parent, 80)
	call.with("/api/a").open(t).await(t, "v2:8080")
	for path, want := range map[string]string{"/api": "v1:8080", "/api/x": "v1:8080", "/apix": resultNoRule, "/": resultNoRule} {
		call.with(path).open(t).wantResult(t, want)
	}
	curl := func(args ...string) node.Reply {
		reply, err := s.client.Curl(t.Context(), args...)
		must(t, err)
		return reply
	}
	base := "http://" + call.address
	if got := curl(base+"/api", "-H", "Host: rules").Echo; got.Headers.Get("X-Share") != literal || got.Authority != "rules" || !strings.Contains(got.XFCC, buyerIdentity) {
		t.Errorf("the backend got %+v, want the header %q, and the caller's Host and identity", got, literal)
	}
	if got := curl(base + "/s/x?a=1").Echo; got.Path != "/x" {
		t.Errorf("the backend got the path %q, want /x", got.Path)
	}
	location, err := s.client.Exec(t.Context(), "curl", "-sS", "-w", "%{http_code} %{redirect_url}", base+"/moved?a=1")
	if want := "302 http://example.org:8080/moved?a=1"; err != nil || location != want {
		t.Errorf("got %q (%v), want %q", location, err, want)
	}
}

// checkOutsideBackend checks that a route captures only its port of a Service without a selector or mesh endpoints, and
// reaches a backend outside the mesh in plaintext. Without the route, the Service is left to kube-proxy again. No request
// fails during either change.
func (s routeScene) checkOutsideBackend(t *testing.T) {
	t.Parallel()
	origin := s.addOutsider(t, "origin")
	s.createService(t, shop, "legacy", s.addOutsider(t, "outsider"))
	parent := s.CreateService(t, shop, "facade", corev1.ServiceSpec{Selector: map[string]string{}, Ports: routedPorts()})
	parent.SetEndpoints(t, origin)
	isCaptured := func(port uint16) bool {
		echo, err := callHTTP(t.Context(), s.client, parent.Address(port))
		must(t, err)
		return strings.HasPrefix(echo.Remote, s.client.IP().String()+":") // Forward masquerades
	}
	controlplane.Forward(t, parent.Address(80), podAddress(origin, 8080))
	controlplane.Forward(t, parent.Address(82), podAddress(origin, 8080))
	// A route on another port shows when the node knows the endpoints of both Services.
	known := controlplane.Route{Namespace: shop, Name: "facade-known", Parent: controlplane.ServiceRef("facade", 90)}
	s.ApplyRoute(t, known, sendTo(80, "facade", "legacy"))
	s.call(parent, 90).open(t).await(t, "origin:8080", "outsider:8080")
	s.DeleteRoute(t, known)
	send := s.call(parent, 80).dialEach(t)
	held := send.hold(t, "new connections", "origin:8080", "outsider:8080")

	s.ApplyRoute(t, routeOn(parent, 80), sendTo(80, "legacy"))
	send.await(t, "outsider:8080")
	if !isCaptured(80) || isCaptured(82) {
		t.Error("want only the port with the route to be captured, and to keep the client's address")
	}
	nodetest.AwaitMetric(t, 1, "portolan_requests_total", `reporter="source"`, `destination_service="legacy"`, `mtls="false"`)
	open := s.call(parent, 80).openOnce(t)
	kept := open.hold(t, "an open connection", "origin:8080", "outsider:8080")
	wantAlive(t, held)

	s.DeleteRoute(t, routeOn(parent, 80))
	wait.Until(t, "the port is no longer captured", func() bool { return !isCaptured(80) })
	open.await(t, "origin:8080")
	wantAlive(t, held, kept)
}

// checkGrant checks that a backend in another namespace needs a ReferenceGrant, and that its access rule judges the original
// caller. A refusal is not retried.
func (s routeScene) checkGrant(t *testing.T) {
	t.Parallel()
	payments := s.addVersion(t, "payments")
	s.createService(t, shop, "payments", payments)
	parent := s.createService(t, "ops", "api")
	s.ApplyRoute(t, routeOn(parent, 80), controlplane.Backends(controlplane.ServiceRef("payments", 80, "namespace: shop")))
	send := s.call(parent, 80).open(t)
	send.await(t, resultNoBackend)
	wantNoCalls(t, payments)
	revoke := s.GrantServices(t, "ops", shop)
	send.await(t, "payments:8080")

	s.AnnotatePod(t, payments, map[string]string{annotation.KeyAllow: "*=ns/ops/sa/*"})
	send.await(t, "403 not allowed")
	if got := readEnvoyStat(t, s.node, `backend.shop/payments.*upstream_rq_retry$`); got > 0 {
		t.Errorf("Envoy has retried %d requests", got)
	}
	s.AnnotatePod(t, payments, map[string]string{annotation.KeyAllow: "*=ns/shop/sa/buyer"})
	send.await(t, "payments:8080")
	revoke()
	send.await(t, resultNoBackend)
}

// readEnvoyStat returns the sum of the counters that match an expression. There must be at least one.
func readEnvoyStat(t *testing.T, n *node.Node, pattern string) (sum int) {
	t.Helper()
	stats, err := n.EnvoyAdmin(t.Context(), "/stats?filter="+url.QueryEscape(pattern))
	if err != nil || stats == "" {
		t.Fatalf("Envoy has no counter %s (%v)", pattern, err)
	}
	for line := range strings.Lines(stats) {
		_, text, _ := strings.Cut(strings.TrimSpace(line), ": ")
		count, err := strconv.Atoi(text)
		must(t, err)
		sum += count
	}
	return sum
}

// checkConsumerRoute checks that a route in another namespace than its parent applies only to that namespace's callers,
// even if another namespace has its name as a prefix, and replaces the parent's own route for them.
func (s routeScene) checkConsumerRoute(t *testing.T) {
	t.Parallel()
	backend := s.addNamed(t, "ops", servingPod("stock", "http:8080"))
	parent := s.createService(t, "ops", "stock", backend)
	inShop, inShop2 := s.call(parent, 80), s.call(parent, 80)
	inShop2.from = s.addNamed(t, "shop2", servingPod("client2"))
	nodetest.AwaitCaptured(t, inShop2.from, backend)
	consumer := controlplane.Route{Namespace: shop, Name: "stock", Parent: controlplane.ServiceRef("stock", 80, "namespace: ops")}
	s.ApplyRoute(t, consumer, matchPrefix("/a")+sendTo(80, "v1"))
	inShop.with("/a").open(t).await(t, "v1:8080")
	inShop.with("/b").open(t).want(t, resultNoRule)
	inShop2.with("/b").open(t).await(t, "stock:8080")
	inShop2.with("/a", "x-portolan-identity", "spiffe://cluster.local"+buyerIdentity).open(t).want(t, "stock:8080")
	inShop2.withoutHost(t).want(t, "stock:8080")

	s.ApplyRoute(t, routeOn(parent, 80), matchPrefix("/b")+sendTo(80, "stock"))
	inShop2.with("/a").open(t).await(t, resultNoRule)
	inShop.with("/a").open(t).want(t, "v1:8080")
	inShop.with("/b").open(t).want(t, resultNoRule)
	s.DeleteRoute(t, consumer)
	inShop.with("/b").open(t).await(t, "stock:8080")
}
