package node

import (
	"regexp"
	"testing"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// A registrar logs nothing about routes without Gateway API's CRDs, and needs no restart when they are installed or
// removed. No request reaches a parent's pods while the registrar or Envoy restarts, even if the API server is down.
func TestRoutesOverRestarts(t *testing.T) {
	c := startControlPlane(t)
	c.CreateNamespace(t, shop, annotation.KeyManaged, annotation.KeyServices)
	c.startNode(t)
	s, n := newRouteScene(t, c), c.node
	parent := s.createParent(t, "web")
	mirror, _, _ := s.addRecorder(t, "shadow")
	calls := []httpCall{s.call(parent, 80), callHostname(t, s.client, "own", 0)}
	calls[1].open(t).await(t, "own:8080")
	if lines := regexp.MustCompile(`(?im)^.*(component=routes|gateway\.networking|httproute).*$`).FindAllString(n.Registrar.Log(), -1); len(lines) > 0 {
		t.Errorf("the registrar has logged without the CRDs: %q", lines)
	}

	c.Server.InstallGatewayAPI(t)
	c.ApplyRoute(t, routeOn(parent, 80), matchPrefix("/first")+mirrorTo(controlplane.ServiceRef("shadow", 80))+sendTo(80, "v1"), sendTo(80, "v1", "v2"))
	c.ApplyRoute(t, routeOnHostname("own", 8080), controlplane.Backends(controlplane.MeshRef("v1", 8080), controlplane.MeshRef("v2", 8080)))
	split := []string{"v1:8080", "v2:8080"}
	awaitAll := func(results ...string) {
		t.Helper()
		for _, call := range calls {
			call.dialEach(t).await(t, results...)
		}
	}
	awaitAll(split...)
	unrouted := requestsTo(s.own)
	var load []*heldStream
	for _, call := range calls {
		load = append(load, call.open(t).hold(t, "requests to "+call.address, split...), call.dialEach(t).hold(t, "connections to "+call.address, split...))
	}
	tables := dumpRouteTables(t, n)

	must(t, n.Registrar.Stop(t.Context()))
	wantAlive(t, load...)
	must(t, n.StartRegistrar(t.Context()))
	must(t, n.WaitReady(t.Context()))
	wantAlive(t, load...)

	c.Server.Stop(t)
	must(t, n.Registrar.Kill())
	must(t, n.StartRegistrar(t.Context()))
	// The new Envoy is ready only once the registrar serves what it has stored.
	retire, err := n.SurgeEnvoy(t.Context())
	must(t, err)
	must(t, retire(t.Context()))
	wantAlive(t, load...)
	wait.Until(t, "the link to the admin socket leads to the new Envoy", func() bool {
		_, err := n.EnvoyAdmin(t.Context(), "/ready")
		return err == nil
	})
	awaitRouteTables(t, n, tables)
	awaitCopy(t, calls[0], mirror)

	// An Envoy that starts before the registrar has no earlier table to keep.
	must(t, n.Registrar.Kill())
	restartEnvoy(t, n)
	must(t, n.StartRegistrar(t.Context()))
	awaitAll(split...)

	load = nil
	for _, call := range calls {
		load = append(load, call.open(t).hold(t, "requests to "+call.address, split...))
	}
	c.Server.Restart(t)
	c.ApplyRoute(t, routeOn(parent, 80), sendTo(80, "v2"))
	c.ApplyRoute(t, routeOnHostname("own", 8080), sendToHostname("v2", 8080))
	awaitAll("v2:8080")
	wantAlive(t, load...)
	wantNoMoreRequests(t, s.own, unrouted)

	// The stored copy does not outlive a route that is deleted while the registrar is down.
	must(t, n.Registrar.Stop(t.Context()))
	c.DeleteRoute(t, routeOn(parent, 80))
	must(t, n.StartRegistrar(t.Context()))
	calls[0].open(t).await(t, "own:8080")
	calls[1].open(t).want(t, "v2:8080")
	c.Kubectl(t, "delete", "crd", "httproutes.gateway.networking.k8s.io")
	awaitAll("own:8080")
	wantNothingRejected(t, n)
}

func wantNoMoreRequests(t *testing.T, p *node.Pod, before int) {
	t.Helper()
	if got := requestsTo(p) - before; got > 0 {
		t.Errorf("%d requests have bypassed their route and reached %s", got, p.Spec.Name)
	}
}
