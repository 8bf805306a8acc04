package main

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/portolan-mesh/portolan/scripts/cmd/soak/internal/model"
	"github.com/portolan-mesh/portolan/scripts/cmd/soak/internal/plan"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// The time between two changes. Repairs and the warm-up are faster than a round's random changes.
const changeInterval, repairInterval = 2 * time.Second, 500 * time.Millisecond

// countCallers returns the number of caller pods in each namespace.
func countCallers() map[string]int {
	return map[string]int{model.Front: nodes + 1, bystanderNamespace: nodes, hostnameNamespace: nodes, jobNamespace: nodes}
}

// startAllCalls starts the callers that are not running.
func (s *soak) startAllCalls(ctx context.Context) error {
	for namespace, count := range countCallers() {
		if s.stopCalls[namespace] != nil {
			continue
		}
		pods, err := s.cluster.awaitPods(ctx, namespace, selectLabel("role=caller"), count)
		if err != nil {
			return err
		}
		var callers []caller
		s.clients[namespace] = nil
		for i := range pods {
			from, err := s.cluster.newClient(&pods[i])
			if err != nil {
				return err
			}
			s.clients[namespace] = append(s.clients[namespace], from)
			if namespace != jobNamespace { // these call only the Jobs
				callers = append(callers, caller{from, listTargets(namespace), s.history, s.recordCall})
			}
		}
		s.stopCalls[namespace] = startCalls(ctx, callers)
	}
	return nil
}

func (s *soak) stopNamespaceCalls(namespace string) {
	s.stopCalls[namespace]()
	delete(s.stopCalls, namespace)
}

// stopAllCalls returns when every call has been judged.
func (s *soak) stopAllCalls() {
	for namespace := range s.stopCalls {
		s.stopNamespaceCalls(namespace)
	}
	s.judging.Wait()
}

func (s *soak) runRound(ctx context.Context, title string, round plan.Round) error {
	s.report.beginRound(title, string(round.Disruption))
	if err := s.startAllCalls(ctx); err != nil {
		return err
	}
	if err := s.disruptAndChange(ctx, round); err != nil {
		return err
	}
	if err := s.settle(ctx, round.Changes); err != nil {
		return err
	}
	if err := s.judgePlaintext(); err != nil {
		return err
	}
	s.inspector.judgeExplain(ctx, s.clients)
	s.inspector.judgeCheck(ctx)
	if len(round.Repairs) == 0 {
		return ctx.Err()
	}
	if err := s.applyAndSettle(ctx, round.Repairs); err != nil {
		return err
	}
	s.inspector.judgeCheck(ctx)
	return ctx.Err()
}

// judgePlaintext judges what the wiretap has seen in a round.
func (s *soak) judgePlaintext() error {
	permitted, err := s.wiretap.judgeOpenings(s.history, s.report)
	s.report.tracef("%d plaintext connections had an end without the label", permitted)
	if err == nil && permitted == 0 {
		return errors.New("the capture has missed the plaintext calls to the pods that started during the disruption")
	}
	return err
}

// disruptAndChange runs a round's disruption, changes, newcomers and Jobs concurrently. During an outage, only the newcomers start,
// and no pod stops, because docs/reference/restarts.md would excuse almost any failure then.
func (s *soak) disruptAndChange(ctx context.Context, round plan.Round) error {
	group, ctx := errgroup.WithContext(ctx)
	starting, err := s.churner.prepareNewcomers(ctx)
	if err != nil {
		return err
	}
	finish, err := s.disruptor.beginDisruption(ctx, round.Disruption)
	if err != nil {
		return err
	}
	isOver, podsMayChange, changed := make(chan struct{}), make(chan struct{}), make(chan struct{})
	if round.Disruption.IsOutage() {
		podsMayChange = isOver
	} else {
		close(podsMayChange)
	}
	group.Go(func() error {
		defer close(isOver)
		defer s.report.tracef("the disruption is over")
		return finish()
	})
	group.Go(func() error {
		defer close(changed)
		for _, change := range round.Changes {
			if change.AffectsPods() {
				<-podsMayChange
			}
			if err := s.changer.applyChange(ctx, change); err != nil {
				return err
			}
			wait.Sleep(ctx, changeInterval)
		}
		return nil
	})
	clients := maps.Clone(s.clients)
	group.Go(func() error { return starting.run(ctx, round.Disruption, clients, isOver) })
	group.Go(func() error {
		<-podsMayChange
		return s.churner.runJobs(ctx, clients, changed)
	})
	return group.Wait()
}

func (s *soak) applyAndSettle(ctx context.Context, changes []plan.Change) error {
	for _, change := range changes {
		if err := s.changer.applyChange(ctx, change); err != nil {
			return err
		}
		wait.Sleep(ctx, repairInterval)
	}
	return s.settle(ctx, changes)
}

// settle waits until the changes have reached all callers. Connections from before a label keep their path, and `check` warns
// of them, so their callers then reconnect as its advice says.
func (s *soak) settle(ctx context.Context, changes []plan.Change) error {
	if err := s.changer.awaitSettled(ctx); err != nil {
		return err
	}
	s.report.tracef("the state has settled")
	if slices.ContainsFunc(changes, func(c plan.Change) bool { return c.Kind == model.Label }) {
		s.stopNamespaceCalls(model.Front)
	}
	return s.startAllCalls(ctx)
}
