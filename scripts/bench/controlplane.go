package main

import (
	"context"
	"fmt"
	"os"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"k8s.io/client-go/rest"

	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
	"github.com/portolan-mesh/portolan/scripts/harness/apiservertest"
	"github.com/portolan-mesh/portolan/scripts/harness/sandbox"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const (
	clusterEndpoints = 20_000
	clusterServices  = clusterEndpoints / podsPerService
	clusterWatchers  = 200
	// replacementRate is the number of pods that are replaced per second, for replacementSeconds.
	replacementRate    = 10
	replacementSeconds = 20
	// residentPods is the number of real pods on the node while its registrar restarts.
	residentPods = 3
)

// largeCluster is a cluster with one real registrar, and simulated registrars that repeat its requests.
type largeCluster struct {
	*cluster

	life podLife
	list apiRequest
	// peer is the configuration of the simulated registrars.
	peer *rest.Config
	// copies is the number of simulated pods so far.
	copies int
}

// measureControlPlane measures what distributing the endpoints of a large cluster costs the API server and a registrar.
func measureControlPlane(tb testing.TB, r *rig) []measure.Figure {
	tb.Helper()
	c := startLargeCluster(tb, r)
	lister := newAPIClient(tb, c.peer)
	listCPU := readCPUTime(tb, c.Server.Pid())
	lister.readList(tb, c.list)
	listCPU = readCPUTime(tb, c.Server.Pid()) - listCPU
	first := c.measureStart(tb)
	must(tb, c.node.Registrar.Stop(tb.Context()))
	restart := c.measureStart(tb)
	alone := c.replacePods(tb, 0)
	watched := c.replacePods(tb, clusterWatchers)
	status := fmt.Sprintf("/proc/%d/status", c.node.Registrar.Pid())
	const kB = 1024 / 1e6
	resident, peak := readLargest(tb, status, "VmRSS")*kB, readLargest(tb, status, "VmHWM")*kB

	size := fmt.Sprintf("%d endpoints, %d watchers: ", clusterEndpoints, clusterWatchers)
	listed := lister.received.Load()
	return []measure.Figure{
		{
			OK: watched.rate >= 0.95*replacementRate && len(c.life.writes) <= 4, What: size + "pods replaced per second",
			Measured: fmt.Sprintf("%.1f, with %d changes each", watched.rate, len(c.life.writes)),
			Aim:      fmt.Sprintf("%d, with at most 4 changes each", replacementRate),
		},
		{
			OK: watched.bytes <= 1400, What: size + "bytes sent for a change", Aim: "<= 1400 to each watcher",
			Measured: fmt.Sprintf("%.0f to each watcher, %.0f kB in all", watched.bytes, watched.bytes*clusterWatchers/1000),
		},
		{
			OK: watched.server-alone.server <= clusterWatchers*alone.server/50, What: size + "the API server's CPU time for a change",
			Measured: fmt.Sprintf("%s, or %d µs for each watcher", measure.Millis(watched.server), ((watched.server - alone.server) / clusterWatchers).Microseconds()),
			Compared: fmt.Sprintf("only the real registrar watching (%s)", measure.Millis(alone.server)), Aim: "each watcher adds <= 2 %",
		},
		{
			OK: listed <= 1300*clusterEndpoints, What: size + "one list", Aim: "<= 1300 bytes per endpoint",
			Measured: fmt.Sprintf("%.1f MB, %d bytes per endpoint, %s of the API server's CPU time", float64(listed)/1e6, listed/clusterEndpoints, measure.Millis(listCPU)),
		},
		{
			OK: true, What: size + fmt.Sprintf("restart of a registrar with %d pods, until it is ready and has the list", residentPods),
			Measured: restart.String(), Compared: fmt.Sprintf("no saved endpoints of other nodes (%s)", first), Aim: "none",
		},
		{
			OK: peak <= 320, What: size + "the registrar after its restart and all changes", Aim: "peak <= 320 MB",
			Measured: fmt.Sprintf("%.0f MB resident, peak %.0f MB; %s of CPU time for a change", resident, peak, measure.Millis(alone.registrar)),
		},
	}
}

// startLargeCluster records a real registrar, stops it, and fills the cluster with copies of its pod.
func startLargeCluster(tb testing.TB, r *rig) *largeCluster {
	tb.Helper()
	c := &largeCluster{cluster: startControlPlane(tb, r), copies: clusterEndpoints}
	c.CreateNamespace(tb, labeled) // without the label: the row service-scale measures Kubernetes Services
	c.peer = c.Server.PodAccount(tb, "portolan-system", "portolan-registrar", simulatedNode)
	direct := c.Server.PodAccount(tb, "portolan-system", "portolan-registrar", sandbox.Hostname)
	recorder := startRecorder(tb, direct)
	kubeconfig := apiservertest.WriteKubeconfig(tb, recorder.config, "portolan-system")
	c.startNode(tb, r, 1, "--kubeconfig="+kubeconfig)
	c.life, c.list = c.recordPodLife(tb, recorder)
	for i := range residentPods {
		c.addServingPod(tb, "resident", fmt.Sprintf("resident-%d", i))
	}
	must(tb, c.node.Registrar.Stop(tb.Context()))
	// From its next start, the registrar bypasses the recorder.
	must(tb, os.Rename(apiservertest.WriteKubeconfig(tb, direct, "portolan-system"), kubeconfig))
	c.life.storeCopies(tb, c.cluster, clusterEndpoints)
	newAPIClient(tb, c.peer).readList(tb, c.list) // waits until the API server's cache has the copies
	return c
}

func readCPUTime(tb testing.TB, pid int) time.Duration {
	tb.Helper()
	used, err := measure.CPUTime(pid)
	must(tb, err)
	return used
}

// startCost is the cost of a registrar's start.
type startCost struct {
	elapsed, cpu time.Duration
}

func (s startCost) String() string {
	return fmt.Sprintf("%.1f s, %.1f s of CPU time", s.elapsed.Seconds(), s.cpu.Seconds())
}

func (c *largeCluster) measureStart(tb testing.TB) startCost {
	tb.Helper()
	begin := time.Now()
	must(tb, c.node.StartRegistrar(tb.Context()))
	must(tb, c.node.WaitReady(tb.Context()))
	c.awaitMetric(tb, "portolan_registry_lists_total", 1)
	c.awaitMetric(tb, "portolan_registry_endpoints", clusterEndpoints+residentPods)
	return startCost{elapsed: time.Since(begin), cpu: readCPUTime(tb, c.node.Registrar.Pid())}
}

// changeCost is the cost of one change of an endpoint. The CPU times include the processes' background work.
type changeCost struct {
	server, registrar time.Duration
	// bytes is what one watcher receives.
	bytes float64
	// rate is the number of pods that were replaced per second.
	rate float64
}

// replacePods replaces pods at a steady rate while this many simulated registrars watch.
func (c *largeCluster) replacePods(tb testing.TB, watchers int) changeCost {
	tb.Helper()
	ctx, cancel := context.WithCancelCause(tb.Context())
	defer cancel(nil)
	clients, version := make([]*apiClient, watchers), c.listRecords(tb).ResourceVersion
	for i := range clients {
		clients[i] = newAPIClient(tb, c.peer)
		must(tb, clients[i].startWatch(ctx, c.list, version, cancel))
		clients[i].received.Store(0)
	}
	const pods = replacementRate * replacementSeconds
	changes := pods * len(c.life.writes)
	writer := newAPIClient(tb, c.peer)
	ticker := time.NewTicker(replacementSeconds * time.Second / time.Duration(changes))
	defer ticker.Stop()
	group, writing := errgroup.WithContext(ctx)
	group.SetLimit(writers)
	begin, server, registrar := time.Now(), readCPUTime(tb, c.Server.Pid()), readCPUTime(tb, c.node.Registrar.Pid())
	for i := c.copies; i < c.copies+pods; i++ {
		group.Go(func() error { return c.life.replayWrites(writing, writer, i, ticker.C) })
	}
	c.copies += pods
	must(tb, group.Wait())
	var cost changeCost
	for _, client := range clients {
		wait.Until(tb, "a watcher has every change", func() bool {
			must(tb, context.Cause(ctx))
			return client.events.Load() >= int64(changes)
		})
		cost.bytes += float64(client.received.Load()) / float64(changes*watchers)
	}
	cost.rate = pods / time.Since(begin).Seconds()
	cost.server = (readCPUTime(tb, c.Server.Pid()) - server) / time.Duration(changes)
	cost.registrar = (readCPUTime(tb, c.node.Registrar.Pid()) - registrar) / time.Duration(changes)
	return cost
}
