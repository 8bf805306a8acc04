package node

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/answer"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// balancingScene has three pods behind both a Service and a mesh hostname.
type balancingScene struct {
	*cluster

	pods    []*node.Pod
	service *controlplane.Service
	// byService and byHostname are the client's requests.
	byService, byHostname httpCall
	// isBroken makes web-0 return 500.
	isBroken *atomic.Bool
}

// The arguments that explain the calls of a balancingScene.
const (
	explainService  = "explain shop/client web.shop.svc:80"
	explainHostname = "explain shop/client web.shop.aether.internal:8080"
)

func listBalancedResults() []string { return []string{"web-0:8080", "web-1:8080", "web-2:8080"} }

// The balancing annotations apply to a running application, on its Service and on its pods. The subtests share a cluster.
func TestBalancing(t *testing.T) {
	c := startControlPlane(t)
	c.CreateNamespace(t, shop, annotation.KeyServices)
	c.node = startNode(t, node.Options{Workers: 1, RegistrarFlags: append(c.NodeFlags(t), nodetest.MetricsFlag, "--sweep-interval=1s")})
	s := balancingScene{cluster: c, isBroken: new(atomic.Bool)}
	client := c.addNamed(t, shop, node.PodSpec{Name: "client", Annotations: map[string]string{annotation.KeyPorts: "none"}})
	for i := range 3 {
		s.pods = append(s.pods, s.addReplica(t, i))
	}
	c.awaitMembers(t, "web", len(s.pods), 8080)
	nodetest.AwaitCaptured(t, client, s.pods...)
	s.service = c.CreateService(t, shop, "web", corev1.ServiceSpec{Ports: webPorts()[:1]})
	s.service.SetEndpoints(t, s.pods...)
	s.byService, s.byHostname = httpCall{from: client, address: s.service.Address(80)}, callHostname(t, client, "web", 8080)
	s.byService.open(t).await(t, listBalancedResults()...)

	t.Run("changes", s.checkChanges)
	t.Run("ejection", s.checkEjection)
	t.Run("slow start", s.checkSlowStart)
	t.Run("sticky sessions", s.checkStickySessions)
	wantNothingRejected(t, c.node)
}

// addReplica adds a pod that starts with an invalid annotation.
func (s balancingScene) addReplica(t *testing.T, index int) *node.Pod {
	t.Helper()
	spec := node.PodSpec{Name: fmt.Sprint("web-", index), Annotations: map[string]string{
		annotation.KeyService: "web", annotation.KeyPorts: "8080", annotation.KeyEjectAfter: "often",
	}}
	p := s.addEdited(t, spec, func(*corev1.Pod) {})
	server := &http.Server{ReadHeaderTimeout: readyTimeout, Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		for pair := range slices.Chunk(answer.Origin{Pod: spec.Name, Port: 8080}.Headers(), 2) {
			w.Header().Set(pair[0], pair[1])
		}
		if index == 0 && s.isBroken.Load() {
			w.WriteHeader(http.StatusInternalServerError)
		}
	})}
	listener := listenIn(t, p, 8080)
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() { _ = server.Close() })
	return p
}

func (s balancingScene) annotatePods(t *testing.T, annotations map[string]string) {
	t.Helper()
	for _, p := range s.pods {
		s.AnnotatePod(t, p, annotations)
	}
}

// checkChanges checks that invalid values are reported, that a Service overrides its pods, and that no request fails while
// annotations are added and removed.
func (s balancingScene) checkChanges(t *testing.T) {
	stop := floodWith(t, []httpCall{s.byService, s.byHostname}, listBalancedResults()...)
	defer stop()
	s.awaitEvent(t, s.pods[0], annotation.KeyEjectAfter, `"often" is invalid`)
	s.annotatePods(t, map[string]string{annotation.KeyLoadBalancing: "least-request", annotation.KeyEjectAfter: "8080=3"})
	for _, args := range []string{explainService, explainHostname} {
		awaitInspected(t, s.node, args, 0, `least-request, ejection after 3 consecutive failures\n\s+no pod is ejected`)
	}
	s.service.Annotate(t, map[string]string{annotation.KeyLoadBalancing: "round-robin", annotation.KeyEjectAfter: "80=7,8080=9 # old"})
	awaitInspected(t, s.node, explainService, 0, "round-robin, ejection after 7 ", "ignores an entry")
	awaitInspected(t, s.node, "check", 2, "shop/web: the mesh ignores an entry of "+annotation.KeyEjectAfter, `FAILED: shop/web: [^\n]*contains "#"`)
	s.awaitEventOf(t, shop, "web", "no TCP port 8080")

	none := map[string]string{annotation.KeyLoadBalancing: "", annotation.KeyEjectAfter: ""}
	s.annotatePods(t, none)
	s.service.Annotate(t, none)
	wait.Within(t, readyTimeout, func() string {
		dump, err := s.node.EnvoyAdmin(t.Context(), "/config_dump?resource=dynamic_active_clusters")
		must(t, err)
		if strings.Contains(dump, "ejecting|") || strings.Contains(dump, "LEAST_REQUEST") {
			return "Envoy still has the settings"
		}
		return ""
	})
}

