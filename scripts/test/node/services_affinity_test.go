package node

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// affinityScene is a Service with session affinity, whose client has a session with the pod kept from before the label.
type affinityScene struct {
	*cluster

	client, kept, other *node.Pod
	service             *controlplane.Service
}

// Calls to a Service with session affinity use mutual TLS, and reach the pod that kube-proxy selects. The subtests share a
// cluster.
func TestSessionAffinity(t *testing.T) {
	c := startControlPlane(t)
	c.Server.InstallGatewayAPI(t)
	c.CreateNamespace(t, shop, annotation.KeyManaged)
	c.startNode(t)
	s := affinityScene{cluster: c, client: c.addBuyer(t), kept: c.addServer(t, "web-1"), other: c.addServer(t, "web-2")}
	s.service = c.CreateService(t, shop, "web", corev1.ServiceSpec{Ports: webPorts(), SessionAffinity: corev1.ServiceAffinityClientIP})
	s.setEndpoints(t, s.kept)
	s.awaitCalls(t, s.kept)
	s.setEndpoints(t, s.kept, s.other)

	c.LabelNamespace(t, shop, annotation.KeyServices, "true")
	awaitIdentity(t, s.client, s.service.Address(80), true)
	for _, p := range []*node.Pod{s.kept, s.other} {
		c.AnnotatePod(t, p, map[string]string{annotation.KeyStrict: "true"})
	}
	awaitVerdict(t, c.node, "shop/client web:81", 0, "with mutual TLS")
	nodetest.CountArrivals(t, s.kept)
	s.awaitCalls(t, s.kept)
	checkFamilies(t, s.client, s.service)

	t.Run("off and on", s.checkSwitch)
	t.Run("routes", s.checkRoutes)
	nodetest.WantOnlyMesh(t, s.kept)
	t.Run("mixed", s.checkMixed)
	t.Run("left to the network", s.checkLeftToNetwork)
	t.Run("stale rules", s.checkStaleRules)
	t.Run("pod leaves", s.checkLeavingPod)
}

func (s affinityScene) setEndpoints(t *testing.T, pods ...*node.Pod) {
	t.Helper()
	s.service.SetEndpoints(t, pods...)
	s.service.ProxyWithAffinity(t, pods...)
}

// listRoutes returns the client's ways to both ports of both ClusterIPs.
func (s affinityScene) listRoutes() (routes []route) {
	for i, address := range s.service.Addresses(80) {
		routes = append(routes, route{s.client, address, probeHTTP}, route{s.client, s.service.Addresses(81)[i], probeTCP})
	}
	return routes
}

func (s affinityScene) awaitCalls(t *testing.T, pods ...*node.Pod) {
	t.Helper()
	for _, r := range s.listRoutes() {
		r.await(t, pods...)
	}
}

// awaitIdentity waits until the server of a request sees the client's identity, or until it sees none.
func (s affinityScene) awaitIdentity(t *testing.T, address string, want bool) {
	t.Helper()
	wait.Within(t, readyTimeout, func() string {
		if echo, err := callHTTP(t.Context(), s.client, address); err != nil || strings.Contains(echo.XFCC, buyerIdentity) != want {
			return fmt.Sprintf("%s saw the identity %q (%v)", address, echo.XFCC, err)
		}
		return ""
	})
}

// checkSwitch checks that no call fails while the Service loses and regains its affinity.
func (s affinityScene) checkSwitch(t *testing.T) {
	t.Helper()
	streams := []*heldStream{holdHTTP(t, s.client, s.service.Address(80)), route{s.client, s.service.Address(81), probeTCP}.repeat(t)}
	s.service.Patch(t, `{"spec": {"sessionAffinity": "None"}}`)
	awaitService(t, s.client, s.service, s.kept, s.other)
	wantAlive(t, streams...)
	s.service.Patch(t, `{"spec": {"sessionAffinity": "ClientIP"}}`)
	s.awaitCalls(t, s.kept)
	wantAlive(t, streams...)
}

// addRoute sends the requests for a Service to the Service with affinity.
func (s affinityScene) addRoute(t *testing.T, parent string, fields ...string) controlplane.Route {
	t.Helper()
	r := controlplane.Route{Namespace: shop, Name: parent, Parent: controlplane.ServiceRef(parent, 80)}
	s.ApplyRoute(t, r, strings.Join(append(fields, controlplane.Backends(controlplane.ServiceRef("web", 80))), ", "))
	return r
}

// checkRoutes checks that the Service keeps its affinity as a parent and as a backend.
func (s affinityScene) checkRoutes(t *testing.T) {
	t.Helper()
	front := s.addService(t, "front")
	s.addRoute(t, "front")
	defer s.DeleteRoute(t, s.addRoute(t, "web", "filters: [{type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: routed, value: 'yes'}]}}]"))
	wait.Until(t, "the route applies", func() bool {
		echo, _ := callHTTP(t.Context(), s.client, s.service.Address(80))
		return echo.Headers.Get("routed") == "yes"
	})
	for _, address := range []string{s.service.Address(80), front.Address(80)} {
		route{s.client, address, probeHTTP}.await(t, s.kept)
		s.awaitIdentity(t, address, true)
	}
}

