package cluster

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/portolan-mesh/portolan/scripts/harness/answer"
	"github.com/portolan-mesh/portolan/scripts/harness/load"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const (
	flaggerNamespace = "flagger"
	// analysisTimeout limits the wait for a phase of the Canary. Flagger takes one step in ten seconds.
	analysisTimeout = 5 * time.Minute
	// healthyServer and brokenServer are the servers of a release. Both get Ready, but only one speaks HTTP.
	healthyServer, brokenServer = "http:8080", "tcp:8080"
)

// The real Flagger, with the examples in registrar/deploy/examples/flagger and a Prometheus that scrapes the mesh, takes
// over a Deployment and promotes a healthy release without a failed call. It rolls back a broken release because of the
// success rate. If it mirrors the requests instead of shifting them, it does so before any caller is affected.
func TestFlagger(t *testing.T) {
	c := newScenario(t, flaggerNamespace)
	c.setServicesLabel(t, flaggerNamespace, mutualTLS)
	c.startPrometheus(t)
	log := c.startFlagger(t)
	c.apply(t, flaggerNamespace, renderService("payments", "payments", httpPort)+renderFlaggerRelease("v1", healthyServer)+
		strings.Replace(clients, `annotations: {endpoint.aether.io/ports: "none"}`, "", 1))
	callers := c.awaitPods(t, flaggerNamespace, "app=client", nodes)
	caller := &callers[0]
	c.awaitResponses(t, caller, "http://payments/", mutualTLS, listServers(c.awaitPods(t, flaggerNamespace, "app=payments", 1), 8080)...)
	startCalls := func() *load.Load { return load.Call(t, c.enterPod(caller), "post://payments:80?rate=40") }

	calls := startCalls()
	// Only the address and the pace differ from the examples.
	c.apply(t, flaggerNamespace, c.readFlaggerExample(t, "metric-templates.yaml", "prometheus.monitoring:9090", prometheusAddress)+"---\n"+
		c.readFlaggerExample(t, "canary.yaml", "interval: 1m", "interval: 10s", "stepWeight: 10", "stepWeight: 25", "threshold: 5", "threshold: 2"))
	c.awaitCanaryPhase(t, "Initialized")
	c.awaitRouteAccepted(t, flaggerNamespace, "httproutes", "payments")
	c.analyzeRelease(t, "v2", healthyServer, "Succeeded")
	promotion := calls.Stop(t, load.Want{}).Calls
	if !slices.ContainsFunc(promotion, func(call answer.Call) bool { return call.Version == "v2" && !isPrimary(call.Pod) }) {
		t.Error("no call has reached the canary")
	}
	c.wantOnlyPrimary(t, caller, "v2")

	calls = startCalls()
	c.analyzeRelease(t, "v3", brokenServer, "Failed")
	rollback := calls.Stop(t, load.Want{AnyFailure: true})
	failed := len(rollback.ListFailed())
	if failed == 0 {
		t.Error("no call has reached the broken canary")
	}
	wantLogged(t, log, "advancement success-rate ")
	c.wantOnlyPrimary(t, caller, "v2")

	c.kubectl(t, "-n", flaggerNamespace, "patch", "canary/payments", "--type=merge", "--patch", `{"spec": {"analysis": {
		"mirror": true, "iterations": 5, "stepWeight": null, "maxWeight": null, "metrics": [{"name": "mirror-success-rate",
		"templateRef": {"name": "portolan-mirror-success-rate"}, "thresholdRange": {"min": 99}, "interval": "10s"}]}}}`)
	calls = startCalls()
	c.analyzeRelease(t, "v4", brokenServer, "Failed")
	mirrored := calls.Stop(t, load.Want{}).Calls
	wantLogged(t, log, "advancement mirror-success-rate ")
	c.wantOnlyPrimary(t, caller, "v2")
	logChecked(t, "0 of %d calls failed during the promotion, %d of %d until the rollback, and 0 of %d until the rollback of a mirrored release",
		len(promotion), failed, rollback.Requests, len(mirrored))
}

