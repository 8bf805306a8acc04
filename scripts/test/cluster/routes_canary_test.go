package cluster

import (
	"fmt"
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"
	"sigs.k8s.io/yaml"

	"github.com/portolan-mesh/portolan/scripts/harness/answer"
	"github.com/portolan-mesh/portolan/scripts/harness/load"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const (
	routedNamespace = "routed"
	// stableService and canaryService are the backends of the routes, and the names of their Deployments.
	stableService, canaryService = "payments-v1", "payments-v2"
	// canaryPods is the number of pods of each version.
	canaryPods = 2
	// shareTolerance is how far the canary's share of a step may be from its weight, in percentage points.
	shareTolerance = 5
)

// Under steady load from both nodes, routes move HTTP and gRPC calls from one version to the other in ten steps, while
// the pods of both versions are replaced again and again. No call fails, each call reaches its backend's target port,
// and each step has the share that its weights ask for. The installed controller reports each step in the routes' status.
//
// The pods listen on the target ports of all three Services, so a call that reaches a wrong port is detected.
func TestCanary(t *testing.T) {
	c := newScenario(t, routedNamespace)
	c.setServicesLabel(t, routedNamespace, mutualTLS)
	c.apply(t, routedNamespace, renderCanaryApp()+strings.Replace(clients, `annotations: {endpoint.aether.io/ports: "none"}`, "", 1))
	c.setCanaryWeight(t, 0)
	callers := c.awaitPods(t, routedNamespace, "app=client", nodes)
	first := c.awaitPods(t, routedNamespace, "app=payments", 2*canaryPods)
	loads := make(load.Group, len(callers))
	for i := range callers {
		c.awaitResponses(t, &callers[i], "http://payments:8080/", mutualTLS, listServers(first[:canaryPods], 8081)...)
		loads[i] = load.Call(t, c.enterPod(&callers[i]),
			"http://payments:8080?rate=20", "post://payments:8080?rate=20", "post://payments:8080?rate=5&fresh=true", "grpc://payments:9090?rate=10")
		loads[i].AwaitCalls(t, 1)
	}

	restarts, measured := 0, 0
	for weight := 10; weight <= 100; weight += 10 {
		restarts += c.restartIfRolledOut(t, stableService, weight) + c.restartIfRolledOut(t, canaryService, weight)
		c.setCanaryWeight(t, weight)
		measured += c.checkShare(t, &callers[weight/10%nodes], weight)
	}
	wait.Within(t, waitTimeout, func() string {
		pods, err := c.listPods(t.Context(), routedNamespace, "app=payments")
		if err != nil || slices.ContainsFunc(pods, func(pod corev1.Pod) bool { return pod.Annotations[restartAnnotation] == "" }) {
			return fmt.Sprintf("some of the first pods still run (%v)", err)
		}
		return ""
	})

	steady := 0
	for _, l := range loads {
		calls := l.Stop(t, load.Want{}).Calls
		checkCanaryCalls(t, calls)
		steady += len(calls)
	}
	logChecked(t, "%d steady calls and %d requests that measured the shares succeeded at the right port, during %d rollouts", steady, measured, restarts)
}

// setCanaryWeight applies the routes with this weight, and waits for their status. It does not use kubectl, which would
// spend CPU time on the large schemas in every step.
func (c *cluster) setCanaryWeight(t *testing.T, weight int) {
	t.Helper()
	for manifest := range strings.SplitSeq(renderCanaryRoutes(weight), "---") {
		var route unstructured.Unstructured
		if err := yaml.Unmarshal([]byte(manifest), &route); err != nil {
			t.Fatal(err)
		}
		resource := strings.ToLower(route.GetKind()) + "s"
		routes := c.accessRoutes(routedNamespace, resource)
		if _, err := routes.Apply(t.Context(), route.GetName(), &route, metav1.ApplyOptions{FieldManager: "test"}); err != nil {
			t.Fatal(err)
		}
		c.awaitRouteAccepted(t, routedNamespace, resource, route.GetName())
	}
}

// checkShare waits until the caller's node has the route with this weight, and compares the canary's share with the
// weight. It returns the number of requests that it has sent for this.
func (c *cluster) checkShare(t *testing.T, caller *corev1.Pod, weight int) int {
	t.Helper()
	wait.Within(t, waitTimeout, func() string {
		tally := c.sendRequests(t, caller, fmt.Sprintf("http://payments:8080/weight/%d", weight))
		if !strings.HasPrefix(sortedKeys(tally.Answers)[0], "202 ") {
			return fmt.Sprintf("%s does not have the weight %d: %v", caller.Spec.NodeName, weight, tally.Answers)
		}
		return ""
	})
	// In a sample of this size, the tolerance is five standard deviations, which chance exceeds about once in a million steps.
	requests := max(5*5*weight*(100-weight)/(shareTolerance*shareTolerance), 200)
	if math.Abs(c.measureShare(t, caller, weight, requests)-float64(weight)) > shareTolerance {
		t.Errorf("weight %d: the share is more than %d points away", weight, shareTolerance)
	}
	return requests
}

// measureShare sends requests, checks that each reaches a backend's target port, and returns the canary's percentage.
func (c *cluster) measureShare(t *testing.T, caller *corev1.Pod, weight, requests int) float64 {
	t.Helper()
	tally := c.sendRequests(t, caller, "-n", fmt.Sprint(requests), "-c=4", "http://payments:8080/")
	canary := 0
	for response, n := range tally.Answers {
		switch {
		case strings.HasPrefix(response, "200 "+canaryService) && strings.HasSuffix(response, ":8082"):
			canary += n
		case strings.HasPrefix(response, "200 "+stableService) && strings.HasSuffix(response, ":8081") && weight < 100:
		default:
			t.Errorf("weight %d: %d requests got %q", weight, n, response)
		}
	}
	share := 100 * float64(canary) / float64(tally.Requests)
	t.Logf("weight %d: the canary got %.1f%% of %d requests", weight, share, tally.Requests)
	return share
}

// checkCanaryCalls checks that each call has reached its backend's target port, and that each kind of call has reached
// both versions.
func checkCanaryCalls(t *testing.T, calls []answer.Call) {
	t.Helper()
	reached := map[string]int{}
	var wrong []answer.Call
	for _, call := range calls {
		backend, port := stableService, call.Asked+1
		if strings.HasPrefix(call.Pod, canaryService) {
			backend, port = canaryService, call.Asked+2
		}
		if call.Outcome == answer.Answered {
			reached[call.Kind+" to "+backend]++
			if call.Port != port {
				wrong = append(wrong, call)
			}
		}
	}
	if len(wrong) > 0 {
		t.Errorf("%d calls reached a wrong port: %+v", len(wrong), wrong[:min(len(wrong), 5)])
	}
	if len(reached) != 6 {
		t.Errorf("the calls were %q, want http, post and grpc to both versions", sortedKeys(reached))
	}
}

// restartAnnotation is on the pods that have replaced a Deployment's first pods.
const restartAnnotation = "example.org/restarted-at-weight"

// restartIfRolledOut starts a rollout of a Deployment and returns 1, unless its last rollout is still in progress.
func (c *cluster) restartIfRolledOut(t *testing.T, name string, weight int) int {
	t.Helper()
	deployments := c.client.AppsV1().Deployments(routedNamespace)
	d, err := deployments.Get(t.Context(), name, metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if s := d.Status; s.ObservedGeneration < d.Generation || s.Replicas != canaryPods || s.UpdatedReplicas != canaryPods {
		return 0
	}
	patch := fmt.Appendf(nil, `{"spec":{"template":{"metadata":{"annotations":{%q:"%d"}}}}}`, restartAnnotation, weight)
	if _, err := deployments.Patch(t.Context(), name, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
		t.Fatal(err)
	}
	return 1
}

// accessRoutes returns a client for the httproutes or grpcroutes of a namespace.
func (c *cluster) accessRoutes(namespace, resource string) dynamic.ResourceInterface {
	return c.objects.Resource(schema.GroupVersion(gatewayv1.GroupVersion).WithResource(resource)).Namespace(namespace)
}

// awaitRouteAccepted waits until the mesh's controller has accepted the current generation of a route with one parent,
// and has resolved its backends.
func (c *cluster) awaitRouteAccepted(t *testing.T, namespace, resource, name string) {
	t.Helper()
	routes := c.accessRoutes(namespace, resource)
	wait.Within(t, waitTimeout, func() string {
		object, err := routes.Get(t.Context(), name, metav1.GetOptions{})
		if err != nil {
			return err.Error()
		}
		var route struct {
			Spec   gatewayv1.CommonRouteSpec `json:"spec"`
			Status gatewayv1.RouteStatus     `json:"status"`
		}
		if err := runtime.DefaultUnstructuredConverter.FromUnstructured(object.Object, &route); err != nil {
			t.Fatal(err)
		}
		problem := fmt.Sprintf("%s/%s has generation %d and the status %v", resource, name, object.GetGeneration(), object.Object["status"])
		parents := route.Status.Parents
		// Flagger ignores an entry whose parentRef differs from the spec in any field.
		if len(parents) != 1 || parents[0].ControllerName != "aether.io/portolan" || !reflect.DeepEqual(parents[0].ParentRef, route.Spec.ParentRefs[0]) {
			return problem
		}
		for _, kind := range []gatewayv1.RouteConditionType{gatewayv1.RouteConditionAccepted, gatewayv1.RouteConditionResolvedRefs} {
			condition := meta.FindStatusCondition(parents[0].Conditions, string(kind))
			if condition == nil || condition.Status != metav1.ConditionTrue || condition.ObservedGeneration != object.GetGeneration() {
				return problem
			}
		}
		return ""
	})
}

// renderCanaryApp returns the Service payments, and a Service and a Deployment for each version. The Services have the
// same ports, and the target ports of a version exceed them by the version's number.
func renderCanaryApp() string {
	manifests := renderService("payments", "payments", "ports: [{name: http, port: 8080}, {name: grpc, port: 9090}]")
	container := renderContainer("http:8080 http:8081 http:8082 h2:9090 h2:9091 h2:9092",
		"readinessProbe: {tcpSocket: {port: 9092}, periodSeconds: 1}, lifecycle: {preStop: {sleep: {seconds: 3}}}")
	for i, name := range []string{stableService, canaryService} {
		manifests += fmt.Sprintf(`
apiVersion: v1
kind: Service
metadata: {name: %[1]s}
spec:
  selector: {release: %[1]s}
  ports: [{name: http, port: 8080, targetPort: %[2]d}, {name: grpc, port: 9090, targetPort: %[3]d}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: %[1]s}
spec:
  replicas: %[4]d
  selector: {matchLabels: {release: %[1]s}}
  strategy: {rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}
  template:
    metadata: {labels: {app: payments, release: %[1]s}}
    spec: {containers: [%[5]s]}
---
`, name, 8081+i, 9091+i, canaryPods, strings.Replace(container, "cpu: 20m", "cpu: 100m", 1))
	}
	return manifests
}

// renderCanaryRoutes returns the routes that give the canary this weight. The HTTPRoute's second rule turns
// /weight/WEIGHT into a 202, which tells a caller that its node has this version of the route.
func renderCanaryRoutes(weight int) string {
	return fmt.Sprintf(`
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: payments}
spec:
  parentRefs: [{group: "", kind: Service, name: payments, port: 8080}]
  rules:
  - backendRefs: [{name: %[1]s, port: 8080, weight: %[2]d}, {name: %[3]s, port: 8080, weight: %[4]d}]
  - matches: [{path: {type: Exact, value: /weight/%[4]d}}]
    filters: [{type: URLRewrite, urlRewrite: {path: {type: ReplaceFullPath, replaceFullPath: /status/202}}}]
    backendRefs: [{name: %[1]s, port: 8080}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: GRPCRoute
metadata: {name: payments}
spec:
  parentRefs: [{group: "", kind: Service, name: payments, port: 9090}]
  rules:
  - backendRefs: [{name: %[1]s, port: 9090, weight: %[2]d}, {name: %[3]s, port: 9090, weight: %[4]d}]
`, stableService, 100-weight, canaryService, weight)
}
