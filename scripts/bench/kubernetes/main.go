package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
	"github.com/portolan-mesh/portolan/scripts/lab"
)

// program is the name of this program and of its make target.
const program = "bench-kubernetes"

// allRows returns the rows in the order of the table. The first one needs a lab without the
// mesh, and the last one changes how it is installed.
func allRows() []measure.Row[*rig] {
	return []measure.Row[*rig]{
		{Name: "pods", Measure: podStart, Purpose: "How much the mesh delays the start of a pod"},
		{Name: "traffic", Measure: measureRequests, Purpose: "What the mesh costs in latency, throughput and new connections between nodes"},
		{Name: "ready", Measure: readyToResponse, Purpose: "How soon a Ready pod gets requests from another node"},
		{Name: "crash", Measure: returnAfterCrash, Purpose: "How long a crash of Envoy interrupts requests"},
		{Name: "write", Measure: writeToEDSResponse, Purpose: "How much delay the registrar adds to a watch"},
		{Name: "many", Measure: manyEndpoints, Purpose: "Whether many endpoints fit the default memory requests"},
		{Name: "imports", Measure: manyImports, Purpose: "What importing many services from another mesh costs"},
	}
}

func main() {
	measure.ClearRuntimeSettings()
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT)
	defer stop()
	selection := measure.Flags(allRows())
	flag.Parse()
	err := run(ctx, *selection)
	switch {
	case err == nil:
	case ctx.Err() != nil:
		if !lab.Inside() {
			fmt.Fprintln(os.Stderr, program+": interrupted; everything that it created is removed")
		}
		os.Exit(130)
	default:
		fmt.Fprintf(os.Stderr, "%s: %v\n", program, err)
		os.Exit(1)
	}
}

func run(ctx context.Context, s measure.Selection) error {
	chosen, err := measure.Choose(s, allRows())
	if err != nil {
		return err
	}
	l, err := lab.Open(".", "/tmp/portolan-bench", 2, os.Stderr)
	if err != nil {
		return err
	}
	if !lab.Inside() {
		return l.Host(ctx, false, func(context.Context) error { return nil })
	}
	r, err := newRig(ctx, l)
	if err != nil {
		return err
	}
	err = measure.Run(ctx, program, os.Stdout, r, chosen)
	if err != nil && ctx.Err() == nil {
		l.Dump(ctx, program, "failed")
	}
	return err
}
