package cluster

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/portolan-mesh/portolan/scripts/harness/load"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// readinessApp is a pod of payments that serves both ports from the start.
const readinessApp = `
apiVersion: v1
kind: ServiceAccount
metadata: {name: payments}
---
apiVersion: v1
kind: Pod
metadata:
  name: steady
  annotations: {endpoint.aether.io/ports: "8080,9090=h2"}
spec:
  serviceAccountName: payments
  terminationGracePeriodSeconds: 2
  containers:
  - {name: app, image: "portolan/podserver:lab", command: [/usr/local/bin/podserver, serve, --name=steady, "http:8080", "h2:9090"]}
---
` + clients

// latePods are a pod that does not listen on 9090 yet, and a pod whose readiness probe fails.
const latePods = `
apiVersion: v1
kind: Pod
metadata:
  name: late
  annotations: {endpoint.aether.io/ports: "8080,9090=h2"}
spec:
  serviceAccountName: payments
  terminationGracePeriodSeconds: 2
  containers:
  - {name: app, image: "portolan/podserver:lab", command: [/usr/local/bin/podserver, serve, --name=late, "http:8080"]}
---
apiVersion: v1
kind: Pod
metadata:
  name: unready
  annotations: {endpoint.aether.io/ports: "8080,9090=h2"}
spec:
  serviceAccountName: payments
  terminationGracePeriodSeconds: 2
  containers:
  - name: app
    image: portolan/podserver:lab
    command: [/usr/local/bin/podserver, serve, --name=unready, "http:8080", "h2:9090"]
    readinessProbe: {periodSeconds: 1, failureThreshold: 1, httpGet: {port: 8080, path: /status/500}}
`

// Each port of a pod gets requests as soon as the pod is Ready and the port listens, and no
// request fails meanwhile.
func TestReadiness(t *testing.T) {
	t.Parallel()
	const namespace = "readiness"
	c := newScenario(t, namespace)
	c.apply(t, namespace, readinessApp)
	callers := c.awaitPods(t, namespace, "app=client", nodes)
	urls := []string{"http://payments.readiness.aether.internal/", "http://payments.readiness.aether.internal:9090/"}
	c.awaitServing(t, namespace, "payments", 1)
	var loads load.Group
	for i := range callers {
		// Both nodes' Envoys get the clusters before endpoints change.
		if n, answers := failedResponses(c.sendRequests(t, &callers[i], urls...)); n != 0 {
			t.Fatalf("%s: %v", callers[i].Name, answers)
		}
		loads = append(loads, c.startLoad(t, &callers[i], scaleRate(50), urls...))
	}

	ctx, stop := context.WithCancel(t.Context())
	var group sync.WaitGroup
	views := make([]endpointHistory, nodes)
	for i := range views {
		group.Go(func() { views[i].watchStates(ctx, c, i+1, namespace) })
	}
	c.apply(t, namespace, latePods)
	late := c.awaitAddress(t, namespace, "late")
	unready := c.awaitAddress(t, namespace, "unready")
	awaitEndpoint := func(port string) {
		t.Helper()
		wait.Within(t, waitTimeout, func() string {
			for i := range views {
				if !slices.Contains(views[i].lastState(), port+" "+late) {
					return fmt.Sprintf("node%d: %s of late is no endpoint: %v", i+1, port, views[i].lastState())
				}
			}
			return ""
		})
	}
	awaitEndpoint("8080")
	second := c.kubectlCommand(t.Context(), "-n", namespace, "exec", "late", "--", "/usr/local/bin/podserver", "serve", "--name=late", "h2:9090")
	if err := second.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = second.Wait() }) // the canceled context has killed it
	awaitEndpoint("9090")
	wait.Within(t, waitTimeout, func() string {
		pod, err := c.client.CoreV1().Pods(namespace).Get(t.Context(), "unready", metav1.GetOptions{})
		if err != nil {
			return err.Error()
		}
		if len(pod.Status.ContainerStatuses) == 1 && pod.Status.ContainerStatuses[0].State.Running != nil {
			return ""
		}
		return "unready does not run"
	})
	// From now on the endpoints are final.
	for i := range callers {
		tally := c.sendRequests(t, &callers[i], append([]string{"-n", "40"}, urls...)...)
		want := []string{"200 late:8080", "200 late:9090", "200 steady:8080", "200 steady:9090"}
		if got := sortedKeys(tally.Answers); !slices.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", callers[i].Name, tally.Answers, want)
		}
	}
	stop()
	group.Wait()

	for i := range views {
		first := views[i].firstStateWith("8080 " + late)
		if first == nil {
			t.Errorf("node%d: 8080 of late was no endpoint", i+1)
		} else if slices.Contains(first, "9090 "+late) {
			t.Errorf("node%d: both ports of late were added together, want 9090 later: %v", i+1, first)
		}
		for _, set := range views[i].allStates() {
			if slices.ContainsFunc(set, func(entry string) bool { return strings.Contains(entry, unready) }) {
				t.Errorf("node%d: unready is in %v", i+1, set)
			}
		}
		logChecked(t, "node%d: late is an endpoint of 8080 first and of 9090 later, unready of none: %d states, %v", i+1, len(views[i].allStates()), views[i].allStates())
	}
	for i, l := range loads {
		tally := l.Stop(t, load.Want{})
		for answer := range tally.Answers {
			if strings.Contains(answer, "unready") {
				t.Errorf("%s: unready answered: %v", callers[i].Name, tally.Answers)
			}
		}
		logChecked(t, "%s: %d requests to both ports in the meantime, none failed: %v", callers[i].Name, tally.Requests, tally.Answers)
	}
}

