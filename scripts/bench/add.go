package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
)

// addRounds is the number of measurements of each chain. parallelRounds is the number of measurements with many
// concurrent pods.
const (
	addRounds      = 200
	parallelRounds = 8
	parallelPods   = 20
)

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

// addConcurrently measures the time until the concurrent ADDs of many pods have returned.
func addConcurrently(n *network, annotations map[string]string) func(context.Context) (time.Duration, error) {
	return func(ctx context.Context) (time.Duration, error) {
		pods := make([]*attachment, parallelPods)
		for i := range pods {
			var err error
			if pods[i], err = newAttachment(n, fmt.Sprintf("bench-%d", i), annotations); err != nil {
				return 0, err
			}
		}
		errs := make([]error, len(pods))
		var group sync.WaitGroup
		begin := time.Now()
		for i, a := range pods {
			group.Go(func() { _, errs[i] = a.add(ctx) })
		}
		group.Wait()
		took := time.Since(begin)
		for i, a := range pods {
			group.Go(func() {
				_, err := a.del(context.WithoutCancel(ctx))
				errs[i] = errors.Join(errs[i], err, a.remove())
			})
		}
		group.Wait()
		return took, errors.Join(errs...)
	}
}

func addInParallel(ctx context.Context, r *rig) ([]measure.Figure, error) {
	if _, err := r.sharedNode(ctx); err != nil {
		return nil, err
	}
	bridge, _, withPortolan, err := buildNetworks(r.bin)
	if err != nil {
		return nil, err
	}
	got, err := measure.Interleave(ctx, parallelRounds,
		measure.Variant[time.Duration]{Name: "bridge", Measure: addConcurrently(bridge, nil)},
		measure.Variant[time.Duration]{Name: "bridge, portolan, meshed", Measure: addConcurrently(withPortolan, meshAnnotations())},
	)
	if err != nil {
		return nil, err
	}
	plain, mesh := measure.P50(got[0]), measure.P50(got[1])
	return []measure.Figure{{
		OK: measure.Ratio(mesh, plain) <= 2.5, What: fmt.Sprintf("%d concurrent ADDs, pods in the mesh, until the last one is confirmed listening", parallelPods),
		Measured: fmt.Sprintf("%.2fx (%s)", measure.Ratio(mesh, plain), measure.Millis(mesh)),
		Compared: fmt.Sprintf("[bridge] (%s)", measure.Millis(plain)), Aim: "<= 2.5x",
	}}, nil
}

// addWithTwoEnvoys measures ADD while one Envoy replaces another, so that both must accept the pod's listeners.
func addWithTwoEnvoys(ctx context.Context, r *rig) ([]measure.Figure, error) {
	n, err := r.sharedNode(ctx)
	if err != nil {
		return nil, err
	}
	_, _, withPortolan, err := buildNetworks(r.bin)
	if err != nil {
		return nil, err
	}
	add := func() (time.Duration, error) {
		rounds, err := measure.Interleave(ctx, addRounds, measure.Variant[times]{Name: "bridge, portolan, meshed", Measure: timesOf(withPortolan, meshAnnotations())})
		if err != nil {
			return 0, err
		}
		var adds []time.Duration
		for _, t := range rounds[0] {
			adds = append(adds, t.add)
		}
		return measure.P50(adds), nil
	}
	one, err := add()
	if err != nil {
		return nil, err
	}
	retire, err := n.SurgeEnvoy(ctx)
	if err != nil {
		return nil, err
	}
	two, err := add()
	if err := errors.Join(err, retire(context.WithoutCancel(ctx))); err != nil {
		return nil, err
	}
	return []measure.Figure{{
		OK: measure.Ratio(two, one) <= 1.5, What: "ADD of a pod in the mesh, while one Envoy replaces another",
		Measured: fmt.Sprintf("%.2fx (%s)", measure.Ratio(two, one), measure.Millis(two)),
		Compared: fmt.Sprintf("one Envoy (%s)", measure.Millis(one)), Aim: "<= 1.5x",
	}}, nil
}
