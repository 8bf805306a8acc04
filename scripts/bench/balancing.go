package main

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
)

const (
	balancedPods = 4
	// The response times for the path /work. They are long, so that the CPU time of the requests does not change their ratio.
	usualDelay = 100 * time.Millisecond
	slowDelay  = 10 * usualDelay
	// balancedLoadTime is the duration of one load.
	balancedLoadTime = 10 * time.Second

	// The aims. maxSlowPodRatio holds from busyCallers concurrent requests.
	maxSlowPodRatio     = 0.5
	busyCallers         = 16
	maxLeastRequestCost = 1.02
)

// measureLeastRequest compares Services that differ only in their load balancing, and have the same pods.
func measureLeastRequest(tb testing.TB, r *rig) []measure.Figure {
	tb.Helper()
	c := startCluster(tb, r, 1)
	pods := c.addUnequalPods(tb)
	client := c.addPod(tb, labeled, "client", nil)
	addPath := func(name string, algorithm annotation.Algorithm) *requestPath {
		s := c.createService(tb, name)
		s.Annotate(tb, map[string]string{annotation.KeyLoadBalancing: string(algorithm)})
		s.SetEndpoints(tb, pods...)
		p := &requestPath{name: name, client: newCaller(client.Netns, true), url: "http://" + s.Address(80) + "/", proxy: c.node.Envoy.Pid()}
		awaitOK(tb, p.client, p.url)
		return p
	}
	least, plain, plainAgain := addPath("least", annotation.LeastRequest), addPath("plain-a", annotation.RoundRobin), addPath("plain-b", annotation.RoundRobin)
	must(tb, measureInTurns(tb.Context(), requestSamples, requestsPerTurn, least, plain, plainAgain))
	const what = "Envoy's CPU time for a request to four equal pods"
	figures := []measure.Figure{
		compareControl(what+", control: a second Service with round robin", plainAgain, plain),
		compareSamples(what+" with least request", least.cpu, "round robin", plain.cpu, maxLeastRequestCost),
	}
	for _, callers := range []int{4, busyCallers} {
		figures = append(figures, compareLatencies(callers, sendWork(tb, least, callers), sendWork(tb, plain, callers)))
	}
	return figures
}

// addUnequalPods adds pods that take time only for the path /work.
func (c *cluster) addUnequalPods(tb testing.TB) (pods []*node.Pod) {
	tb.Helper()
	for i := range balancedPods {
		p, delay := c.addPod(tb, labeled, fmt.Sprint("web-", i), nil), usualDelay
		if i == 0 {
			delay = slowDelay
		}
		server, err := serveHandler(tb.Context(), p.Netns, 8080, func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/work" {
				time.Sleep(delay)
			}
			_, _ = io.WriteString(w, "ok")
		})
		must(tb, err)
		tb.Cleanup(func() { _ = server.Close() })
		pods = append(pods, p)
	}
	return pods
}

// sendWork returns the latencies of callers that each send their next request as soon as they have a response.
func sendWork(tb testing.TB, p *requestPath, callers int) []time.Duration {
	tb.Helper()
	deadline := time.Now().Add(balancedLoadTime)
	var group errgroup.Group
	latencies := make([][]time.Duration, callers)
	for i := range callers {
		group.Go(func() error {
			c := newCaller(p.client.netns, true)
			defer c.client.CloseIdleConnections()
			for time.Now().Before(deadline) {
				took, err := c.getOK(tb.Context(), p.url+"work")
				if err != nil {
					return err
				}
				latencies[i] = append(latencies[i], took)
			}
			return nil
		})
	}
	must(tb, group.Wait())
	return slices.Concat(latencies...)
}

func compareLatencies(callers int, least, plain []time.Duration) measure.Figure {
	describe := func(all []time.Duration) string {
		slow := slices.DeleteFunc(slices.Clone(all), func(d time.Duration) bool { return d < slowDelay })
		return fmt.Sprintf("%s; %.1f %% of %d requests slow", measure.Millis(measure.Quantile(all, 0.95)), 100*float64(len(slow))/float64(len(all)), len(all))
	}
	ratio := measure.Ratio(measure.Quantile(least, 0.95), measure.Quantile(plain, 0.95))
	figure := measure.Figure{
		OK: true, What: fmt.Sprintf("p95 latency with least request, one of four pods ten times slower, concurrent requests: %d", callers),
		Measured: fmt.Sprintf("%.2fx (%s)", ratio, describe(least)), Compared: "round robin (" + describe(plain) + ")", Aim: "none",
	}
	if callers >= busyCallers {
		figure.OK, figure.Aim = ratio <= maxSlowPodRatio, fmt.Sprintf("<= %gx", maxSlowPodRatio)
	}
	return figure
}
