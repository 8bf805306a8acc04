package main

import (
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/load"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
)

const (
	flooding         = "ops"
	floodConnections = "512"
	// floodPhase is how long the flood is measured.
	floodPhase = 10 * time.Second
	// neighborInterval is the pause between the neighbor's requests.
	neighborInterval = 20 * time.Millisecond
)

// floodBench has a client and a server in each of two namespaces.
type floodBench struct {
	*cluster

	tb          testing.TB
	neighbor    *caller
	neighborURL string
}

// floodSample is the result of one phase.
type floodSample struct {
	// latencies are the neighbor's, and rate is the flood's requests per second.
	latencies []time.Duration
	rate      float64
}

// measureFlood compares a neighbor's latency with and without a flood.
func measureFlood(tb testing.TB, r *rig) []measure.Figure {
	tb.Helper()
	b := &floodBench{cluster: startControlPlane(tb, r), tb: tb}
	b.CreateNamespace(tb, labeled, annotation.KeyServices)
	b.CreateNamespace(tb, flooding, annotation.KeyServices)
	b.startNode(tb, r, 2)
	client, url := b.addCaller(labeled)
	b.neighbor, b.neighborURL = newCaller(client.Netns, true), url
	flooder, target := b.addCaller(flooding)
	idle := b.sample(2 * time.Second)
	flood := load.Get(tb, flooder, "-c", floodConnections, target)
	flooded := b.sample(floodPhase)
	flood.Stop(tb, load.Want{})
	return []measure.Figure{{
		OK: true, What: "a neighbor's latency while a pod floods over " + floodConnections + " connections",
		Measured: flooded.describe(), Compared: "no flood (" + idle.describe() + ")", Aim: "none",
	}}
}

// addCaller adds a server with a Service, and returns a client that can call the Service's URL.
func (b *floodBench) addCaller(namespace string) (client *node.Pod, url string) {
	pod := b.AddPod(b.tb, b.node, node.PodSpec{Namespace: namespace, Name: "web", Servers: []node.Server{{Listen: []string{"http:8080"}}}}, "")
	service := b.CreateService(b.tb, namespace, "web", corev1.ServiceSpec{Ports: []corev1.ServicePort{controlplane.Port("http", 80, 8080)}})
	service.SetEndpoints(b.tb, pod)
	client, url = b.addPod(b.tb, namespace, "client", nil), "http://"+service.Address(80)+"/"
	awaitResponse(b.tb, client, url)
	return client, url
}

// sample sends the neighbor's requests for the duration.
func (b *floodBench) sample(limit time.Duration) (s floodSample) {
	start, sent := time.Now(), b.countRequests()
	for ; time.Since(start) < limit; time.Sleep(neighborInterval) {
		took, err := b.neighbor.getOK(b.tb.Context(), b.neighborURL)
		must(b.tb, err)
		s.latencies = append(s.latencies, took)
	}
	s.rate = float64(b.countRequests()-sent-len(s.latencies)) / time.Since(start).Seconds()
	return s
}

// countRequests returns the number of requests that all pods have sent.
func (b *floodBench) countRequests() (count int) {
	const name = "http.out_http.downstream_rq_total"
	text, err := b.node.EnvoyAdmin(b.tb.Context(), "/stats?filter=^"+name+"$")
	must(b.tb, err)
	_, err = fmt.Sscanf(text, name+": %d", &count)
	must(b.tb, err)
	return count
}

func (s floodSample) describe() string {
	return fmt.Sprintf("p50 %s, p99 %s; the flood gets %.0f requests/s",
		measure.Millis(measure.P50(s.latencies)), measure.Millis(measure.Quantile(s.latencies, 0.99)), s.rate)
}
