package traffic

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
)

// MaxCost is the target for the cost of a request, as a multiple of its cost with the hand-written Envoy.
const MaxCost = 1.2

const (
	rounds = 11
	// leastEnvoyTime is less CPU time than an Envoy needs to forward a request, and more than an idle one uses meanwhile.
	leastEnvoyTime = 3 * time.Microsecond
)

// Way is one network path from a client pod to a server.
type Way struct {
	// Name describes it in the table.
	Name string
	// Fortio runs in the client pod, and requests URL.
	Fortio Fortio
	URL    string
	// Envoys are the process IDs of the Envoys on the path.
	Envoys []int
	// Baseline is another of the compared ways, or nil.
	Baseline *Way
}

// Compare sends a load over the ways in alternating rounds, and returns a row for each way. hops describes their Envoys.
func Compare(ctx context.Context, l Load, hops string, ways ...*Way) ([]measure.Figure, error) {
	var variants []measure.Variant[result]
	for _, w := range ways {
		variants = append(variants, measure.Variant[result]{Name: w.Name, Measure: func(ctx context.Context) (result, error) { return w.send(ctx, l) }})
	}
	got, err := measure.Interleave(ctx, rounds, variants...)
	if err != nil {
		return nil, err
	}
	results := make(map[*Way][]result)
	for i, w := range ways {
		results[w] = got[i]
	}
	var figures []measure.Figure
	for _, w := range ways {
		figure := l.buildFigure(results[w], results[w.Baseline])
		figure.What = fmt.Sprintf("%s (%s), %s", l.name, hops, w.Name)
		if w.Baseline != nil {
			figure.Compared = w.Baseline.Name
		}
		figures = append(figures, figure)
	}
	return figures, nil
}

// send sends one load. It fails if the requests bypass an Envoy, because kube-proxy would also serve a Service.
func (w *Way) send(ctx context.Context, l Load) (result, error) {
	before, err := readCPUTimes(w.Envoys)
	if err != nil {
		return result{}, err
	}
	r, err := l.send(ctx, w.Fortio, w.URL)
	if err != nil {
		return result{}, err
	}
	after, err := readCPUTimes(w.Envoys)
	if err != nil {
		return result{}, err
	}
	for _, used := range measure.Minus(after, before) {
		each := used / time.Duration(r.requests)
		if each < leastEnvoyTime {
			return result{}, errors.New("the requests bypassed an Envoy")
		}
		r.envoy += each
	}
	return r, nil
}

// readCPUTimes returns the CPU time that each process has used so far.
func readCPUTimes(pids []int) (used []time.Duration, err error) {
	used = make([]time.Duration, len(pids))
	for i, pid := range pids {
		if used[i], err = measure.CPUTime(pid); err != nil {
			return nil, err
		}
	}
	return used, nil
}

// buildFigure returns the medians of the rounds. If there is a baseline, it adds the median ratio of paired rounds.
func (l Load) buildFigure(got, baseline []result) measure.Figure {
	var envoy []time.Duration
	for _, r := range got {
		envoy = append(envoy, r.envoy)
	}
	values := l.listValues(got)
	figure := measure.Figure{OK: true, Aim: "none", Measured: fmt.Sprintf(l.format+" (quartiles "+l.format+" and "+l.format+"), %d us of Envoy's CPU time each",
		measure.P50(values), measure.Quantile(values, 0.25), measure.Quantile(values, 0.75), measure.P50(envoy).Microseconds())}
	if baseline == nil {
		return figure
	}
	ratio := measure.P50(measure.Ratios(values, l.listValues(baseline)))
	figure.Measured += fmt.Sprintf(", %.2fx", ratio)
	if l.isRate() {
		figure.OK, figure.Aim = ratio >= 1/MaxCost, fmt.Sprintf(">= %.2fx", 1/MaxCost)
	} else {
		figure.OK, figure.Aim = ratio <= MaxCost, fmt.Sprintf("<= %gx", MaxCost)
	}
	return figure
}

// listValues returns the result of each round, in requests per second or milliseconds.
func (l Load) listValues(results []result) (values []float64) {
	for _, r := range results {
		if l.isRate() {
			values = append(values, r.qps)
		} else {
			values = append(values, measure.Ratio(r.p50, time.Millisecond))
		}
	}
	return values
}
