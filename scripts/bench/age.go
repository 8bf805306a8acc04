package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const (
	// Envoy replaces a connection between minAge and maxAge, and closes an idle one at minAge.
	minAge, maxAge = 20 * time.Second, 27 * time.Second
	// Each round of requests starts without connections. The baseline lies between the warm-up and the first replacement. It is
	// followed by two periods in which every connection is replaced.
	ageRounds, ageWarmUp, ageBaseline, ageWindow = 3, 7 * time.Second, 12 * time.Second, 2 * maxAge
	// ageInterval is the time between two requests of a pod.
	ageInterval = 200 * time.Millisecond
	// streamsPerPod long HTTP/2 streams go to streamPort.
	streamsPerPod, streamPort = 4, 9090
)

// agingNode is a full node. Each pod calls a Service of other pods.
type agingNode struct {
	*Agent

	// urls and streamURLs have the targets of each pod. A stream's Service has only one pod.
	urls, streamURLs []string
}

// requestWindow is what the requests of some time have cost.
type requestWindow struct {
	length, cpu time.Duration
	latencies   []time.Duration
	replaced    float64
}

// measureConnectionAge compares one Envoy before and while it replaces connections, because no setting turns that off.
func measureConnectionAge(tb testing.TB, r *rig) []measure.Figure {
	tb.Helper()
	n := startAgingNode(tb, r)
	var young, aged requestWindow
	for round := range ageRounds {
		tb.Logf("bench: connection-age: requests, round %d", round+1)
		n.awaitNoConnections(tb)
		n.sendRequests(tb, &young, &aged)
	}
	if young.replaced > 0 || aged.replaced == 0 {
		tb.Fatalf("Envoy replaced %.0f connections during the baseline, and %.0f afterward", young.replaced, aged.replaced)
	}
	tb.Logf("bench: connection-age: streams")
	together, togetherBytes := n.holdStreams(tb, 0)
	apart, apartBytes := n.holdStreams(tb, maxAge+time.Second)

	const before = "the same requests before the first replacement"
	what := fmt.Sprintf("%d pods with %d connections and %d requests/s, of which %.0f/s replace a connection",
		nodePods, nodePods*serviceReplicas, nodePods*time.Second/ageInterval, aged.replaced/aged.length.Seconds())
	share := func(w requestWindow) float64 { return 100 * measure.Ratio(w.cpu, w.length) }
	figures := []measure.Figure{{
		OK: true, Aim: "none", What: what + ", CPU time of the Envoy at both ends", Compared: fmt.Sprintf("%s (%.1f %% of a core)", before, share(young)),
		Measured: fmt.Sprintf("%.2fx (%.1f %% of a core)", share(aged)/share(young), share(aged)),
	}}
	for _, quantile := range []float64{0.5, 0.99} {
		got, baseline := measure.Quantile(aged.latencies, quantile), measure.Quantile(young.latencies, quantile)
		figures = append(figures, measure.Figure{
			OK: true, Aim: "none", What: fmt.Sprintf("p%.0f latency of those requests", 100*quantile),
			Measured: fmt.Sprintf("%.2fx (%s)", measure.Ratio(got, baseline), measure.Millis(got)), Compared: fmt.Sprintf("%s (%s)", before, measure.Millis(baseline)),
		})
	}
	return append(figures, measure.Figure{
		OK: true, Aim: "none", What: fmt.Sprintf("Envoy's heap for %d long HTTP/2 streams of each pod that start %v apart", streamsPerPod, maxAge+time.Second),
		Measured: fmt.Sprintf("%.2fx (%.0f MB, %.0f connections)", apartBytes/togetherBytes, apartBytes/1e6, apart),
		Compared: fmt.Sprintf("streams that start together (%.0f MB, %.0f connections)", togetherBytes/1e6, together),
	})
}

func startAgingNode(tb testing.TB, r *rig) agingNode {
	tb.Helper()
	n := agingNode{Agent: &Agent{cluster: startCluster(tb, r, 2)}}
	for len(n.pods) < nodePods {
		n.startPod(tb)
	}
	groups := slices.Collect(slices.Chunk(n.pods, serviceReplicas))
	for i, clients := range groups {
		servers := groups[(i+1)%len(groups)]
		serveStreams(tb, servers[0])
		streams := n.CreateService(tb, labeled, fmt.Sprint("streams-", i), corev1.ServiceSpec{
			IPFamilyPolicy: new(corev1.IPFamilyPolicySingleStack), Ports: []corev1.ServicePort{controlplane.Port("http", streamPort, streamPort)},
		})
		streams.SetEndpoints(tb, servers[0])
		streamURL, url := "http://"+streams.Address(streamPort)+"/", "http://"+n.exposePods(tb, clients[0], servers...).Address(httpPort)+"/"
		awaitResponse(tb, clients[0], streamURL)
		for range clients {
			n.urls, n.streamURLs = append(n.urls, url), append(n.streamURLs, streamURL)
		}
	}
	return n
}