// startFlagger runs Flagger next to the control plane until the test ends, and returns the path of its log.
func (c *cluster) startFlagger(t *testing.T) string {
	t.Helper()
	return c.startOperator(t, "flagger", "-mesh-provider=gatewayapi:v1", "-metrics-server=http://"+prometheusAddress, "-namespace="+flaggerNamespace,
		"-port=9098", "-control-loop-interval=1s", "-log-level=info", "-zap-encoding=console")
}

// readFlaggerExample returns an example, with each old string replaced by the new string that follows it.
func (c *cluster) readFlaggerExample(t *testing.T, name string, oldnew ...string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(c.lab.Root, "registrar/deploy/examples/flagger", name))
	if err != nil {
		t.Fatal(err)
	}
	for pair := range slices.Chunk(oldnew, 2) {
		if !strings.Contains(string(text), pair[0]) {
			t.Fatalf("%s does not contain %q", name, pair[0])
		}
	}
	return strings.NewReplacer(oldnew...).Replace(string(text))
}

// analyzeRelease applies a release, and waits until Flagger's analysis of it has ended in this phase.
func (c *cluster) analyzeRelease(t *testing.T, version, server, phase string) {
	t.Helper()
	c.apply(t, flaggerNamespace, renderFlaggerRelease(version, server))
	c.awaitCanaryPhase(t, "Progressing")
	if got := c.awaitCanaryPhase(t, "Succeeded", "Failed"); got != phase {
		t.Fatalf("the analysis of %s has ended as %s, want %s", version, got, phase)
	}
	// Flagger scales the canary down as it withdraws the traffic, which must not fail a call either.
	c.awaitPods(t, flaggerNamespace, "app=payments", 0)
}

// awaitCanaryPhase waits until the Canary is in one of these phases, and returns that phase.
func (c *cluster) awaitCanaryPhase(t *testing.T, phases ...string) string {
	t.Helper()
	canaries := c.objects.Resource(schema.GroupVersionResource{Group: "flagger.app", Version: "v1beta1", Resource: "canaries"})
	var phase string
	wait.Within(t, analysisTimeout, func() string {
		canary, err := canaries.Namespace(flaggerNamespace).Get(t.Context(), "payments", metav1.GetOptions{})
		if err != nil {
			return err.Error()
		}
		if phase, _, _ = unstructured.NestedString(canary.Object, "status", "phase"); !slices.Contains(phases, phase) {
			return fmt.Sprintf("the Canary has the status %v, want a phase in %q", canary.Object["status"], phases)
		}
		return ""
	})
	return phase
}

// wantOnlyPrimary checks that the primary pods respond to all calls, with this version.
func (c *cluster) wantOnlyPrimary(t *testing.T, caller *corev1.Pod, version string) {
	t.Helper()
	l := load.Call(t, c.enterPod(caller), "post://payments:80?rate=100")
	l.AwaitCalls(t, 100)
	for _, call := range l.Stop(t, load.Want{}).Calls {
		if call.Version != version || !isPrimary(call.Pod) {
			t.Fatalf("a call has not reached the primary with %s: %+v", version, call)
		}
	}
}

func isPrimary(pod string) bool { return strings.HasPrefix(pod, "payments-primary-") }

// wantLogged checks that a log contains a text. Flagger also rolls back if a query finds no values, so only its log
// shows that it has judged a value.
func wantLogged(t *testing.T, path, text string) {
	t.Helper()
	if log, err := os.ReadFile(path); err != nil || !strings.Contains(string(log), text) {
		t.Errorf("the log does not contain %q (%v)", text, err)
	}
}

// renderFlaggerRelease returns the Deployment that Flagger watches. It omits the replicas, which Flagger sets.
func renderFlaggerRelease(version, server string) string {
	container := renderContainer(server, "readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1}, lifecycle: {preStop: {sleep: {seconds: 3}}}")
	return fmt.Sprintf(`
apiVersion: apps/v1
kind: Deployment
metadata: {name: payments}
spec:
  selector: {matchLabels: {app: payments}}
  template:
    metadata: {labels: {app: payments}}
    spec: {containers: [%s]}
---
`, strings.Replace(container, marker, version, 1))
}