// awaitAddress waits until a pod has an address and returns it.
func (c *cluster) awaitAddress(t *testing.T, namespace, name string) string {
	t.Helper()
	var address string
	wait.Within(t, waitTimeout, func() string {
		pod, err := c.client.CoreV1().Pods(namespace).Get(t.Context(), name, metav1.GetOptions{})
		if err != nil {
			return err.Error()
		}
		if address = pod.Status.PodIP; address == "" {
			return name + " has no address"
		}
		return ""
	})
	return address
}

// endpointHistory holds all observed states of payments' endpoints in one Envoy, in order. An entry is a port and an
// address.
type endpointHistory struct {
	mu     sync.Mutex
	states [][]string // guarded by mu
}

// watchStates records every state until ctx is canceled.
func (s *endpointHistory) watchStates(ctx context.Context, c *cluster, node int, namespace string) {
	for ctx.Err() == nil {
		s.recordState(s.readState(ctx, c, node, namespace))
		time.Sleep(pollInterval)
	}
}

// readState returns the current state, or nil on an error.
func (*endpointHistory) readState(ctx context.Context, c *cluster, node int, namespace string) []string {
	clusters, err := c.envoyClusters(ctx, node)
	if err != nil {
		return nil
	}
	var state []string
	for port, cluster := range map[string]string{"8080": "payments." + namespace + ".aether.internal", "9090": "payments." + namespace + ".aether.internal:9090"} {
		for _, address := range clusters[cluster] {
			state = append(state, port+" "+address)
		}
	}
	slices.Sort(state)
	return state
}

func (s *endpointHistory) recordState(state []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if state != nil && (len(s.states) == 0 || !slices.Equal(s.states[len(s.states)-1], state)) {
		s.states = append(s.states, state)
	}
}

func (s *endpointHistory) allStates() [][]string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.states)
}

// lastState returns the newest state.
func (s *endpointHistory) lastState() []string {
	all := s.allStates()
	if len(all) == 0 {
		return nil
	}
	return all[len(all)-1]
}

// firstStateWith returns the first state with an entry, or nil if there is none.
func (s *endpointHistory) firstStateWith(entry string) []string {
	for _, state := range s.allStates() {
		if slices.Contains(state, entry) {
			return state
		}
	}
	return nil
}