// serveStreams keeps each HTTP/2 response open until its client cancels it.
func serveStreams(tb testing.TB, p *node.Pod) {
	tb.Helper()
	server := &http.Server{ReadHeaderTimeout: requestTimeout, Protocols: new(http.Protocols), Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ProtoMajor == 2 && http.NewResponseController(w).Flush() == nil {
			<-r.Context().Done()
		}
	})}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	go func(l net.Listener) { _ = server.Serve(l) }(listenIn(tb, p, streamPort)) // returns when the listener is closed
}

// sumStatistic returns the sum of one of Envoy's statistics for the HTTP clusters of Services.
func (n agingNode) sumStatistic(tb testing.TB, name string) (sum float64) {
	tb.Helper()
	text, err := n.node.EnvoyAdmin(tb.Context(), `/stats?filter=^cluster\.service.http.*\.`+name+"$")
	must(tb, err)
	for line := range strings.Lines(text) {
		var value float64
		_, err := fmt.Sscan(line, new(string), &value)
		must(tb, err)
		sum += value
	}
	return sum
}

func (n agingNode) awaitNoConnections(tb testing.TB) {
	tb.Helper()
	sleep(tb, minAge)
	wait.Until(tb, "Envoy has closed its idle connections", func() bool { return n.sumStatistic(tb, "upstream_cx_active") == 0 })
}

// sendRequests adds one round to the windows.
func (n agingNode) sendRequests(tb testing.TB, young, aged *requestWindow) {
	tb.Helper()
	bounds := []time.Duration{ageWarmUp, ageWarmUp + ageBaseline, ageWarmUp + ageBaseline + ageWindow}
	begin, latencies := time.Now(), make([][]time.Duration, len(n.pods))
	var clients errgroup.Group
	for i, p := range n.pods {
		clients.Go(func() error {
			c := newCaller(p.Netns, true)
			defer c.client.CloseIdleConnections()
			offset := ageInterval * time.Duration(i) / nodePods
			for due := time.Duration(0); due < bounds[2]; due += ageInterval {
				time.Sleep(time.Until(begin.Add(due + offset)))
				took, err := c.getOK(tb.Context(), n.urls[i])
				if err != nil {
					return err
				}
				latencies[i] = append(latencies[i], took)
			}
			return nil
		})
	}
	var cpu []time.Duration
	var replaced []float64
	for _, bound := range bounds {
		sleep(tb, time.Until(begin.Add(bound)))
		used, err := measure.CPUTime(n.node.Envoy.Pid())
		must(tb, err)
		cpu, replaced = append(cpu, used), append(replaced, n.sumStatistic(tb, "upstream_cx_max_duration_reached"))
	}
	must(tb, clients.Wait())
	for i, w := range []*requestWindow{young, aged} {
		w.length += bounds[i+1] - bounds[i]
		w.cpu += cpu[i+1] - cpu[i]
		w.replaced += replaced[i+1] - replaced[i]
		for _, ofPod := range latencies {
			w.latencies = append(w.latencies, ofPod[bounds[i]/ageInterval:bounds[i+1]/ageInterval]...)
		}
	}
}

// holdStreams opens the streams of each pod with a pause between them, and returns Envoy's connections and its additional heap.
func (n agingNode) holdStreams(tb testing.TB, pause time.Duration) (connections, bytes float64) {
	tb.Helper()
	n.awaitNoConnections(tb)
	before := n.readHeap(tb)
	ctx, cancel := context.WithCancel(tb.Context())
	defer cancel()
	var transports []*http.Transport
	for _, p := range n.pods {
		transport := &http.Transport{DialContext: newCaller(p.Netns, true).dial, Protocols: new(http.Protocols)}
		transport.Protocols.SetUnencryptedHTTP2(true)
		transports = append(transports, transport)
	}
	for stream := range streamsPerPod {
		sleep(tb, time.Duration(min(stream, 1))*pause)
		for i, transport := range transports {
			request, err := http.NewRequestWithContext(ctx, http.MethodGet, n.streamURLs[i], http.NoBody)
			must(tb, err)
			response, err := transport.RoundTrip(request)
			must(tb, err)
			tb.Cleanup(func() { _ = response.Body.Close() })
			if response.StatusCode != http.StatusOK {
				tb.Fatalf("%s: status %d", n.streamURLs[i], response.StatusCode)
			}
		}
	}
	return n.sumStatistic(tb, "upstream_cx_active"), n.readHeap(tb) - before
}

func (n agingNode) readHeap(tb testing.TB) float64 {
	tb.Helper()
	text, err := n.node.EnvoyAdmin(tb.Context(), "/memory")
	must(tb, err)
	var memory struct {
		Allocated float64 `json:"allocated,string"`
	}
	must(tb, json.Unmarshal([]byte(text), &memory))
	return memory.Allocated
}
