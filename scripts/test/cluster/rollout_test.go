package cluster

import (
	"context"
	"flag"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/scripts/harness/answer"
	"github.com/portolan-mesh/portolan/scripts/harness/load"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const (
	registrars = "app.kubernetes.io/name=portolan-registrar"
	// perNode is the number of requests per second from each client.
	perNode = 100
	// stopRegistrars is a patch of the DaemonSet that removes the registrars from all nodes.
	// Deleting the DaemonSet would uninstall the plugin.
	stopRegistrars  = `{"spec":{"template":{"spec":{"nodeSelector":{"kubetest.test/nowhere":"true"}}}}}`
	startRegistrars = `{"spec":{"template":{"spec":{"nodeSelector":null}}}}`
)

// absence is how long no registrar runs. The default exceeds every 15-second timeout of the mesh.
var absence = flag.Duration("kubetest.absence", 20*time.Second, "how long no registrar runs in TestWithoutRegistrars")

// serverPod returns a pod whose account and service have the pod's name.
func serverPod(name, ports string) string {
	return fmt.Sprintf(`
apiVersion: v1
kind: ServiceAccount
metadata: {name: %[1]s}
---
apiVersion: v1
kind: Pod
metadata:
  name: %[1]s
  labels: {app: %[1]s}
  annotations: {endpoint.aether.io/ports: %[2]q}
spec:
  serviceAccountName: %[1]s
  terminationGracePeriodSeconds: 2
  containers:
  - {name: app, image: "portolan/podserver:lab", command: [/usr/local/bin/podserver, serve, --name=%[1]s, "http:8080", "h2:9090", "http:7000"]}
---
`, name, ports)
}

// During a rollout of the registrars no request fails, including first requests to
// services, and the new registrars write no ServiceEndpoint.
func TestRolledRegistrar(t *testing.T) {
	const namespace = "rolled"
	c := newScenario(t, namespace)
	c.apply(t, namespace, paymentsApp)
	var firsts []string
	for i := range 6 {
		name := fmt.Sprintf("first%d", i)
		firsts = append(firsts, name)
		c.apply(t, namespace, serverPod(name, "8080"))
	}
	callers := c.awaitPods(t, namespace, "app=client", nodes)
	c.awaitPods(t, namespace, "app=payments", 2)
	c.awaitServing(t, namespace, "payments", 2)
	for _, name := range firsts {
		c.awaitServing(t, namespace, name, 1)
	}
	loads := c.loadPayments(t, namespace, callers, perNode) // a lower rate could miss a short gap
	old := c.awaitPods(t, meshNamespace, registrars, nodes)
	c.kubectl(t, "-n", meshNamespace, "rollout", "restart", "daemonset/portolan-registrar")
	asked := 0
	for _, name := range firsts { // spread over the rollout
		wait.Within(t, waitTimeout, func() string { return c.notReplaced(t.Context(), registrars, old, asked*2/len(firsts)) })
		for i := range callers {
			c.wantReachable(t, &callers[i], name, namespace)
		}
		asked++
	}
	wait.Within(t, waitTimeout, func() string { return c.notReplaced(t.Context(), registrars, old, nodes) })
	c.awaitPods(t, meshNamespace, registrars, nodes)
	loads.Stop(t, load.Want{})
	for i := 1; i <= nodes; i++ {
		// No pod has changed, so any write would publish a wrong state to all nodes.
		if writes, _ := c.sumMetric(t, i, "portolan_registry_api_writes_total"); writes != 0 {
			t.Errorf("node%d: the new registrar has written %v ServiceEndpoints", i, writes)
		}
	}
	logChecked(t, "both registrars were replaced and wrote nothing; meanwhile %d names were looked up and requested for the first time from each node", asked)
}

// notReplaced returns "" if at least want of the old pods with this selector no longer exist, and a message otherwise.
func (c *cluster) notReplaced(ctx context.Context, selector string, old []corev1.Pod, want int) string {
	now, err := c.listPods(ctx, meshNamespace, selector)
	if err != nil {
		return err.Error()
	}
	gone := 0
	for i := range old {
		if !slices.ContainsFunc(now, func(p corev1.Pod) bool { return p.UID == old[i].UID }) {
			gone++
		}
	}
	if gone < want {
		return fmt.Sprintf("%d of %d pods of %s are replaced", gone, want, selector)
	}
	return ""
}

// loadPayments makes every client send requests to both ports of payments, each over a new connection and therefore
// with a new DNS lookup.
func (c *cluster) loadPayments(t *testing.T, namespace string, callers []corev1.Pod, perSecond int) load.Group {
	t.Helper()
	urls := []string{"http://payments." + namespace + ".aether.internal/", "http://payments." + namespace + ".aether.internal:9090/"}
	loads := make(load.Group, len(callers))
	for i := range callers {
		if n, answers := failedResponses(c.sendRequests(t, &callers[i], urls...)); n != 0 {
			t.Fatalf("%s: %v", callers[i].Name, answers)
		}
		loads[i] = c.startLoad(t, &callers[i], perSecond, append([]string{"-keepalive=false"}, urls...)...)
	}
	return loads
}

// wantReachable resolves a service's hostname and sends it a request, with a timeout longer than a registrar restart.
func (c *cluster) wantReachable(t *testing.T, client *corev1.Pod, service, namespace string) {
	t.Helper()
	name := service + "." + namespace + ".aether.internal"
	var dns answer.DNS
	if c.runPodserver(t, client, &dns, "lookup", name); dns.Rcode != "NOERROR" || len(dns.Addresses) == 0 {
		t.Errorf("%s: lookup of %s: %+v", client.Spec.NodeName, name, dns)
	}
	if n, answers := failedResponses(c.sendRequests(t, client, "-timeout=30s", "http://"+name+"/")); n != 0 {
		t.Errorf("%s: %s: %v", client.Spec.NodeName, name, answers)
	}
}

// Without registrars, no request between running pods fails, unmeshed pods and pods of a bypassed namespace start, and
// pods of the mesh can be deleted. New pods of the mesh wait, with an event that gives the reason, and start when the
// registrars run again. So do the pods of a namespace with an access rule, although only a label brings them into the
// mesh.
func TestWithoutRegistrars(t *testing.T) {
	const namespace, bypassed = "outage", "kube-system"
	c := newScenario(t, namespace)
	c.apply(t, namespace, paymentsApp)
	callers := c.awaitPods(t, namespace, "app=client", nodes)
	servers := c.awaitPods(t, namespace, "app=payments", 2)
	c.apply(t, namespace, serverPod("deleted", "8080"))
	protected := c.createProtectedNamespace(t, namespace+"-protected")
	c.awaitPods(t, namespace, "app=deleted", 1)
	c.awaitServing(t, namespace, "payments", 2)
	c.awaitServing(t, namespace, "deleted", 1)
	loads := c.loadPayments(t, namespace, callers, scaleRate(perNode))

	t.Cleanup(func() { // the next test needs the registrars
		if _, err := c.kubectlInput(context.WithoutCancel(t.Context()), "", "-n", meshNamespace, "patch", "daemonset/portolan-registrar", "--patch", startRegistrars); err != nil {
			t.Error(err)
		}
	})
	c.kubectl(t, "-n", meshNamespace, "patch", "daemonset/portolan-registrar", "--patch", stopRegistrars)
	c.awaitPods(t, meshNamespace, registrars, 0)
	begin := time.Now()
	c.apply(t, namespace, serverPod("meshed", "8080"))
	c.apply(t, namespace, barePod("unmeshed", nil))
	c.apply(t, protected, barePod("labeled", nil))
	meshed := map[string]string{"endpoint.aether.io/ports": "8080"}
	c.apply(t, bypassed, barePod("kubetest-bypassed", meshed))
	t.Cleanup(func() {
		ctx := context.WithoutCancel(t.Context())
		if _, err := c.kubectlInput(ctx, "", "-n", bypassed, "delete", "pod", "kubetest-bypassed"); err != nil {
			t.Error(err)
		}
	})
	c.awaitPods(t, namespace, "app=unmeshed", 1)
	c.awaitPods(t, bypassed, "app=kubetest-bypassed", 1)
	event := c.awaitEvent(t, namespace, "meshed", "FailedCreatePodSandBox", "portolan")
	logChecked(t, "without a registrar an unmeshed pod and one of %s run; the meshed one waits with the event: %s", bypassed, event)
	event = c.awaitEvent(t, protected, "labeled", "FailedCreatePodSandBox", "registrar is unavailable")
	logChecked(t, "the pod of the namespace with a rule waits with the event: %s", event)
	for i := range callers {
		c.wantReachable(t, &callers[i], "payments", namespace)
	}
	c.kubectl(t, "-n", namespace, "delete", "--wait", "--timeout=60s", "pod", "deleted")
	wait.Within(t, *absence+waitTimeout, func() string {
		if since := time.Since(begin); since < *absence {
			return fmt.Sprintf("without registrars for only %v", since)
		}
		return ""
	})
	for in, app := range map[string]string{namespace: "meshed", protected: "labeled"} {
		if pods, err := c.listPods(t.Context(), in, "app="+app); err != nil || len(pods) != 1 || isReady(&pods[0]) {
			t.Errorf("the %s pod did not wait: %v, %v", app, describeUnready(pods), err)
		}
	}
	c.kubectl(t, "-n", meshNamespace, "patch", "daemonset/portolan-registrar", "--patch", startRegistrars)
	c.awaitPods(t, meshNamespace, registrars, nodes)
	meshedPods := c.awaitPods(t, namespace, "app=meshed", 1)
	labeled := c.awaitPods(t, protected, "app=labeled", 1)[0]
	awaitAdmitted(t, plainCall{c.clientOnNode(labeled.Spec.NodeName), labeled.Status.PodIP + ":8080"}) // like a probe
	wantRefused(t, plainCall{c.clientOutside(), labeled.Status.PodIP + ":8080"})
	c.awaitServing(t, namespace, "meshed", 1)
	wait.Within(t, waitTimeout, func() string {
		return c.attachmentsDiffer(t.Context(), namespace, slices.Concat(callers, servers, meshedPods))
	})
	for i := range callers {
		c.wantReachable(t, &callers[i], "meshed", namespace)
	}
	loads.Stop(t, load.Want{})
	logChecked(t, "the meshed pod started with the registrars, %v after they had stopped, and nothing is left of the pod that was deleted meanwhile", time.Since(begin).Round(time.Second))
}

// barePod returns a pod with a server on 8080 and its namespace's default account.
func barePod(name string, annotations map[string]string) string {
	var lines strings.Builder
	for key, value := range annotations {
		fmt.Fprintf(&lines, "\n    %s: %q", key, value)
	}
	if lines.Len() == 0 {
		lines.WriteString(" {}")
	}
	return fmt.Sprintf(`
apiVersion: v1
kind: Pod
metadata:
  name: %[1]s
  labels: {app: %[1]s}
  annotations:%[2]s
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - {name: app, image: "portolan/podserver:lab", command: [/usr/local/bin/podserver, serve, --name=%[1]s, "http:8080"]}
`, name, lines.String())
}

// awaitEvent waits for an event of a pod whose message contains part, and returns the
// message.
func (c *cluster) awaitEvent(t *testing.T, namespace, pod, reason, part string) string {
	t.Helper()
	var message string
	wait.Within(t, waitTimeout, func() string {
		list, err := c.client.CoreV1().Events(namespace).List(t.Context(), listOptions("involvedObject.name="+pod))
		if err != nil {
			return err.Error()
		}
		seen := make([]string, 0, len(list.Items))
		for i := range list.Items {
			e := &list.Items[i]
			if e.Reason == reason && strings.Contains(e.Message, part) {
				message = e.Message
				return ""
			}
			seen = append(seen, e.Reason+": "+e.Message)
		}
		return fmt.Sprintf("%s has no event %s with %q: %q", pod, reason, part, seen)
	})
	return message
}

// A running pod's ports follow its annotation. An invalid value changes nothing and is
// reported by an event.
func TestChangedPorts(t *testing.T) {
	t.Parallel()
	const namespace = "changed"
	c := newScenario(t, namespace)
	c.apply(t, namespace, clients+"---\n"+serverPod("payments", "8080,9090=h2"))
	callers := c.awaitPods(t, namespace, "app=client", nodes)
	before := c.awaitPods(t, namespace, "app=payments", 1)[0]
	c.awaitServing(t, namespace, "payments", 1)
	url := "http://payments." + namespace + ".aether.internal"
	loads := make(load.Group, len(callers))
	for i := range callers {
		if n, answers := failedResponses(c.sendRequests(t, &callers[i], url+":8080/", url+":9090/")); n != 0 {
			t.Fatalf("%s: %v", callers[i].Name, answers)
		}
		loads[i] = c.startLoad(t, &callers[i], scaleRate(perNode), "-keepalive=false", url+":8080/")
	}
	annotate := func(ports string) {
		c.kubectl(t, "-n", namespace, "annotate", "--overwrite", "pod", "payments", "endpoint.aether.io/ports="+ports)
	}
	annotate("8080,7000")
	for i := range callers {
		wait.Within(t, waitTimeout, func() string {
			added, removed := c.sendRequests(t, &callers[i], url+":7000/"), c.sendRequests(t, &callers[i], url+":9090/")
			if n, _ := failedResponses(added); n != 0 || removed.Answers["503"] != 1 {
				return fmt.Sprintf("%s: 7000 answers %v, 9090 %v", callers[i].Spec.NodeName, added.Answers, removed.Answers)
			}
			return ""
		})
	}
	c.awaitSet(t, namespace, "7000,8080")
	logChecked(t, "7000 was added and 9090 removed by kubectl annotate")

	annotate("8080,99999")
	event := c.awaitEvent(t, namespace, "payments", "InvalidAnnotation", "99999")
	c.awaitSet(t, namespace, "7000,8080")
	for i := range callers {
		if n, answers := failedResponses(c.sendRequests(t, &callers[i], url+":7000/", url+":8080/")); n != 0 {
			t.Errorf("%s after the invalid change: %v", callers[i].Spec.NodeName, answers)
		}
	}
	logChecked(t, "an invalid value keeps the ports and is reported: %s", event)
	loads.Stop(t, load.Want{})
	after := c.awaitPods(t, namespace, "app=payments", 1)[0]
	if containerID(&after) != containerID(&before) {
		t.Error("the pod was restarted")
	}
}

// awaitSet waits until the only ServiceEndpoint of a namespace has these ports, all healthy.
func (c *cluster) awaitSet(t *testing.T, namespace, ports string) {
	t.Helper()
	wait.Within(t, waitTimeout, func() string {
		all, err := c.listEndpoints(t.Context(), namespace)
		if err != nil {
			return err.Error()
		}
		if len(all) != 1 || all[0].Spec.Ports != ports || all[0].Spec.Health != "Healthy" || len(all[0].Spec.PortHealth) != 0 {
			return fmt.Sprintf("ServiceEndpoints %+v, want one with the ports %s", all, ports)
		}
		return ""
	})
}
