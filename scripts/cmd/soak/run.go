package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/scripts/cmd/soak/internal/client"
	"github.com/portolan-mesh/portolan/scripts/cmd/soak/internal/model"
	"github.com/portolan-mesh/portolan/scripts/cmd/soak/internal/plan"
	"github.com/portolan-mesh/portolan/scripts/cmd/soak/internal/resources"
	"github.com/portolan-mesh/portolan/scripts/lab"
)

// soak is one run.
type soak struct {
	settings settings
	cluster  cluster
	history  *model.History
	report   *report
	planner  *plan.Planner
	meter    *resources.Meter

	changer   *changer
	churner   *churner
	disruptor disruptor
	inspector inspector
	orders    orderBook
	wiretap   *wiretap

	// clients and stopCalls belong to the namespaces whose callers are running.
	clients   map[string][]client.Client
	stopCalls map[string]func()
	// judging counts the calls that wait for their verdict.
	judging sync.WaitGroup
}

// The results of a run, apart from its trace.
const (
	summaryFile, chartFile = "summary.md", "resources.svg"
	baselineDir, finalDir  = "baseline", "final"
)

// runSoak runs the test in a lab that has the mesh.
func runSoak(ctx context.Context, l lab.Lab, s settings) error {
	if err := os.MkdirAll(s.out, 0o755); err != nil {
		return err
	}
	// A run that stops early must not leave the results of an earlier one.
	for _, name := range []string{summaryFile, chartFile, baselineDir, finalDir} {
		if err := os.RemoveAll(filepath.Join(s.out, name)); err != nil {
			return err
		}
	}
	trace, err := os.Create(filepath.Join(s.out, "trace.log"))
	if err != nil {
		return err
	}
	defer trace.Close()
	run, err := newSoak(l, s, newReport(os.Stdout, trace))
	if err != nil {
		return err
	}
	run.report.logf("seed %d", s.seed)
	err = run.runPhases(ctx)
	if failures := run.report.countFailures(); failures > 0 {
		err = errors.Join(err, fmt.Errorf("the run had %d failures, which %s lists among the changes", failures, trace.Name()))
	}
	if err != nil && ctx.Err() == nil {
		l.Dump(ctx, "soak", fmt.Sprint(s.seed))
		return fmt.Errorf("%w\n`make soak SEED=%d MINUTES=%.0f` repeats the changes", err, s.seed, s.duration.Minutes())
	}
	return err
}

func newSoak(l lab.Lab, s settings, r *report) (*soak, error) {
	c, err := newCluster(l)
	if err != nil {
		return nil, err
	}
	run := &soak{
		settings: s, cluster: c, history: &model.History{}, report: r, planner: plan.NewPlanner(s.seed),
		clients: map[string][]client.Client{}, stopCalls: map[string]func(){},
	}
	p := plugin{l, filepath.Join(s.programs, "kubectl-portolan")}
	run.changer = &changer{cluster: c, history: run.history, report: r, written: model.State{}}
	run.churner = &churner{cluster: c, history: run.history, report: r, record: run.recordCall}
	run.disruptor = disruptor{c, run.history, p}
	run.inspector = inspector{p, run.history, r, run.recordCall, rand.New(rand.NewPCG(s.seed, 1))} //nolint:gosec // no secret
	run.history.BeginChange(model.Key{Kind: model.Label, Subject: hostnameNamespace}, model.Removed, time.Time{})(time.Time{})
	if run.wiretap, err = newWiretap(l); err != nil {
		return nil, err
	}
	run.meter, err = resources.NewMeter(l, steadyNode, c.objects)
	return run, err
}

// recordCall judges a call as soon as the history is complete for its time.
func (s *soak) recordCall(call model.Call) {
	s.report.countResult(call.Result)
	if call.Order != "" {
		s.orders.add(call)
	}
	if call.Result == model.Unawaited {
		return
	}
	s.history.AddCall(call)
	s.judging.Add(1)
	time.AfterFunc(model.ObservationDelay, func() {
		defer s.judging.Done()
		if problem := s.history.JudgeCall(call); problem != "" {
			s.report.failf("unexpected call: %s; %s", call, problem)
		}
	})
}

