package node

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
)

// The routes of a headless Service set timeouts, retries and headers for the calls to its pods, and every request reaches the
// dialed pod. A route that would send requests elsewhere has no effect.
func TestHeadlessRoutes(t *testing.T) {
	c := startControlPlane(t)
	c.Server.InstallGatewayAPI(t)
	c.CreateNamespace(t, shop, annotation.KeyServices)
	c.startNode(t)
	client, apps := c.addBuyer(t), map[*node.Pod]*recorder{}
	addMember := func(name string) *node.Pod {
		p := c.addNamed(t, shop, servingPod(name, "h2:9090"))
		apps[p] = startRecorder(t, p, 8080)
		nodetest.AwaitCaptured(t, client, p)
		return p
	}
	call := func(ip netip.Addr, number uint16) httpCall {
		return httpCall{from: client, address: netip.AddrPortFrom(ip, number).String()}
	}
	first, second := addMember("db-0"), addMember("db-1")
	// Only the route marks port 80 as HTTP.
	db := c.CreateService(t, shop, "db", corev1.ServiceSpec{
		ClusterIP: corev1.ClusterIPNone, Ports: []corev1.ServicePort{controlplane.Port("api", 80, 8080), controlplane.Port("grpc", 90, 9090)},
	})
	db.SetEndpoints(t, first)
	const setHeader = "filters: [{type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: x-rule, value: %s}]}}]"
	toItself := sendTo(80, "db")
	c.ApplyRoute(t, routeOn(db, 80),
		matchPrefix("/hang")+"timeouts: {request: 300ms}, "+toItself,
		matchPrefix("/flaky")+"retry: {codes: [503], attempts: 2}, "+toItself,
		matchPrefix("/header")+fmt.Sprintf(setHeader, "one")+", "+toItself,
		matchPrefix("/split")+controlplane.Backends(controlplane.ServiceRef("db", 80, fmt.Sprintf(setHeader, "a")), controlplane.ServiceRef("db", 80, fmt.Sprintf(setHeader, "b"))))
	call(first.IP(), 8080).dialEach(t).await(t, resultNoRule)
	db.SetEndpoints(t, first, second) // the rules follow the Service's pods

	for p, app := range apps {
		to := call(p.IP(), 8080)
		to.dialEach(t).await(t, resultNoRule)
		for _, path := range []string{"/split", "/header", "/flaky"} {
			to.with(path).open(t).wantResult(t, p.Spec.Name+":8080")
		}
		app.await(t, "/flaky", 3)
		if one, either := app.await(t, "/header", 1)[0].header.Get("X-Rule"), app.await(t, "/split", 1)[0].header.Get("X-Rule"); one != "one" || either != "a" && either != "b" {
			t.Errorf("%s got the headers %q and %q", to.address, one, either)
		}
	}
	awaitRegistrarOutput(t, c.node, "explain --verbose shop/client http://"+call(first.IP(), 8080).address+"/header", 0,
		`matches spec.rules\[2\] of HTTPRoute shop/db`, "goes to the pod that the client dials")
	awaitVerdict(t, c.node, "shop/client http://db.shop.svc:8080/other", 2, "404")
	if text := awaitRegistrarOutput(t, c.node, "status", 0, "Service shop/db 80 HTTPRoute shop/db"); strings.Contains(text, "cannot serve") {
		t.Errorf("status warns of the backend: %s", text)
	}
	call(second.IP(), 8080).with("/hang").open(t).wantResult(t, resultTimeout)

	rpc := controlplane.Route{Kind: "GRPCRoute", Namespace: shop, Name: "rpc", Parent: controlplane.ServiceRef("db", 90)}
	c.ApplyRoute(t, rpc, "matches: [{headers: [{name: x-known, value: 'yes'}]}], "+sendTo(90, "db"))
	for _, ip := range second.IPs() {
		call(ip, 9090).openGRPC(t).await(t, "Unimplemented no route matches")
		call(ip, 9090).with("", "x-known", "yes").openGRPC(t).want(t, "db-1:9090")
	}

	open := call(first.IP(), 8080).with("/header").openOnce(t)
	open.want(t, "db-0:8080")
	c.CreateService(t, shop, "other", corev1.ServiceSpec{Ports: []corev1.ServicePort{controlplane.Port("http", 80, 8080)}}).SetEndpoints(t, second)
	c.ApplyRoute(t, routeOn(db, 80), sendTo(80, "other"))
	call(first.IP(), 8080).dialEach(t).await(t, "db-0:8080")
	open.want(t, "db-0:8080") // the port is raw TCP again, which closes no connection
	awaitRegistrarOutput(t, c.node, "status", 0, "HTTPRoute shop/db is not accepted .*Service shop/other is not the parent")
	c.checkStopDuringRetry(t, client, first)
}
