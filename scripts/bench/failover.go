package main

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
	"github.com/portolan-mesh/portolan/scripts/harness/clusterpair"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/script"
)

const (
	failoverSwitches = 20
	// switchPause separates two switches, so that the registrar's pacing of updates does not delay the second one.
	switchPause = 500 * time.Millisecond

	// The aims.
	maxFailoverDelay      = time.Second
	maxUnusedFailoverCost = 1.02
)

// measureFailover runs compareFailover with its files outside logDir, because each mesh has its own /run.
func measureFailover(ctx context.Context, r *rig) (figures []measure.Figure, err error) {
	dir, err := os.MkdirTemp("", "portolan-bench-")
	if err != nil {
		return nil, err
	}
	err = script.Run(ctx, dir, func(tb testing.TB) error { //nolint:contextcheck // the harness takes the context from tb
		tb.Helper()
		figures = compareFailover(tb, r)
		return nil
	})
	return figures, errors.Join(err, os.RemoveAll(dir))
}

// compareFailover compares a switch to the peer with a switch to another local pod, and a Service whose failover is unused
// with a Service that has none.
func compareFailover(tb testing.TB, r *rig) []measure.Figure {
	tb.Helper()
	must(tb, r.stopNode(tb.Context()))
	options := r.nodeOptions()
	options.Workers = 1
	pair := clusterpair.Start(tb, options)
	remote, first, second := addNamedServer(tb, pair.A, "remote"), addNamedServer(tb, pair.B, "first"), addNamedServer(tb, pair.B, "second")
	client := pair.B.AddPod(tb, "client", node.PodSpec{Name: "client"})
	createHTTPService(tb, pair.A, "web").ListEndpoints(tb, remote.Endpoint)
	pair.A.AnnotateNamespace(tb, clusterpair.Namespace, map[string]string{annotation.KeyAllow: "*=anyone"})
	pair.A.Export(tb, federationv1alpha1.Export{Service: "web." + clusterpair.Namespace + ".svc"})
	proxy := findEnvoy(tb, pair.B.Mesh.Netns())
	newPath := func(s *controlplane.Service) *requestPath {
		p := &requestPath{client: newCaller(client.Netns(), true), url: "http://" + s.Address(80) + "/", proxy: proxy}
		awaitOK(tb, p.client, p.url)
		return p
	}
	web := createHTTPService(tb, pair.B, "web")
	web.Annotate(tb, map[string]string{annotation.KeyFailover: pair.A.Name})
	standby := newPath(web)

	var toPeer, back, toLocal []time.Duration
	move := func(to *clusterpair.Pod, endpoints ...controlplane.Endpoint) time.Duration {
		time.Sleep(switchPause)
		begin := time.Now()
		web.ListEndpoints(tb, endpoints...)
		awaitResponseOf(tb, standby, to.PodName())
		return time.Since(begin)
	}
	for range failoverSwitches {
		back = append(back, move(first, first.Endpoint, second.Unready()))
		toLocal = append(toLocal, move(second, first.Unready(), second.Endpoint))
		toPeer = append(toPeer, move(remote, first.Unready(), second.Unready()))
	}

	move(first, first.Endpoint)
	addPlainPath := func(name string) *requestPath {
		s := createHTTPService(tb, pair.B, name)
		s.ListEndpoints(tb, first.Endpoint)
		return newPath(s)
	}
	plain, plainAgain := addPlainPath("one"), addPlainPath("two")
	must(tb, measureInTurns(tb.Context(), requestSamples, requestsPerTurn, standby, plain, plainAgain))
	const what = "Envoy's CPU time for a request through a Service"
	local := "another local pod (" + formatDelays(toLocal) + ")"
	return []measure.Figure{
		{
			OK: slices.Max(toPeer) <= maxFailoverDelay, What: "The last local pod is listed as unready, until the first response of the peer",
			Measured: formatDelays(toPeer), Compared: local, Aim: "<= " + maxFailoverDelay.String(),
		},
		{OK: true, What: "A local pod is listed as ready again, until its first response", Measured: formatDelays(back), Compared: local, Aim: "none"},
		compareControl(what+", control: a second Service without a failover", plainAgain, plain),
		compareSamples(what+" whose failover is unused", standby.cpu, "a Service without a failover", plain.cpu, maxUnusedFailoverCost),
	}
}

// addNamedServer adds a pod that responds with its name on port 8080.
func addNamedServer(tb testing.TB, c *clusterpair.Cluster, name string) *clusterpair.Pod {
	tb.Helper()
	p := c.AddPod(tb, "web", node.PodSpec{Name: name})
	server, err := serveHandler(tb.Context(), p.Netns(), 8080, func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, name) })
	must(tb, err)
	tb.Cleanup(func() { _ = server.Close() })
	return p
}

func createHTTPService(tb testing.TB, c *clusterpair.Cluster, name string) *controlplane.Service {
	tb.Helper()
	return c.CreateService(tb, clusterpair.Namespace, name, corev1.ServiceSpec{Ports: []corev1.ServicePort{controlplane.Port("http", 80, 8080)}})
}

// awaitResponseOf sends requests until this pod responds. Every request must succeed.
func awaitResponseOf(tb testing.TB, p *requestPath, pod string) {
	tb.Helper()
	for begin := time.Now(); time.Since(begin) < closeTimeout; time.Sleep(pollInterval) {
		request, err := http.NewRequestWithContext(tb.Context(), http.MethodGet, p.url, http.NoBody)
		must(tb, err)
		response, err := p.client.client.Do(request)
		must(tb, err)
		body, err := io.ReadAll(response.Body)
		_ = response.Body.Close()
		if err != nil || response.StatusCode != http.StatusOK {
			tb.Fatalf("a request failed during the switch to %s: %s, %q, %v", pod, response.Status, body, err)
		}
		if string(body) == pod {
			return
		}
	}
	tb.Fatalf("the pod %s got no request", pod)
}

// findEnvoy returns the process ID of the Envoy in a node's network namespace. The node has a separate PID namespace, so it
// reports another ID.
func findEnvoy(tb testing.TB, netns string) int {
	tb.Helper()
	want, err := os.Readlink(netns)
	must(tb, err)
	processes, err := filepath.Glob("/proc/[0-9]*")
	must(tb, err)
	for _, dir := range processes {
		// A process can exit meanwhile, and then matches nothing.
		got, _ := os.Readlink(filepath.Join(dir, "ns/net"))
		name, _ := os.ReadFile(filepath.Join(dir, "comm"))
		if got == want && bytes.HasPrefix(name, []byte("envoy")) {
			pid, err := strconv.Atoi(filepath.Base(dir))
			must(tb, err)
			return pid
		}
	}
	tb.Fatalf("no Envoy runs in %s", netns)
	return 0
}
