package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"

	"golang.org/x/perf/benchfmt"
)

// wirePackage has the Go benchmarks that this program runs.
const wirePackage = "./registrar/internal/envoy/xds/wire"

// goBench holds the compiled benchmarks of wirePackage.
type goBench struct {
	binary string
	// envoy is the path of the Envoy that the benchmarks start.
	envoy string
}

func (r *rig) compileBenchmarks(ctx context.Context) (goBench, error) {
	b := goBench{binary: filepath.Join(logDir, "wire.test"), envoy: r.envoyPath()}
	cmd := exec.CommandContext(ctx, "go", "test", "-c", "-o", b.binary, wirePackage)
	cmd.Stderr = os.Stderr
	if err := cmd.Run(); err != nil {
		return b, fmt.Errorf("build the benchmarks of %s (run bench in the module's directory): %w", wirePackage, err)
	}
	return b, nil
}

// run runs the benchmarks that match pattern and returns the values of a unit by
// benchmark. The names are without the prefix Benchmark and without the number of cores.
func (b goBench) run(ctx context.Context, pattern, benchtime, unit string) (map[string]float64, error) {
	cmd := exec.CommandContext(ctx, b.binary, "-test.run=^$", "-test.bench="+pattern, "-test.benchtime="+benchtime)
	cmd.Dir = wirePackage
	cmd.Env = append(os.Environ(), "ENVOY="+b.envoy)
	out, err := cmd.CombinedOutput()
	if err != nil {
		return nil, fmt.Errorf("%s: %w: %s", pattern, err, out)
	}
	values := make(map[string]float64)
	for r := benchfmt.NewReader(bytes.NewReader(out), pattern); r.Scan(); {
		result, ok := r.Result().(*benchfmt.Result)
		if !ok {
			continue
		}
		i := slices.IndexFunc(result.Values, func(v benchfmt.Value) bool { return v.Unit == unit || v.OrigUnit == unit })
		if i < 0 {
			return nil, fmt.Errorf("%s: no %s in the results of %s", pattern, unit, result.Name)
		}
		v := result.Values[i]
		if v.OrigUnit == unit {
			v.Value = v.OrigValue
		}
		base, parts := result.Name.Parts()
		parts = slices.DeleteFunc(parts, func(p []byte) bool { return p[0] == '-' }) // the number of cores
		values[string(base)+string(bytes.Join(parts, nil))] = v.Value
	}
	if len(values) == 0 {
		return nil, fmt.Errorf("%s: no benchmark of %s matches", pattern, wirePackage)
	}
	return values, nil
}
