package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
)

// metricsOfCalls measures what call metrics and access logs cost Envoy.
func metricsOfCalls(ctx context.Context, r *rig) (_ []measure.Figure, err error) {
	wire, err := r.compileBenchmarks(ctx)
	if err != nil {
		return nil, err
	}
	restore, err := measure.PinToOneCore() // the benchmark and its Envoy inherit the core
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, restore()) }()
	cpu, err := wire.run(ctx, "^BenchmarkWireMetrics$", "500x", "ratio")
	if err != nil {
		return nil, err
	}
	memory, err := wire.run(ctx, "^BenchmarkWireMetricsMemory$", "1x", "bytes/port")
	if err != nil {
		return nil, err
	}
	ratio := cpu["WireMetrics"]
	return []measure.Figure{
		{
			OK: ratio <= 1.03, What: "metrics and log of calls: Envoy's CPU time for a request, two passes of one Envoy",
			Measured: fmt.Sprintf("%.3fx", ratio), Compared: "the same listeners without access logs", Aim: "<= 1.03x",
		},
		{
			OK: true, What: "memory of Envoy for the metrics of one caller's requests to one port, at one end",
			Measured: fmt.Sprintf("%.1f kB", memory["WireMetricsMemory"]/1000),
		},
	}, nil
}
