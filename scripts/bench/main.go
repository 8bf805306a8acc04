package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"

	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
	"github.com/portolan-mesh/portolan/scripts/harness/meshes"
	"github.com/portolan-mesh/portolan/scripts/harness/sandbox"
)

// allRows returns the rows in the order of the table.
func allRows() []measure.Row[*rig] {
	return []measure.Row[*rig]{
		{Name: "add", Measure: addAndDel, Purpose: "How much the mesh delays ADD and DEL of a pod"},
		{Name: "first", Measure: firstRequest, Purpose: "How long a node's first request to a port takes"},
		{Name: "idle", Measure: scripted(measureIdle), Purpose: "What an empty and a full node use while idle and for an ADD, compared with the latest release"},
		{Name: "request", Measure: scripted(measureRequestCost), Purpose: "What a request costs, compared with hand-configured proxies"},
		{Name: "connection", Measure: scripted(measureConnectionCost), Purpose: "What a raw TCP connection costs, compared with hand-configured proxies"},
		{Name: "release", Measure: scripted(compareWithRelease), Purpose: "What a request and a new connection cost, compared with the latest release"},
		{Name: "connection-age", Measure: scripted(measureConnectionAge), Purpose: "What the maximum age of connections costs a full node"},
		{Name: "stream", Measure: scripted(measureStream), Purpose: "How fast one raw TCP connection is, compared with releases"},
		{Name: "traffic", Measure: scripted(measureThroughput), Purpose: "How much throughput the mesh loses on one node"},
		{Name: "metrics", Measure: metricsOfCalls, Purpose: "What call metrics and the access log cost"},
		{Name: "records", Measure: measureRecords, Purpose: "What recording single requests costs"},
		{Name: "path-rule", Measure: measurePathRule, Purpose: "What the request entries of an access rule cost"},
		{Name: "envoy-memory", Measure: envoyMemory, Purpose: "How much memory Envoy needs for called ports"},
		{Name: "service-add", Measure: scripted(addOfLabeledPod), Purpose: "How much the label for Services delays ADD"},
		{Name: "service-scale", Measure: scripted(manyKubernetesServices), Purpose: "What many Kubernetes Services cost a node"},
		{Name: "routed-request", Measure: scripted(measureRoutedRequest), Purpose: "What a route adds to a request"},
		{Name: "headless", Measure: scripted(measureHeadless), Purpose: "What a request and an idle connection to the pod of a headless Service cost"},
		{Name: "least-request", Measure: scripted(measureLeastRequest), Purpose: "Whether least request avoids a slow pod, and what it costs"},
		{Name: "flood", Measure: scripted(measureFlood), Purpose: "How much a flooding pod delays its neighbors"},
		{Name: "route-scale", Measure: scripted(measureManyRoutes), Purpose: "What many routes cost a node"},
		{Name: "stalled-collector", Measure: scripted(measureStalledCollector), Purpose: "Whether memory stays bounded while a collector stalls"},
		{Name: "size", Measure: scripted(costsAtSize), Purpose: "What the largest supported mesh costs a node"},
		{Name: "control-plane", Measure: scripted(measureControlPlane), Purpose: "What the largest supported mesh costs the API server"},
		{Name: "slices", Measure: scripted(measureSlices), Purpose: "What the watches of EndpointSlices cost the API server"},
		{Name: "not-captured", Measure: scripted(trafficNotCaptured), Purpose: "How much the capture rules slow other traffic"},
		{Name: "outside", Measure: scripted(measureOutsideCalls), Purpose: "How much the counting of outside calls slows ADD and connections"},
		{Name: "outside-idle", Measure: scripted(measureOutsideIdle), Purpose: "What the counting of outside calls costs a full, idle node"},
		{Name: "federation", Measure: callToOtherMesh, Purpose: "How much latency a call to another mesh adds"},
		{Name: "failover", Measure: measureFailover, Purpose: "How soon a port fails over, and what an unused failover costs"},
	}
}

func main() {
	measure.ClearRuntimeSettings()
	os.Exit(sandbox.RunForCaller(meshes.Inside(runInSandbox)))
}

func runInSandbox() int {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	var r rig
	flag.StringVar(&r.bin, "bin", "bin", "directory with the binaries that make builds")
	flag.StringVar(&r.envoy, "envoy", "", "another Envoy, 1.40 or later (default: the one in -bin)")
	flag.Func("release", "`directory` with the binaries of the latest release (default: no comparison with it)", func(dir string) (err error) {
		r.release, err = filepath.Abs(dir)
		return err
	})
	flag.Func("earlier", "`directory` with the binaries of another release for the row stream; can be repeated", func(dir string) error {
		dir, err := filepath.Abs(dir)
		r.earlier = append(r.earlier, dir)
		return err
	})
	flag.DurationVar(&r.window, "window", defaultWindow, "length of each measurement of the row idle; a shorter one misses periodic work")
	selection := measure.Flags(allRows())
	flag.Parse()
	err := run(ctx, os.Stdout, &r, *selection)
	switch {
	case err == nil:
		return 0
	case ctx.Err() != nil:
		fmt.Fprintln(os.Stderr, "bench: interrupted; everything that it created is removed")
		return 130
	default:
		fmt.Fprintln(os.Stderr, "bench:", err)
		return 1
	}
}

func run(ctx context.Context, out io.Writer, r *rig, s measure.Selection) error {
	if err := os.Mkdir(logDir, 0o755); err != nil {
		return fmt.Errorf("create the log directory: %w", err)
	}
	if os.Getenv(agentEnv) != "" {
		return serveAgent()
	}
	chosen, err := measure.Choose(s, allRows())
	if err != nil {
		return err
	}
	if r.window < probeInterval {
		return fmt.Errorf("-window %s: use at least %s", r.window, probeInterval)
	}
	if r.bin, err = filepath.Abs(r.bin); err != nil {
		return fmt.Errorf("find the binaries: %w", err)
	}
	err = measure.Run(ctx, "bench", out, r, chosen)
	return errors.Join(err, r.stopNode(ctx))
}
