package node

import (
	"flag"
	"fmt"
	"regexp"
	"syscall"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/scripts/harness/load"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// For a long run, use -args -restarts=20 -requests=50000.
var (
	restarts = flag.Int("restarts", 2, "TestDeletesOverRestarts: how often the registrar is restarted")
	requests = flag.Int("requests", 2000, "TestDeletesOverRestarts: how many requests are sent at least")
)

// rollout replaces pods of payments, the oldest first.
type rollout struct {
	node    *node.Node
	pods    []*node.Pod
	servers []*node.Process // of all pods, including deleted ones
}

func (r *rollout) addReplica(t *testing.T) {
	t.Helper()
	p := addPod(t, r.node, paymentsPod(fmt.Sprintf("payments-%d", len(r.servers)+1), "8080", "http:8080"))
	r.pods, r.servers = append(r.pods, p), append(r.servers, p.Servers()...)
}

// takeOldest removes the oldest pod from the list, for the caller to delete.
func (r *rollout) takeOldest() *node.Pod {
	p := r.pods[0]
	r.pods = r.pods[1:]
	return p
}

// removePod deletes a pod whose server responds to the requests that it has read, and closes no connection before DEL
// has returned.
func removePod(t *testing.T, p *node.Pod) {
	t.Helper()
	if err := p.Del(t.Context()); err != nil {
		t.Errorf("delete %s: %v", p.Spec.Name, err)
	}
	if err := p.Delete(t.Context()); err != nil {
		t.Errorf("end %s: %v", p.Spec.Name, err)
	}
}

// Pods whose callers keep connections are deleted right before the registrar restarts, while
// it is down, and right after its restart, whether it was killed or terminated. No request
// fails or hangs, and none is delivered twice.
func TestDeletesOverRestarts(t *testing.T) {
	n := startNode(t, node.Options{})
	r := &rollout{node: n}
	for range 3 {
		r.addReplica(t)
	}
	client := addClient(t, n, "client")
	waitHealthy(t, n, 8080, 3)
	numbered := sendNumbered(t, client)
	for i := range *restarts {
		removePod(t, r.takeOldest())
		r.addReplica(t)
		waitHealthy(t, n, 8080, 3)
		signal := []syscall.Signal{syscall.SIGKILL, syscall.SIGTERM}[i%2]
		if err := n.Registrar.Signal(signal); err != nil {
			t.Fatal(err)
		}
		p, done := r.takeOldest(), make(chan struct{})
		go func() {
			defer close(done)
			removePod(t, p)
		}()
		if err := n.Registrar.Stop(t.Context()); err != nil {
			t.Fatal(err)
		}
		if err := n.StartRegistrar(t.Context()); err != nil {
			t.Fatal(err)
		}
		removePod(t, r.takeOldest())
		<-done
		if err := n.WaitReady(t.Context()); err != nil {
			t.Fatal(err)
		}
		r.addReplica(t)
		r.addReplica(t)
		waitHealthy(t, n, 8080, 3)
	}
	delivered := map[string]int{}
	wait.Within(t, 10*time.Minute, func() string {
		delivered = r.deliveryCounts()
		if len(delivered) < *requests {
			return fmt.Sprintf("%d of %d requests so far", len(delivered), *requests)
		}
		return ""
	})
	numbered.Stop(t, fromPayments())
	r.wantSingleDeliveries(t)
}

// Without a registrar, DEL of a pod resets its callers' connections between two requests, and they connect to other
// pods. Envoy has a connection to the pod for each worker. On each connection, only the request sent at the moment of
// the reset may fail. The pod may have received it, so Envoy does not retry it.
func TestDeleteWithoutRegistrar(t *testing.T) {
	const workers = 2
	n := startNode(t, node.Options{Workers: workers})
	r := &rollout{node: n}
	for range 3 {
		r.addReplica(t)
	}
	client := addClient(t, n, "client")
	waitHealthy(t, n, 8080, 3)
	numbered := sendNumbered(t, client)
	reached := func(count int) {
		t.Helper()
		wait.Within(t, time.Minute, func() string {
			if got := len(r.deliveryCounts()); got < count {
				return fmt.Sprintf("%d of %d requests so far", got, count)
			}
			return ""
		})
	}
	reached(200)
	if err := n.Registrar.Kill(); err != nil {
		t.Fatal(err)
	}
	removePod(t, r.takeOldest())
	reached(len(r.deliveryCounts()) + 500)
	numbered.Stop(t, load.Want{From: []string{"payments-*"}, Failures: map[string]int{"503": workers}})
	r.wantSingleDeliveries(t)
}

// sendNumbered sends requests that the servers' logs can tell apart, over eight persistent connections.
func sendNumbered(t *testing.T, from *node.Pod) *load.Load {
	t.Helper()
	return load.Get(t, from, "-c", "8", "-rate", "250", "-numbered", "http://payments.aether.internal/")
}

// wantSingleDeliveries fails the test if a request has reached the servers more than once.
func (r *rollout) wantSingleDeliveries(t *testing.T) {
	t.Helper()
	for number, times := range r.deliveryCounts() {
		if times > 1 {
			t.Errorf("request %s was delivered %d times", number, times)
		}
	}
}

var requestNumber = regexp.MustCompile(`msg=request .* path=/(\d+)`)

// deliveryCounts returns how often each request reached a server.
func (r *rollout) deliveryCounts() map[string]int {
	out := map[string]int{}
	for _, server := range r.servers {
		for _, match := range requestNumber.FindAllStringSubmatch(server.Log(), -1) {
			out[match[1]]++
		}
	}
	return out
}
