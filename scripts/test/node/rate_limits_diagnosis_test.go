package node

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	endpointv1alpha1 "github.com/portolan-mesh/portolan/api/endpoint/v1alpha1"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// awaitAfter sends requests until a command reports them. Each command starts a new sample of the latest calls.
func (s limitScene) awaitAfter(t *testing.T, send sender, want output) {
	t.Helper()
	wait.Within(t, readyTimeout, func() string {
		send.count(20)
		return describeOutput(t, s.node, want)
	})
}

// checkExplainedLimit checks that explain and check report limited calls, including those that only the server's node sees.
func (s limitScene) checkExplainedLimit(t *testing.T) {
	t.Parallel()
	server := s.addLimited(t, "explained", nil)
	s.setLimit(t, server, "8080 each=1; 80=5")
	const exceeded = `calls exceeded a rate limit, and got 429: send fewer requests, or raise "8080 each=1" in rate-limit.endpoint.aether.io/explained on the namespace`
	web, direct := server.openFrom(t, s.web), httpCall{from: s.cli, address: podAddress(server.Pod, 8080)}.dialEach(t)
	s.awaitAfter(t, web, output{"explain shop/web explained.shop.svc:80", 0, exceeded})
	s.awaitAfter(t, direct, output{"explain shop/cli " + podAddress(server.Pod, 8080), 0, exceeded})
	s.awaitAfter(t, web, output{"check", anyStatus, "shop/explained port 80: over the port's rate limit .* from shop/web.* shop/explained port 8080 admits plaintext"})
	awaitInspected(t, s.node, "explain shop/web https://"+podAddress(server.Pod, 8080), 2, "makes port 8080 an HTTP port")
}

// checkExplainedFault checks that explain and check report a fault, and the raw TCP that it misses.
func (s limitScene) checkExplainedFault(t *testing.T) {
	t.Parallel()
	server := s.addLimited(t, "faulty", nil)
	s.setFault(t, server, "abort=503 percent=50", time.Now().Add(time.Hour))
	web := server.openFrom(t, s.web)
	s.awaitAfter(t, web, output{"explain shop/web faulty.shop.svc:80", 0, "fault -n shop pod/faulty --clear.* failed: an injected fault aborted the request"})
	awaitInspected(t, s.node, "explain shop/web "+podAddress(server.Pod, 8080), 0, "misses the call, because the call is raw TCP")
	s.awaitAfter(t, httpCall{from: s.web, address: podAddress(server.Pod, 8080)}.dialEach(t),
		output{"check", anyStatus, "shop/faulty port 80→8080 has an injected fault.* shop/faulty port 8080 gets raw TCP from ns/shop/sa/web"})
}

// checkExplainedRetries checks that explain agrees with Envoy if a route's retries avoid a pod that aborts or denies every call.
func (s limitScene) checkExplainedRetries(t *testing.T) {
	t.Parallel()
	first, second := s.addLimited(t, "avoided", nil), s.addLimited(t, "reached", nil)
	first.service.SetEndpoints(t, first.Pod, second.Pod)
	s.ApplyRoute(t, routeOn(first.service, 80), matchPrefix("/retried")+"retry: {codes: [403, 503], attempts: 1, backoff: 1ms}, "+sendTo(80, "avoided"))
	call := httpCall{from: s.web, address: first.service.Address(80)}
	call.open(t).await(t, resultNoRule)
	post := call.with("/retried").open(t)
	const explain = "explain shop/web http://avoided.shop.svc/retried"
	s.AnnotatePod(t, first.Pod, map[string]string{annotation.KeyFault: "8080 from=mesh abort=503 until=" + time.Now().Add(time.Hour).Format(time.RFC3339)})
	s.awaitAfter(t, post, output{explain + " --method POST", 0, "retries reach another pod, because an injected fault"})
	post.await(t, second.passed)

	// The mesh's own 403 is retried only for an idempotent method.
	s.AnnotatePod(t, first.Pod, map[string]string{annotation.KeyFault: "", annotation.KeyAllow: "*=none"})
	post.await(t, "403 not allowed", second.passed)
	awaitInspected(t, s.node, explain+" --method POST", 2, "calls are denied at 1 of 2 pods")
	client := httpClientIn(s.web)
	t.Cleanup(client.CloseIdleConnections)
	get := sender(func() string { return describeResponse(client.Get("http://" + call.address + "/retried")) })
	get.await(t, second.passed)
	s.awaitAfter(t, get, output{explain, 0, "retries reach another pod, because calls are denied at 1 of 2 pods"})
}

