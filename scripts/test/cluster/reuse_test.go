package cluster

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/portolan-mesh/portolan/scripts/harness/load"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// reusePod returns a pod of a service, on node1.
func reusePod(service, name string) string {
	return fmt.Sprintf(`
apiVersion: v1
kind: Pod
metadata:
  name: %[2]s
  annotations: {endpoint.aether.io/ports: "8080,9090=h2", endpoint.aether.io/service: %[1]s}
spec:
  nodeSelector: {kubernetes.io/hostname: node1}
  terminationGracePeriodSeconds: 2
  containers:
  - {name: app, image: "portolan/podserver:lab", command: [/usr/local/bin/podserver, serve, --name=%[2]s, "http:8080", "h2:9090"]}
---
`, service, name)
}

// A pod of another service gets the address of a deleted pod while node2 is cut off from
// the API server. No request reaches the wrong pod, and none fails.
func TestAddressReuse(t *testing.T) {
	const namespace = "reuse"
	c := newScenario(t, namespace)
	c.apply(t, namespace, reusePod("first", "first-a")+reusePod("first", "first-b")+clients)
	callers := c.awaitPods(t, namespace, "app=client", nodes)
	address := c.awaitAddress(t, namespace, "first-a")
	stays := c.awaitAddress(t, namespace, "first-b")
	c.awaitServing(t, namespace, "first", 2)
	urls := []string{"http://first.reuse.aether.internal/", "http://first.reuse.aether.internal:9090/"}
	for i := range callers {
		if n, answers := failedResponses(c.sendRequests(t, &callers[i], append([]string{"-n", "10"}, urls...)...)); n != 0 {
			t.Fatalf("%s: %v", callers[i].Name, answers)
		}
	}
	near, far := podOnNode(t, callers, "node1"), podOnNode(t, callers, "node2")
	loads := load.Group{c.startLoad(t, near, 50, urls...)}

	// Drop all traffic between clients on node2 and the API server. The output rule runs after the Service's address
	// is translated, and the input rule before it is translated back. The API server can still call node2's kubelet,
	// which kubectl exec needs.
	c.inNode(t, "node2", "nft", `
add table inet cut
add chain inet cut output { type filter hook output priority 100; }
add rule inet cut output tcp dport 6443 drop
add chain inet cut input { type filter hook prerouting priority -300; }
add rule inet cut input tcp sport 6443 drop
`)
	reconnect := func(ctx context.Context) error {
		return c.nodeCommand(ctx, "node2", "nft", "delete table inet cut").Run()
	}
	t.Cleanup(func() { _ = reconnect(context.WithoutCancel(t.Context())) })

	if err := c.client.CoreV1().Pods(namespace).Delete(t.Context(), "first-a", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	wait.Within(t, waitTimeout, func() string {
		_, err := c.client.CoreV1().Pods(namespace).Get(t.Context(), "first-a", metav1.GetOptions{})
		if got := c.listAttachments(t, 1, namespace, "first-a"); !apierrors.IsNotFound(err) || len(got) != 0 {
			return fmt.Sprintf("first-a still exists: %v, attachments %v", err, got)
		}
		return ""
	})
	// Start this load only now. node2 did not know that first-a was terminating, and
	// Envoy does not retry a request that it has sent to an application which closes the
	// connection.
	loads = append(loads, c.startLoad(t, far, 50, urls...))
	// host-local allocates the address after the last one.
	c.inNode(t, "node1", "sh", "-c", "printf %s "+netip.MustParseAddr(address).Prev().String()+" > /var/lib/cni/networks/lab/last_reserved_ip.0")
	c.apply(t, namespace, reusePod("second", "second"))
	if got := c.awaitAddress(t, namespace, "second"); got != address {
		t.Fatalf("second has the address %s, want first-a's %s", got, address)
	}
	// The bridge plugin does not announce a new pod. Without the mesh too, its neighbors keep the old MAC address for up to 45 seconds.
	c.inNode(t, "node1", "sh", "-c", `for n in /run/netns/*; do nsenter --net="$n" ip neighbor flush to `+address+`; done; true`)
	wait.Within(t, waitTimeout, func() string {
		s, err := c.registrarStatus(t.Context(), 1)
		if err != nil {
			return err.Error()
		}
		return s.describeUnhealthy(namespace+"/second", 1)
	})
	tally := c.sendRequests(t, near, "-n", "40", "http://second.reuse.aether.internal/", "http://second.reuse.aether.internal:9090/")
	if want := []string{"200 second:8080", "200 second:9090"}; !slices.Equal(sortedKeys(tally.Answers), want) {
		t.Errorf("node1: got %v of second, want %v", tally.Answers, want)
	}
	logChecked(t, "node1: second has first-a's address %s and gets all its requests", address)

	clusters, err := c.envoyClusters(t.Context(), 2)
	if err != nil {
		t.Fatal(err)
	}
	const cluster = "first.reuse.aether.internal"
	if stale := clusters[cluster]; !slices.ContainsFunc(stale, func(a string) bool { return strings.HasPrefix(a, address) }) {
		t.Fatalf("node2's Envoy has %v in %s, want the stale endpoint %s", stale, cluster, address)
	}
	tally = c.sendRequests(t, far, append([]string{"-n", "100", "-c", "4"}, urls...)...)
	if want := []string{"200 first-b:8080", "200 first-b:9090"}; !slices.Equal(sortedKeys(tally.Answers), want) {
		t.Errorf("node2 with a stale endpoint: got %v of first, want %v", tally.Answers, want)
	}
	logChecked(t, "node2: first still has the endpoint %s, which is now second's: %d requests, all answered by first-b", address, tally.Requests)

	if err := reconnect(t.Context()); err != nil {
		t.Fatal(err)
	}
	wait.Within(t, waitTimeout, func() string {
		for i := 1; i <= nodes; i++ {
			clusters, err := c.envoyClusters(t.Context(), i)
			if err != nil {
				return err.Error()
			}
			if got := clusters[cluster]; !slices.Equal(got, []string{stays}) {
				return fmt.Sprintf("node%d's Envoy has %v in %s, want %s", i, got, cluster, stays)
			}
		}
		return c.unhealthyAnywhere(t.Context(), namespace+"/second", 1)
	})
	meanwhile := loads.Stop(t, load.Want{From: []string{"first-*"}})
	logChecked(t, "%d requests to first in the meantime, none failed, none went to second: %v", meanwhile.Requests, meanwhile.Answers)
}
