package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"

	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
)

// costCase is a sub-benchmark of BenchmarkWireRequestCost, and the highest ratio that it aims for.
type costCase struct {
	name, what string
	aim        float64
}

// measureRecords measures what the loggers for single requests cost Envoy, with and without somebody watching.
func measureRecords(ctx context.Context, r *rig) ([]measure.Figure, error) {
	return compareRequestCosts(ctx, r, "the same listeners without records, route metrics and dry runs",
		costCase{"idle-http", "an HTTP request while nobody watches", 1.01},
		costCase{"idle-grpc", "a gRPC call while nobody watches, with its method's metrics", 1.01},
		costCase{"tap-all", "an HTTP request while tap records every request of the server", 1.1},
		costCase{"tap-sampled", "an HTTP request while tap records a tenth, as at 1,000 requests per second", 1.1},
	)
}

// measurePathRule measures what request entries cost a request that Envoy must compare with all of them.
func measurePathRule(ctx context.Context, r *rig) ([]measure.Figure, error) {
	return compareRequestCosts(ctx, r, "the same rule without request entries",
		costCase{"paths", "a request to a port with 8 request entries", 1.03},
		costCase{"methods", "a request to a port with 8 request entries, one with a method", 1.03},
	)
}

// compareRequestCosts returns a row for the control, and one for each case.
func compareRequestCosts(ctx context.Context, r *rig, baseline string, cases ...costCase) (_ []measure.Figure, err error) {
	const benchmark, what = "WireRequestCost", "Envoy's CPU time for "
	wire, err := r.compileBenchmarks(ctx)
	if err != nil {
		return nil, err
	}
	restore, err := measure.PinToOneCore() // the benchmark and its Envoy inherit the core
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, restore()) }()
	names := []string{"control"}
	for _, c := range cases {
		names = append(names, c.name)
	}
	ratios, err := wire.run(ctx, "^Benchmark"+benchmark+"$/^("+strings.Join(names, "|")+")$", "41x", "ratio")
	if err != nil {
		return nil, err
	}
	control := ratios[benchmark+"/control"]
	figures := []measure.Figure{{
		OK: math.Abs(control-1) <= maxControlError, What: what + "a request, control: a second pair of pods",
		Measured: fmt.Sprintf("%.3fx", control), Compared: "the first", Aim: fmt.Sprintf("%gx to %gx", 1-maxControlError, 1+maxControlError),
	}}
	for _, c := range cases {
		ratio, ok := ratios[benchmark+"/"+c.name]
		if !ok {
			return nil, fmt.Errorf("%s has no case %s", benchmark, c.name)
		}
		figures = append(figures, measure.Figure{
			OK: ratio <= c.aim, What: what + c.what, Measured: fmt.Sprintf("%.3fx", ratio), Compared: baseline, Aim: fmt.Sprintf("<= %gx", c.aim),
		})
	}
	return figures, nil
}
