package cluster

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/portolan-mesh/portolan/scripts/harness/answer"
	"github.com/portolan-mesh/portolan/scripts/harness/expect"
	"github.com/portolan-mesh/portolan/scripts/harness/load"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// serviceRolloutPods is the number of pods that TestServiceRollout replaces.
const serviceRolloutPods = 4

// sliceSeconds is how much later than a pod's deletion the mesh may learn of it from the EndpointSlices. Their controller
// backs off for a second if its cache is stale, which happens in most rollouts.
const sliceSeconds = 2

// The ports of the Service payments. A pod serves each of them on that number and on the next one.
const rolloutHTTP, rolloutGRPC, rolloutTCP = 8080, 9090, 5432

// While the target ports of a Kubernetes Service change, every call to its ClusterIP reaches a Ready pod on its current
// target port, with mutual TLS. First, rollouts change the numbers of the named target ports, so that old and new pods
// differ. Then the Service itself changes to the other numbers, while the pods keep running.
func TestServiceRollout(t *testing.T) {
	for _, o := range planRollouts(t) {
		if o.preStop > 0 {
			o.preStop += sliceSeconds
		}
		t.Run(fmt.Sprintf("preStop %d s", o.preStop), func(t *testing.T) {
			o.releases = nil
			for i := range max(*rollouts/2, 1) + 1 {
				o.releases = append(o.releases, newServiceRelease(uint16(i%2)))
			}
			t.Logf("%d pods, %d rollouts and one changed Service, callers on %d nodes", serviceRolloutPods, len(o.releases)-1, nodes)
			checkRollout(t, o, rollOutTargetPorts(t, "service-rollout", o))
		})
	}
}

// newServiceRelease returns the release whose target ports exceed the Service's ports by offset, 0 or 1.
func newServiceRelease(offset uint16) release {
	return release{
		version:    fmt.Sprintf("offset-%d", offset),
		advertised: []uint16{rolloutHTTP + offset, rolloutGRPC + offset, rolloutTCP + offset},
	}
}

// rollOutTargetPorts changes the target ports in a new namespace under traffic, and classifies each call.
func rollOutTargetPorts(t *testing.T, namespace string, o rolloutOptions) *expect.Report {
	t.Helper()
	c := newScenario(t, namespace)
	c.setServicesLabel(t, namespace, mutualTLS)
	observer, err := observePods(t.Context(), c.client, namespace, o.releases)
	if err != nil {
		t.Fatal(err)
	}
	var servers []corev1.Pod
	rollOut := func(next release) {
		c.apply(t, namespace, renderServiceDeployment(next, o))
		c.kubectl(t, "-n", namespace, "rollout", "status", "--timeout=3m", "deployment/payments")
		servers = append(servers, c.awaitPods(t, namespace, "app=payments", serviceRolloutPods)...)
	}
	c.apply(t, namespace, renderRolloutService("web", "rpc", "lines")+strings.Replace(clients, `annotations: {endpoint.aether.io/ports: "none"}`, "", 1))
	rollOut(o.releases[0])
	callers := c.awaitPods(t, namespace, "app=client", nodes)
	for i := range callers {
		c.awaitResponses(t, &callers[i], fmt.Sprintf("http://payments:%d/", rolloutHTTP), mutualTLS, listServers(servers, rolloutHTTP)...)
	}
	packets := startCapture(t)
	clusterIP := c.kubectl(t, "-n", namespace, "get", "service", "payments", "-o", "jsonpath={.spec.clusterIP}")
	loads := make(load.Group, len(callers))
	for i := range callers {
		loads[i] = load.Call(t, c.enterPod(&callers[i]), listServiceTargets(clusterIP)...)
	}
	for _, next := range o.releases[1:] {
		rollOut(next)
	}
	ports := o.releases[len(o.releases)-2].advertised
	changing := time.Now()
	c.apply(t, namespace, renderRolloutService(fmt.Sprint(ports[0]), fmt.Sprint(ports[1]), fmt.Sprint(ports[2])))
	c.awaitSlicePorts(t, namespace, "payments", ports)
	changed := time.Now()
	const window = staleWindow + sliceSeconds*time.Second
	time.Sleep(window + rolloutInterval)
	calls := loads.Stop(t, load.Want{AnyFailure: true}).Calls
	packets.wantOnly(t, 0, callers, servers, mutualTLS)
	spans, err := observer.recordedSpans()
	if err != nil {
		t.Fatal(err)
	}
	for i, s := range slices.Clone(spans) {
		if s.To.IsZero() {
			// The two spans overlap, because the pod must serve throughout.
			spans[i].To = changed
			spans = append(spans, expect.Span{Pod: s.Pod, Version: s.Version, Ports: ports, Reachable: changing, From: s.From})
		}
	}
	report := expect.NewReport(expect.Timeline{Spans: spans, Window: window})
	for _, call := range calls {
		report.Add(askTargetPort(call))
		// The timeline would excuse a connection that is closed with its span, but this pod has not terminated.
		if call.Outcome != answer.Answered && slices.ContainsFunc(servers[len(servers)-serviceRolloutPods:], func(p corev1.Pod) bool { return p.Name == call.Pod }) {
			t.Errorf("a call to a pod that still runs has failed: %+v", call)
		}
	}
	return report
}

