package cluster

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/scripts/harness/answer"
	"github.com/portolan-mesh/portolan/scripts/harness/load"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// transport is how a call travels between two pods.
type transport string

const (
	plaintext transport = "plaintext"
	mutualTLS transport = "mutual TLS"
)

// setServicesLabel sets or removes the label with which a namespace uses the mesh for Kubernetes Services.
func (c *cluster) setServicesLabel(t *testing.T, namespace string, want transport) {
	t.Helper()
	label := "aether.io/services-"
	if want == mutualTLS {
		label = "aether.io/services=true"
	}
	c.kubectl(t, "label", "namespace", namespace, label)
}

// renderContainer returns a podserver container with these servers and additional fields, in YAML's flow style. Its
// responses contain the pod's name and the marker.
func renderContainer(servers, fields string) string {
	return fmt.Sprintf(`{name: app, image: "portolan/podserver:lab", resources: {requests: {cpu: 20m}}, `+
		`command: [/usr/local/bin/podserver, serve, "--name=$(POD)", --version=%s, "%s"], `+
		`env: [{name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}], %s}`, marker, strings.ReplaceAll(servers, " ", `", "`), fields)
}

// renderDaemonSet returns a pod on each node, with the label app=name.
func renderDaemonSet(name, container string) string {
	return fmt.Sprintf(`
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: %[1]s}
spec:
  selector: {matchLabels: {app: %[1]s}}
  template:
    metadata: {labels: {app: %[1]s}}
    spec: {terminationGracePeriodSeconds: 1, containers: [%[2]s]}
---
`, name, container)
}

// renderPod returns a pod on a node, with the label app=app.
func renderPod(name, app, node, container string) string {
	return fmt.Sprintf(`
apiVersion: v1
kind: Pod
metadata: {name: %s, labels: {app: %s}}
spec: {nodeName: %s, terminationGracePeriodSeconds: 1, containers: [%s]}
---
`, name, app, node, container)
}

// renderService returns a Service for the pods with the label app=app. spec holds its other fields.
func renderService(name, app, spec string) string {
	return fmt.Sprintf(`
apiVersion: v1
kind: Service
metadata: {name: %s}
spec: {selector: {app: %s}, %s}
---
`, name, app, spec)
}

// httpPort is the field of a Service that leads from port 80 to an HTTP server on 8080.
const httpPort = "ports: [{name: http, port: 80, targetPort: 8080}]"

// renderEcho returns the Service echo with a pod on each node, which serves HTTP and raw TCP.
func renderEcho() string {
	return renderDaemonSet("echo", renderContainer("http:8080 tcp:7000", "")) +
		renderService("echo", "echo", "ports: [{name: http, port: 80, targetPort: 8080}, {name: lines, port: 7000}]")
}

// describeResponses sends requests over new connections. It returns "" if all succeed with this transport, and exactly
// these servers (pod:port) respond. Otherwise it returns a message.
func (c *cluster) describeResponses(ctx context.Context, caller *corev1.Pod, url string, want transport, servers []string) string {
	// kube-proxy chooses at random. It misses one of three servers in fewer than one in a million runs.
	const requests = 40
	var tally answer.Tally
	if err := c.tryPodserver(ctx, caller, &tally, "get", "-n", fmt.Sprint(requests), "-c=8", "-keepalive=false", url); err != nil {
		return err.Error()
	}
	got := sortedKeys(tally.Answers)
	for i := range got {
		got[i] = strings.TrimPrefix(got[i], "200 ")
	}
	if !slices.Equal(got, slices.Sorted(slices.Values(servers))) {
		return fmt.Sprintf("%s from %s: %v, want responses from %v", url, caller.Name, tally.Answers, servers)
	}
	if problem := describeTransport(tally, caller, want); problem != "" {
		return fmt.Sprintf("%s from %s: %s", url, caller.Name, problem)
	}
	return ""
}

// describeTransport returns "" if the servers have seen the caller's identity in every request (mutual TLS) or in
// none (plaintext). Otherwise it returns a message.
func describeTransport(tally answer.Tally, caller *corev1.Pod, want transport) string {
	identified := 0
	for xfcc, n := range tally.Callers {
		if strings.Contains(xfcc, "URI=spiffe://aether.internal/ns/"+caller.Namespace+"/sa/"+caller.Spec.ServiceAccountName) {
			identified += n
		}
	}
	if want == mutualTLS && identified != tally.Requests || want == plaintext && len(tally.Callers) > 0 {
		return fmt.Sprintf("%d requests had the callers %v, want %s", tally.Requests, tally.Callers, want)
	}
	return ""
}

// awaitResponses waits until describeResponses finds no difference.
func (c *cluster) awaitResponses(t *testing.T, caller *corev1.Pod, url string, want transport, servers ...string) {
	t.Helper()
	wait.Within(t, waitTimeout, func() string { return c.describeResponses(t.Context(), caller, url, want, servers) })
}

// listServers returns pod:port for each pod.
func listServers(pods []corev1.Pod, port int) []string {
	all := make([]string, len(pods))
	for i := range pods {
		all[i] = fmt.Sprintf("%s:%d", pods[i].Name, port)
	}
	return all
}

// echoApp is the smallest application that uses the mesh for Kubernetes Services: the pods of the Service echo, which
// call each other.
type echoApp struct {
	*cluster
	namespace string
}

// startEcho creates a labeled namespace with the application.
func (c *cluster) startEcho(t *testing.T, namespace string) echoApp {
	t.Helper()
	e := echoApp{newScenario(t, namespace), namespace}
	c.setServicesLabel(t, namespace, mutualTLS)
	c.apply(t, namespace, renderEcho())
	return e
}

// awaitTransport waits until each pod reaches both pods through the Service with this transport, and returns the pods.
func (e echoApp) awaitTransport(t *testing.T, want transport) []corev1.Pod {
	t.Helper()
	pods := e.awaitPods(t, e.namespace, "app=echo", nodes)
	for i := range pods {
		e.awaitResponses(t, &pods[i], "http://echo/", want, listServers(pods, 8080)...)
	}
	return pods
}

// startLoad makes the pods call the Service and each other's addresses, over new and persistent connections. The
// returned function stops them, and fails the test unless every call has succeeded with mutual TLS.
func (e echoApp) startLoad(t *testing.T) (stop func()) {
	t.Helper()
	pods := e.awaitTransport(t, mutualTLS)
	packets := startCapture(t)
	loads := make(load.Group, len(pods))
	for i := range pods {
		other := pods[(i+1)%len(pods)].Status.PodIP
		loads[i] = load.Call(t, e.enterPod(&pods[i]), "post://echo?rate=4", "post://echo?rate=4&fresh=true", "tcp://echo:7000?rate=1",
			"tcp://echo:7000?rate=10&hold=1h&every=1s&calls=4", "tcp://"+other+":7000?rate=1&hold=1h&every=1s&calls=1")
	}
	loads.AwaitCalls(t, 10)
	return func() {
		t.Helper()
		loads.AwaitCalls(t, 10)
		loads.Stop(t, load.Want{})
		packets.wantOnly(t, 0, pods, pods, mutualTLS)
	}
}