// checkMixed checks that an endpoint outside the mesh costs mutual TLS but not the affinity, and that the tools say so.
func (s affinityScene) checkMixed(t *testing.T) {
	t.Helper()
	const cause = "it has sessionAffinity: ClientIP, and its endpoint shop/outsider does not use the mesh"
	entry := s.addService(t, "entry")
	s.addRoute(t, "entry")
	s.setEndpoints(t, s.kept, s.other, s.addOutsider(t, "outsider"))
	for _, target := range []string{"web:80", "entry:80"} {
		awaitVerdict(t, s.node, "shop/client "+target, 2, "has no identity, because .*"+cause)
	}
	wait.Until(t, "the strict server refuses plaintext", func() bool {
		_, err := probeTCP(t.Context(), s.client, s.service.Address(81))
		return err != nil
	})
	s.awaitOutput(t, "check", "refuses pod shop/client in plaintext.*"+cause)
	s.awaitOutput(t, "access", cause)

	s.AnnotatePod(t, s.kept, map[string]string{annotation.KeyStrict: ""})
	for _, address := range []string{s.service.Address(80), entry.Address(80)} {
		s.awaitIdentity(t, address, false)
		route{s.client, address, probeHTTP}.want(t, s.kept)
	}
	s.setEndpoints(t, s.kept, s.other)
	s.awaitIdentity(t, s.service.Address(80), true)
	s.awaitIdentity(t, entry.Address(80), true)
}

// awaitOutput waits until the JSON output of a registrar command matches.
func (s affinityScene) awaitOutput(t *testing.T, command, pattern string) {
	t.Helper()
	wait.Within(t, readyTimeout, func() string {
		if out := nodetest.QueryRegistrar[json.RawMessage](t, s.node, command); !regexp.MustCompile(pattern).Match(out) {
			return fmt.Sprintf("%s does not match %q: %s", command, pattern, out)
		}
		return ""
	})
}

// checkLeftToNetwork checks the Services whose backends only the network knows. Theirs is in no EndpointSlice.
func (s affinityScene) checkLeftToNetwork(t *testing.T) {
	t.Helper()
	hidden := s.addService(t, "hidden")
	hidden.ProxyWithAffinity(t, s.kept)
	for _, tt := range []struct{ section, key, value string }{
		{"labels", annotation.KeyServices, "false"},
		{"annotations", "service.cilium.io/global", "true"},
		{"annotations", "idling.alpha.openshift.io/idled-at", "2026-01-01T00:00:00Z"},
	} {
		awaitRefused(t, s.client, hidden.Address(80))
		hidden.Patch(t, fmt.Sprintf(`{"metadata": {%q: {%q: %q}}}`, tt.section, tt.key, tt.value))
		s.awaitIdentity(t, hidden.Address(80), false)
		awaitVerdict(t, s.node, "shop/client hidden:80", 1, "goes to kube-proxy .*"+tt.key)
		hidden.Patch(t, fmt.Sprintf(`{"metadata": {%q: {%q: null}}}`, tt.section, tt.key))
	}
	hidden.Patch(t, `{"metadata": {"labels": {"aether.io/services": "off"}}}`)
	s.awaitOutput(t, "check", "shop/hidden: the mesh ignores the label aether.io/services")
	awaitRefused(t, s.client, hidden.Address(80))
}

// checkStaleRules checks that no call lands if kube-proxy leads to a pod that is not the Service's, as it does when its rules are
// stale and an address has been reused.
func (s affinityScene) checkStaleRules(t *testing.T) {
	t.Helper()
	strangers := []*node.Pod{
		s.addServer(t, "admin"), // it has the Service's identity
		s.addEdited(t, servingPod("web-3", "http:8080", "tcp:5432"), func(p *corev1.Pod) { p.Spec.ServiceAccountName = "impostor" }),
		s.addOutsider(t, "web-4"),
	}
	nodetest.AwaitCaptured(t, s.client, strangers[:2]...)
	for _, stranger := range strangers {
		s.service.ProxyWithAffinity(t, stranger)
		for _, r := range s.listRoutes() {
			// Pooled connections still reach the Service's own pod at first.
			wait.Until(t, "calls to "+r.address+" fail", func() bool { return r.count(t, 3)[failed] == 3 })
		}
		if log := stranger.Servers()[0].Log(); slices.ContainsFunc([]string{"msg=request ", "msg=connection "}, func(line string) bool { return strings.Contains(log, line) }) {
			t.Errorf("%s got a call:\n%s", stranger.Spec.Name, log)
		}
	}
	s.service.ProxyWithAffinity(t, s.kept, s.other)
	s.awaitCalls(t, s.kept)
}

// checkLeavingPod checks that a busy HTTP connection follows kube-proxy to a new workload, without a failed request. That pod then
// calls itself.
func (s affinityScene) checkLeavingPod(t *testing.T) {
	t.Helper()
	next := s.addServer(t, "next")
	s.service.SetEndpoints(t, s.kept, next)
	hairpin := s.CreateService(t, shop, "own", corev1.ServiceSpec{Ports: webPorts(), SessionAffinity: corev1.ServiceAffinityClientIP})
	hairpin.SetEndpoints(t, next)
	hairpin.ProxyWithAffinity(t, next)
	s.AnnotatePod(t, next, map[string]string{annotation.KeyStrict: "true"})
	awaitVerdict(t, s.node, "shop/next own:80", 0, "with mutual TLS")
	awaitService(t, next, hairpin, next)

	stream := holdHTTP(t, s.client, s.service.Address(80))
	// kube-proxy can be later than the registrar.
	s.service.SetEndpoints(t, next)
	wait.Until(t, "the registrar drops the pod", func() bool {
		return !strings.Contains(string(nodetest.QueryRegistrar[json.RawMessage](t, s.node, "explain", "shop/client", "web:81")), "web-1")
	})
	for _, r := range s.listRoutes() {
		r.want(t, s.kept)
	}
	s.service.ProxyWithAffinity(t, next)
	s.awaitCalls(t, next)
	wantAlive(t, stream)
}