// runPhases runs the warm-up and the rounds, and measures the node at rest after each.
func (s *soak) runPhases(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer s.stopAllCalls()
	if _, err := s.meter.Measure(ctx); err != nil { // fail early
		return err
	}
	if err := s.startApplications(ctx); err != nil {
		return err
	}
	if err := s.warmUp(ctx); err != nil || s.hasFailed() {
		return err
	}
	baseline, err := s.measureAtRest(ctx, baselineDir)
	if err != nil {
		return err
	}
	stopSampling := s.startSampling(ctx)
	err = s.runRounds(ctx)
	if err != nil || s.hasFailed() {
		stopSampling()
		return err
	}
	final, err := s.measureAtRest(ctx, finalDir)
	samples := append([]resources.Sample{baseline}, stopSampling()...)
	if err != nil {
		return err
	}
	if _, err := s.wiretap.judgeOpenings(s.history, s.report); err != nil {
		return err
	}
	for _, grown := range final.ListGrown(baseline) {
		s.report.failf("leak: %s", grown)
	}
	return errors.Join(s.orders.judge(s.cluster.lab, s.history, s.report), s.writeResults(append(samples, final)))
}

func (s *soak) hasFailed() bool { return s.report.countFailures() > 0 && !s.settings.keepGoing }

func (s *soak) startApplications(ctx context.Context) error {
	recorder := podRecorder{s.history, s.report, s.wiretap.recordOwner, func(pod *corev1.Pod) {
		if pod.Namespace != model.Shop {
			return
		}
		go func() {
			if err := openGate(ctx, s.cluster, s.history, pod); err != nil && ctx.Err() == nil {
				s.report.failf("the pod %s cannot become Ready: %v", pod.Name, err)
			}
		}()
	}}
	if err := recorder.watchPods(ctx, s.cluster); err != nil {
		return err
	}
	if err := s.cluster.apply(ctx, renderApplications()); err != nil {
		return err
	}
	if _, err := s.cluster.awaitPods(ctx, bystanderNamespace, selectLabel("role=server"), nodes); err != nil {
		return err
	}
	return s.changer.awaitSettled(ctx)
}

// warmUp makes the processes allocate what they keep for each feature, and for reconnecting to the API server.
func (s *soak) warmUp(ctx context.Context) error {
	finish, err := s.disruptor.restartAPIServer(ctx)
	if err != nil {
		return err
	}
	if err := finish(); err != nil {
		return err
	}
	if err := s.runRound(ctx, "warm-up", s.planner.PlanWarmUp()); err != nil {
		return err
	}
	// A registrar keeps the reflection data of the container runtime's API from its first adoption on. The reset before the
	// measurement restores the label.
	return s.applyAndSettle(ctx, s.planner.PlanUnlabeledRollout())
}

func (s *soak) runRounds(ctx context.Context) error {
	for number, begin := 1, time.Now(); time.Since(begin) < s.settings.duration && !s.hasFailed(); number++ {
		if err := s.runRound(ctx, fmt.Sprint("round ", number), s.planner.PlanRound()); err != nil {
			return fmt.Errorf("round %d: %w", number, err)
		}
	}
	return nil
}

func (s *soak) writeResults(samples []resources.Sample) error {
	minutes := samples[len(samples)-1].Time.Sub(samples[0].Time).Minutes()
	summary := fmt.Sprintf("Seed %d, %.0f minutes after the warm-up.\n\n%s\n%s", s.settings.seed, minutes, s.report.formatTable(), resources.FormatTable(samples))
	s.report.logf("%s", summary)
	return errors.Join(
		os.WriteFile(filepath.Join(s.settings.out, summaryFile), []byte(summary), 0o644),
		os.WriteFile(filepath.Join(s.settings.out, chartFile), []byte(resources.DrawChart(samples)), 0o644))
}
