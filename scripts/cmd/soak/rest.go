package main

import (
	"context"
	"path/filepath"
	"time"

	"github.com/portolan-mesh/portolan/scripts/cmd/soak/internal/resources"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const (
	// serviceRetention is the value in testdata/values.yaml.
	serviceRetention = 15 * time.Second
	// expiryDelay covers the longest chain of expiries in testdata/shortened.txt: two evictions of Envoy's statistics, and
	// the drain time of their listener.
	expiryDelay = time.Minute
	// sampleInterval is the time between the points of the chart.
	sampleInterval = 10 * time.Second
)

// measureAtRest undoes all settings, replaces the pods of shop and of the mesh hostname, stops the calls, waits for the expiries, and
// measures the node. It saves the details under a name.
func (s *soak) measureAtRest(ctx context.Context, name string) (resources.Sample, error) {
	s.report.beginRound("measure at rest", "")
	if err := s.applyAndSettle(ctx, s.planner.PlanReset()); err != nil {
		return resources.Sample{}, err
	}
	// An adopted pod has no pin and no record of the plugin, so the measurements are comparable only without such pods.
	if err := s.applyAndSettle(ctx, s.planner.PlanShopRollout()); err != nil {
		return resources.Sample{}, err
	}
	if err := s.churner.awaitNamespacesGone(ctx); err != nil {
		return resources.Sample{}, err
	}
	s.stopAllCalls()
	wait.Sleep(ctx, serviceRetention)
	if err := s.replaceHostnamePods(ctx); err != nil {
		return resources.Sample{}, err
	}
	// Some series expire only when the metrics are read.
	for end := time.Now().Add(expiryDelay - serviceRetention); ; wait.Sleep(ctx, sampleInterval/2) {
		sample, err := s.meter.Measure(ctx)
		if err != nil {
			return sample, err
		}
		if sample.Time.After(end) {
			return sample, s.meter.SaveDetails(ctx, filepath.Join(s.settings.out, name))
		}
	}
}

// replaceHostnamePods replaces the pods that can call mesh hostnames. A node reserves a deleted service's VIP for as long as
// such a pod may have cached it.
func (s *soak) replaceHostnamePods(ctx context.Context) error {
	callers := renderCallers(hostnameNamespace, "caller")
	if err := s.cluster.delete(ctx, callers); err != nil {
		return err
	}
	if err := s.changer.applyChange(ctx, s.planner.PlanHostnameRollout()); err != nil {
		return err
	}
	if _, err := s.cluster.awaitPods(ctx, hostnameNamespace, selectLabel("role=caller"), 0); err != nil {
		return err
	}
	if err := s.cluster.apply(ctx, callers); err != nil {
		return err
	}
	return s.changer.awaitSettled(ctx)
}

// startSampling measures the node regularly until stop is called. It skips the samples that fail while the API server is
// down. The last measurement reports any lasting failure.
func (s *soak) startSampling(ctx context.Context) (stop func() []resources.Sample) {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan []resources.Sample)
	go func() {
		var samples []resources.Sample
		for wait.Sleep(ctx, sampleInterval) {
			if sample, err := s.meter.Measure(ctx); err == nil {
				samples = append(samples, sample)
			}
		}
		done <- samples
	}()
	return func() []resources.Sample {
		cancel()
		return <-done
	}
}