// awaitSlicePorts waits until a Service's EndpointSlices have only these ports. The mesh learns of new target ports from
// the slices, and their controller backs off for a second or more if its cache is stale.
func (c *cluster) awaitSlicePorts(t *testing.T, namespace, service string, ports []uint16) {
	t.Helper()
	wait.For(t, func() string {
		list, err := c.client.DiscoveryV1().EndpointSlices(namespace).List(t.Context(), metav1.ListOptions{LabelSelector: discoveryv1.LabelServiceName + "=" + service})
		if err != nil {
			return err.Error()
		}
		for _, slice := range list.Items {
			for _, p := range slice.Ports {
				if len(slice.Endpoints) > 0 && !slices.Contains(ports, uint16(*p.Port)) {
					return fmt.Sprintf("the EndpointSlice %s still has port %d", slice.Name, *p.Port)
				}
			}
		}
		return ""
	})
}

// askTargetPort returns the call as if it had asked for the target port that it reached, if that is one of the two for
// its Service port. The timeline then decides whether the pod had that target port. A call that has reached no pod
// asks for any port.
func askTargetPort(call answer.Call) answer.Call {
	if call.Port == 0 || call.Port == call.Asked+1 {
		call.Asked = call.Port
	}
	return call
}

// listServiceTargets is like listTargets, for the Service with this ClusterIP.
func listServiceTargets(clusterIP string) []string {
	format := func(protocol string, port int, rate float64, options string) string {
		return fmt.Sprintf("%s://%s:%d?rate=%g%s", protocol, clusterIP, port, rate, options)
	}
	return []string{
		format("http", rolloutHTTP, 20, ""),
		format("post", rolloutHTTP, 20, ""),
		format("post", rolloutHTTP, 10, "&fresh=true"),
		format("grpc", rolloutGRPC, 10, ""),
		format("grpc", rolloutGRPC, 1, "&hold=2s"),
		format("tcp", rolloutTCP, 5, ""),
		format("tcp", rolloutTCP, 0.5, "&hold=20s"),
	}
}

// renderRolloutService returns the Service payments with these target ports.
func renderRolloutService(http, grpc, tcp string) string {
	return renderService("payments", "payments", fmt.Sprintf(
		"ports: [{name: http, port: %d, targetPort: %s}, {name: grpc, port: %d, targetPort: %s}, {name: lines, port: %d, targetPort: %s}]",
		rolloutHTTP, http, rolloutGRPC, grpc, rolloutTCP, tcp))
}

// renderServiceDeployment returns the Deployment of a release, whose pods name its ports but listen on all six.
func renderServiceDeployment(r release, o rolloutOptions) string {
	fields := fmt.Sprintf("ports: [{name: web, containerPort: %d}, {name: rpc, containerPort: %d}, {name: lines, containerPort: %d}], "+
		"readinessProbe: {tcpSocket: {port: web}, periodSeconds: 1}", r.advertised[0], r.advertised[1], r.advertised[2])
	if o.preStop > 0 {
		fields += fmt.Sprintf(", lifecycle: {preStop: {sleep: {seconds: %d}}}", o.preStop)
	}
	container := renderContainer("http:8080 http:8081 h2:9090 h2:9091 tcp:5432 tcp:5433", fields)
	return fmt.Sprintf(`
apiVersion: apps/v1
kind: Deployment
metadata: {name: payments}
spec:
  replicas: %d
  selector: {matchLabels: {app: payments}}
  strategy: {rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}
  template:
    metadata: {labels: {app: payments, version: %s}}
    spec: {containers: [%s]}
`, serviceRolloutPods, r.version, strings.NewReplacer(marker, r.version, "cpu: 20m", "cpu: 100m").Replace(container))
}