// checkEjection checks that fewer than 2% of 300 requests fail with one of three pods returning 500, after the first 100.
// At ten requests a second, these are the 30 seconds after the first 10.
func (s balancingScene) checkEjection(t *testing.T) {
	s.isBroken.Store(true)
	defer s.isBroken.Store(false)
	for _, way := range []struct {
		call     httpCall
		args     string
		annotate func(*testing.T, map[string]string)
		port     string
	}{
		{s.byService, explainService, func(t *testing.T, a map[string]string) { t.Helper(); s.service.Annotate(t, a) }, `port="80"`},
		{s.byHostname, explainHostname, s.annotatePods, `port="8080"`},
	} {
		way.annotate(t, map[string]string{annotation.KeyEjectAfter: "5"})
		send := way.call.open(t)
		wait.Within(t, readyTimeout, func() string { // the annotation may not have arrived yet
			if send.count(100); nodetest.SumMetric(t, "portolan_ejected_pods", `destination_service="web"`, way.port) != 1 {
				return "no pod is ejected"
			}
			return ""
		})
		if got := send.count(300); got["web-1:8080"]+got["web-2:8080"] < 295 {
			t.Errorf("%s: got %v, want under 2%% failures", way.args, got)
		}
		awaitInspected(t, s.node, way.args, 0, `ejected on \S+ now: shop/web-0\n`, `2 of \d+ receive [^\n]*, 1 ejected\n`)
		nodetest.AwaitMetric(t, 1, "portolan_ejections_total", `destination_namespace="shop"`, way.port)
		way.annotate(t, map[string]string{annotation.KeyEjectAfter: ""})
		send.awaitFirst(t, "500 web-0:8080")
	}
}

func (s balancingScene) setReadyTime(t *testing.T, p *node.Pod, since time.Time) {
	t.Helper()
	s.PatchPod(t, p, `{"status": {"conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": "`+since.Format(time.RFC3339)+`"}]}}`, "status")
}

// awaitShare waits until web-0 gets between least and most of 63 requests of each call.
func (s balancingScene) awaitShare(t *testing.T, least, most int, calls ...httpCall) {
	t.Helper()
	for _, call := range calls {
		send := call.open(t)
		wait.Within(t, readyTimeout, func() string {
			if got := send.count(63); got["web-0:8080"] < least || got["web-0:8080"] > most || len(got) != len(s.pods) {
				return fmt.Sprintf("%s: got %v, want %d to %d from web-0", call.address, got, least, most)
			}
			return ""
		})
	}
}

// checkSlowStart checks that a pod's share depends on when it became Ready, and not on when Envoy or the registrar learned of it.
// A new pod may get 5 to 9 of 63 requests instead of 7, because the sample does not begin with a round of the balancer.
func (s balancingScene) checkSlowStart(t *testing.T) {
	const least, most, full = 5, 9, 21 // with the weights 1, 4 and 4, and with equal weights
	slowStart := func(window string) map[string]string { return map[string]string{annotation.KeySlowStart: window} }
	for i, age := range []time.Duration{0, 2 * time.Hour, 2 * time.Hour} {
		s.setReadyTime(t, s.pods[i], time.Now().Add(-age))
	}
	s.annotatePods(t, slowStart("1h"))
	s.awaitShare(t, least, most, s.byService, s.byHostname)
	must(t, s.node.Registrar.Stop(t.Context()))
	must(t, s.node.StartRegistrar(t.Context()))
	restartEnvoy(t, s.node)
	s.awaitShare(t, least, most, s.byService, s.byHostname)
	awaitInspected(t, s.node, explainHostname, 0, `slow start over 1h0m0s\n\s+in slow start: shop/web-0 \(25% of its weight\)\n`)

	// Without the pod's annotation, the caller's node knows when the endpoint became ready.
	s.AnnotatePod(t, s.pods[0], slowStart(""))
	s.awaitShare(t, full, full, s.byService)
	s.service.Annotate(t, slowStart("1h"))
	s.awaitShare(t, least, most, s.byService)

	// The weight rises without any further change.
	s.setReadyTime(t, s.pods[0], time.Now())
	s.AnnotatePod(t, s.pods[0], slowStart("1h"))
	s.awaitShare(t, least, most, s.byHostname)
	s.AnnotatePod(t, s.pods[0], slowStart("3s"))
	s.service.Annotate(t, slowStart(""))
	s.awaitShare(t, full, full, s.byService, s.byHostname)
}
