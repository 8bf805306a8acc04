package cluster

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/portolan-mesh/portolan/scripts/harness/load"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// statefulApp is a StatefulSet of one pod on node1, which responds with its UID.
const statefulApp = `
apiVersion: v1
kind: ServiceAccount
metadata: {name: db}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  serviceName: db
  replicas: 1
  selector: {matchLabels: {app: db}}
  template:
    metadata:
      labels: {app: db}
      annotations: {endpoint.aether.io/ports: "8080,9090=h2"}
    spec:
      serviceAccountName: db
      nodeSelector: {kubernetes.io/hostname: node1}
      terminationGracePeriodSeconds: 120
      containers:
      - name: app
        image: portolan/podserver:lab
        command: [/usr/local/bin/podserver, serve, --name=$(ID), "http:8080", "h2:9090"]
        env: [{name: ID, valueFrom: {fieldRef: {fieldPath: metadata.uid}}}]
---
` + clients

// A StatefulSet recreates a pod with the same name while its old sandbox still exists.
// The late DEL of the old sandbox does not affect the new pod.
func TestRecreated(t *testing.T) {
	t.Parallel()
	const namespace = "recreated"
	c := newScenario(t, namespace)
	c.apply(t, namespace, statefulApp)
	callers := c.awaitPods(t, namespace, "app=client", nodes)
	old := c.awaitPods(t, namespace, "app=db", 1)[0]
	c.awaitServing(t, namespace, "db", 1)
	urls := []string{"http://db.recreated.aether.internal/", "http://db.recreated.aether.internal:9090/"}
	for i := range callers {
		if n, answers := failedResponses(c.sendRequests(t, &callers[i], urls...)); n != 0 {
			t.Fatalf("%s: %v", callers[i].Name, answers)
		}
	}
	before := c.listAttachments(t, 1, namespace, "db-0")

	// While its shim is stopped, the old container does not exit, so the kubelet deletes the sandbox late.
	sandbox := strings.TrimSuffix(before[0], "-eth0")
	if err := c.signalShim(t.Context(), "node1", sandbox, "STOP"); err != nil {
		t.Fatal(err)
	}
	resume := func(ctx context.Context) error { return c.signalShim(ctx, "node1", sandbox, "CONT") }
	t.Cleanup(func() { _ = resume(context.WithoutCancel(t.Context())) })
	err := c.client.CoreV1().Pods(namespace).Delete(t.Context(), old.Name, metav1.DeleteOptions{GracePeriodSeconds: new(int64)})
	if err != nil {
		t.Fatal(err)
	}
	recreated := c.awaitPods(t, namespace, "app=db", 1)
	if recreated[0].UID == old.UID || recreated[0].Name != old.Name {
		t.Fatalf("pod %s %s came after %s %s, want the same name and another UID", recreated[0].Name, recreated[0].UID, old.Name, old.UID)
	}
	wait.Within(t, waitTimeout, func() string { return c.viewsDiffer(t.Context(), namespace, "db", recreated) })
	both := c.listAttachments(t, 1, namespace, "db-0")
	if len(both) != 2 || !slices.Contains(both, before[0]) {
		t.Fatalf("node1 has the attachments %v of db-0, want the old one %v and a new one: the DEL is not late", both, before)
	}
	object := c.endpointUIDs(t, namespace)
	logChecked(t, "%s was recreated (%s -> %s) beside its old sandbox: every view has only the new one", old.Name, old.Status.PodIP, recreated[0].Status.PodIP)

	var loads load.Group
	log := c.followLog(t, &recreated[0])
	for i := range callers {
		path := fmt.Sprint("load-", i)
		loads = append(loads, c.startLoad(t, &callers[i], 50, urls[0]+path, urls[1]+path))
		log.awaitRequest(t, "/"+path)
	}
	if err := resume(t.Context()); err != nil {
		t.Fatal(err)
	}
	wait.Within(t, waitTimeout, func() string {
		if got := c.listAttachments(t, 1, namespace, "db-0"); len(got) != 1 || got[0] == before[0] {
			return fmt.Sprintf("node1 has the attachments %v of db-0, want only the new one", got)
		}
		return ""
	})
	for i := range callers {
		want := []string{"200 " + string(recreated[0].UID) + ":8080", "200 " + string(recreated[0].UID) + ":9090"}
		if tally := c.sendRequests(t, &callers[i], append([]string{"-n", "20"}, urls...)...); !slices.Equal(sortedKeys(tally.Answers), want) {
			t.Errorf("%s: got %v, want %v", callers[i].Name, tally.Answers, want)
		}
		tally := loads[i].Stop(t, load.Want{From: []string{string(recreated[0].UID) + ":8080", string(recreated[0].UID) + ":9090"}})
		logChecked(t, "%s: %d requests during the old sandbox's DEL, all answered by the new pod", callers[i].Name, tally.Requests)
	}
	if got := c.endpointUIDs(t, namespace); !slices.Equal(got, object) {
		t.Errorf("the old sandbox's DEL changed the ServiceEndpoints %v to %v", object, got)
	}
	if text := c.viewsDiffer(t.Context(), namespace, "db", recreated); text != "" {
		t.Error(text)
	}
	logChecked(t, "after the late DEL every view still has the new pod, its ServiceEndpoint is the same object")
}

// signalShim sends a signal to the runtime's shim process of a sandbox.
func (c *cluster) signalShim(ctx context.Context, node, sandbox, signal string) error {
	const script = `found=1
for p in /proc/[0-9]*; do
  if tr '\0' ' ' < "$p/cmdline" | grep -q -- "-id $1 "; then kill "-$2" "${p#/proc/}" && found=0; fi
done 2> /dev/null
exit $found`
	if err := c.nodeCommand(ctx, node, "sh", "-c", script, "sh", sandbox, signal).Run(); err != nil {
		return fmt.Errorf("send %s to the shim of %s: %w", signal, sandbox, err)
	}
	return nil
}

// listAttachments returns the attachments of a pod name on a node.
func (c *cluster) listAttachments(t *testing.T, node int, namespace, pod string) []string {
	t.Helper()
	s, err := c.registrarStatus(t.Context(), node)
	if err != nil {
		t.Fatal(err)
	}
	var all []string
	for _, attachment := range s.Attachments {
		if attachment.Namespace == namespace && attachment.Pod == pod {
			all = append(all, attachment.Attachment)
		}
	}
	return all
}

// endpointUIDs returns the UIDs of the ServiceEndpoint objects of a namespace.
func (c *cluster) endpointUIDs(t *testing.T, namespace string) []string {
	t.Helper()
	objects, err := c.listEndpoints(t.Context(), namespace)
	if err != nil {
		t.Fatal(err)
	}
	var all []string
	for i := range objects {
		all = append(all, string(objects[i].UID))
	}
	slices.Sort(all)
	return all
}
