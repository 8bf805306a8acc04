package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
)

// addRounds is the number of measurements of each chain.
const addRounds = 60

// meshAnnotations returns the annotations of a pod with three ports.
func meshAnnotations() map[string]string {
	return map[string]string{"endpoint.aether.io/service": "bench", "endpoint.aether.io/ports": "8080,9090=h2,5432=tcp"}
}

// times are the durations of ADD and DEL of one pod.
type times struct{ add, del time.Duration }

// timesOf measures ADD and DEL of one pod in a network.
func timesOf(n *network, annotations map[string]string) func(context.Context) (times, error) {
	return func(ctx context.Context) (times, error) {
		a, err := newAttachment(n, "bench", annotations)
		if err != nil {
			return times{}, err
		}
		var t times
		t.add, err = a.add(ctx)
		var delErr error
		t.del, delErr = a.del(context.WithoutCancel(ctx))
		return t, errors.Join(err, delErr, a.remove())
	}
}

// buildNetworks returns the chains to compare.
func buildNetworks(bin string) (bridge, withNoop, withPortolan *network, err error) {
	var errs [3]error
	bridge, errs[0] = newNetwork(bin)
	withNoop, errs[1] = newNetwork(bin, noopEntry())
	withPortolan, errs[2] = newNetwork(bin, portolanEntry())
	return bridge, withNoop, withPortolan, errors.Join(errs[:]...)
}

func addAndDel(ctx context.Context, r *rig) ([]measure.Figure, error) {
	if _, err := r.sharedNode(ctx); err != nil {
		return nil, err
	}
	bridge, withNoop, withPortolan, err := buildNetworks(r.bin)
	if err != nil {
		return nil, err
	}
	got, err := measure.Interleave(ctx, addRounds,
		measure.Variant[times]{Name: "bridge", Measure: timesOf(bridge, nil)},
		measure.Variant[times]{Name: "bridge, no-op", Measure: timesOf(withNoop, nil)},
		measure.Variant[times]{Name: "bridge, portolan, unmeshed", Measure: timesOf(withPortolan, map[string]string{})},
		measure.Variant[times]{Name: "bridge, portolan, meshed", Measure: timesOf(withPortolan, meshAnnotations())},
	)
	if err != nil {
		return nil, err
	}
	var adds, dels [4][]time.Duration
	for i, rounds := range got {
		for _, t := range rounds {
			adds[i], dels[i] = append(adds[i], t.add), append(dels[i], t.del)
		}
	}
	plain, noopAdds := measure.P50(adds[0]), measure.P50(measure.Minus(adds[1], adds[0]))
	unmeshed, mesh := measure.P50(measure.Minus(adds[2], adds[0])), measure.P50(measure.Minus(adds[3], adds[0]))
	plainDel, noopDel, meshDel := measure.P50(dels[0]), measure.P50(measure.Minus(dels[1], dels[0])), measure.P50(measure.Minus(dels[3], dels[0]))
	return []measure.Figure{
		{
			OK: measure.Ratio(unmeshed, noopAdds) <= 2.5, What: "ADD through libcni, pod not in the mesh",
			Measured: fmt.Sprintf("adds %.2fx what the no-op adds (+%s)", measure.Ratio(unmeshed, noopAdds), measure.Millis(unmeshed)),
			Compared: fmt.Sprintf("[bridge, no-op plugin] (+%s to [bridge], %s)", measure.Millis(noopAdds), measure.Millis(plain)), Aim: "<= 2.5x",
		},
		{
			OK: measure.Ratio(mesh, plain) <= 1.75, What: "ADD of a pod in the mesh, until its listeners are confirmed",
			Measured: fmt.Sprintf("adds %.2fx (+%s)", measure.Ratio(mesh, plain), measure.Millis(mesh)),
			Compared: fmt.Sprintf("[bridge] (%s)", measure.Millis(plain)), Aim: "adds <= 1.75x",
		},
		{
			OK: measure.Ratio(meshDel, plainDel) <= 0.25, What: "DEL of a pod in the mesh, without the wait for its drain",
			Measured: fmt.Sprintf("adds %.2fx (%+.3g ms)", measure.Ratio(meshDel, plainDel), float64(meshDel)/1e6),
			Compared: fmt.Sprintf("[bridge] (%s; the no-op plugin adds %+.3g ms)", measure.Millis(plainDel), float64(noopDel)/1e6), Aim: "adds <= 0.25x",
		},
	}, nil
}
