package cluster

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/scripts/harness/answer"
	"github.com/portolan-mesh/portolan/scripts/harness/otlptest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const (
	telemetryNamespace = "traced"
	receiverImage      = "portolan/otlpreceiver:lab"
)

// The registrars export to the Collector's receiver by the name of its Service, which the mesh carries. An HTTP and a gRPC
// call between two nodes each get a span from both nodes, under the application's span. The exports are not logged.
func TestTelemetry(t *testing.T) {
	c := newScenario(t, telemetryNamespace)
	c.setServicesLabel(t, telemetryNamespace, mutualTLS)
	collector := c.startCollector(t)
	c.addRegistrarFlags(t, "--telemetry-endpoint=http://collector."+telemetryNamespace+".svc:"+otlptest.Port, "--telemetry-logs=all", "--telemetry-spans=true")
	c.apply(t, telemetryNamespace, clients+"\n---\n"+renderPod("payments", "payments", "node2", renderContainer("http:8080 h2:9090", ""))+
		renderService("payments", "payments", "ports: [{name: http, port: 80, targetPort: 8080}, {name: grpc, port: 9090}]"))
	caller := podOnNode(t, c.awaitPods(t, telemetryNamespace, "app=client", nodes), "node1")
	c.awaitResponses(t, caller, "http://payments/", mutualTLS, "payments:8080")
	read := func() (spans, logs []otlptest.Item) {
		return otlptest.Parse(t, c.kubectl(t, "-n", telemetryNamespace, "logs", collector.Name))
	}
	// Envoy reconnects to a new registrar after a delay.
	wait.Within(t, waitTimeout, func() string {
		c.sendRequests(t, caller, "http://payments/")
		_, logs := read()
		return cmp.Diff([]string{"node1", "node2"}, listExportingNodes(logs))
	})

	const viaHTTP, viaGRPC otlptest.Trace = 1, 2
	if failed, answers := failedResponses(c.sendRequests(t, caller, "-traceparent", viaHTTP.Traceparent(), "http://payments/orders/1")); failed > 0 {
		t.Fatal(answers)
	}
	var reply answer.GRPC
	if c.runPodserver(t, caller, &reply, "grpc", "-traceparent", viaGRPC.Traceparent(), "payments:9090"); reply.Code != "OK" {
		t.Fatalf("%+v", reply)
	}
	for trace, name := range map[otlptest.Trace]string{viaHTTP: "GET", viaGRPC: "grpc.health.v1.Health/Check"} {
		c.inNode(t, "node1", trace.ExportCommand(net.JoinHostPort(collector.Status.PodIP, otlptest.Port))...)
		want := fmt.Sprintf("application internal checkout\n  payments.%[1]s.portolan internal %[2]s\n  shop.%[1]s.portolan internal %[2]s\n", telemetryNamespace, name)
		wait.Within(t, waitTimeout, func() string {
			spans, _ := read()
			return cmp.Diff(want, trace.Format(spans))
		})
		logChecked(t, "the receiver has this trace:\n%s", want)
	}
	spans, logs := read()
	if got := listExportingNodes(spans); len(got) != nodes {
		t.Errorf("the spans are from %q, want both nodes", got)
	}
	for _, l := range logs {
		if l.Resource["k8s.pod.name"] == collector.Name {
			t.Errorf("an export was logged: %+v", l)
		}
	}
}

// startCollector runs the receiver in a pod behind the Service collector.
func (c *cluster) startCollector(t *testing.T) *corev1.Pod {
	t.Helper()
	command := otlptest.Command(t)
	if err := c.lab.Run(t.Context(), c.lab.Script(), "load", receiverImage, command[0]); err != nil {
		t.Fatal(err)
	}
	container := fmt.Sprintf(`{name: receiver, image: %q, command: [/usr/local/bin/otlpreceiver, %q], readinessProbe: {tcpSocket: {port: %s}, periodSeconds: 1}}`,
		receiverImage, command[1], otlptest.Port)
	c.apply(t, telemetryNamespace, renderPod("collector", "collector", "node2", container)+
		renderService("collector", "collector", "ports: [{name: http, port: "+otlptest.Port+"}]"))
	return &c.awaitPods(t, telemetryNamespace, "app=collector", 1)[0]
}

// addRegistrarFlags replaces the registrars until the test ends.
func (c *cluster) addRegistrarFlags(t *testing.T, flags ...string) {
	t.Helper()
	var patch []string
	for _, flag := range flags {
		patch = append(patch, fmt.Sprintf(`{"op": "add", "path": "/spec/template/spec/containers/0/args/-", "value": %q}`, flag))
	}
	c.kubectl(t, "-n", meshNamespace, "patch", "daemonset/portolan-registrar", "--type=json", "--patch", "["+strings.Join(patch, ",")+"]")
	t.Cleanup(func() {
		for _, args := range [][]string{{"undo"}, {"status", "--timeout=2m"}} {
			command := slices.Concat([]string{"-n", meshNamespace, "rollout"}, args, []string{"daemonset/portolan-registrar"})
			if _, err := c.kubectlInput(context.WithoutCancel(t.Context()), "", command...); err != nil {
				t.Error(err)
			}
		}
	})
	c.kubectl(t, "-n", meshNamespace, "rollout", "status", "--timeout=2m", "daemonset/portolan-registrar")
}

// listExportingNodes returns the sorted names of the nodes that the items are from.
func listExportingNodes(items []otlptest.Item) []string {
	var names []string
	for _, item := range items {
		if name := item.Resource["k8s.node.name"]; name != "" && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}