// checkRemoteLimit checks that explain reads the limits of another node's pod from the API, and does not take them for an
// unknown access rule.
func (s limitScene) checkRemoteLimit(t *testing.T) {
	spec := servingPod("far")
	spec.Namespace, spec.Annotations = shop, map[string]string{annotation.KeyRateLimit: "8080=77"}
	far := s.CreatePod(t, spec, func(p *corev1.Pod) { p.Spec.NodeName = "node2" })
	standIn := s.addOutsider(t, "stand-in")
	s.createRemoteRecord(t, s.web, standIn, true, func(r *endpointv1alpha1.ServiceEndpoint) {
		r.Spec.PodName, r.OwnerReferences[0].Name = far.Name, far.Name
	})
	defer s.Kubectl(t, "delete", "serviceendpoint", "-n", shop, "stand-in")
	wait.Within(t, readyTimeout, func() string {
		return describeOutput(t, s.node, output{"explain -o json shop/web " + podAddress(standIn, 8080), anyStatus, `"rate": ?77`})
	})
}

// checkServicePortLimit checks that a limit on a Service's port is reported with a command that puts it in force.
func (s limitScene) checkServicePortLimit(t *testing.T) {
	t.Parallel()
	own := s.addLimited(t, "own-number", map[string]string{annotation.KeyRateLimit: "80=1"})
	shared := s.addLimited(t, "shared-number", nil)
	s.setLimit(t, shared, "80=1")
	const (
		ofPod       = "-n shop annotate --overwrite pod own-number " + annotation.KeyRateLimit + "=8080=1"
		ofNamespace = "annotate --overwrite namespace shop " + annotation.KeyRateLimitPrefix + "shared-number=8080=1"
	)
	s.awaitEvent(t, own.Pod, "maps 80→8080", "kubectl "+ofPod)
	s.awaitEventOf(t, shop, shop, "maps 80→8080", "kubectl "+ofNamespace)
	awaitInspected(t, s.node, "check", 2, ofPod)
	for command, server := range map[string]limitedServer{ofPod: own, ofNamespace: shared} {
		s.Kubectl(t, strings.Fields(command)...)
		server.openFrom(t, s.web).awaitLimited(t, resultLimited)
	}
}

// checkTLSPortLimit checks that every tool names a limit on a port that a Service declares as TLS, and that the limit stays.
func (s limitScene) checkTLSPortLimit(t *testing.T) {
	t.Parallel()
	spec := servingPod("secure", "http:8080")
	spec.Annotations = map[string]string{annotation.KeyRateLimit: "8080=1"}
	p := s.addNamed(t, shop, spec)
	service := s.CreateService(t, shop, "secure", corev1.ServiceSpec{Ports: []corev1.ServicePort{controlplane.Port("https", 443, 8080)}})
	service.SetEndpoints(t, p)
	const cause = "declares port 443→8080 as TLS"
	s.awaitEvent(t, p, cause)
	awaitInspected(t, s.node, "check", 2, cause)
	awaitInspected(t, s.node, "explain shop/web secure.shop.svc:443", 2, cause)
	httpCall{from: s.web, address: service.Address(443)}.open(t).awaitLimited(t, resultLimited)
}
