package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os/exec"
	"syscall"
	"time"

	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const (
	// diagnosedCall is also a target of the callers, so it adds no cluster to Envoy.
	diagnosedCall = "payments.aether.internal:8080"
	// countedAttempts is how many calls may fail before explain must notice a fault that only the counters show. The
	// first failures share their sample with earlier successes, and Envoy counts a call after it completes.
	countedAttempts = 5
)

// fault is a lasting reason for calls to a pod to fail.
type fault struct {
	name string
	// attempts is the number of failed calls after which explain must not say that the call works.
	attempts int
	inject   func(context.Context, *node.Pod) error
	// repair lets the pod shut down in an orderly way. It may be nil.
	repair func(context.Context, *node.Pod) error
}

// listFaults returns the faults that the rounds cycle through.
func listFaults() []fault {
	nft := func(command string) func(context.Context, *node.Pod) error {
		return func(ctx context.Context, p *node.Pod) error {
			_, err := p.Exec(ctx, "nft", command)
			return err
		}
	}
	signal := func(s syscall.Signal) func(context.Context, *node.Pod) error {
		return func(_ context.Context, p *node.Pod) error { return p.Servers()[0].Signal(s) }
	}
	return []fault{
		{
			name: "packets to port 15008 are dropped", attempts: 1,
			inject: nft("table inet firewall { chain in { type filter hook input priority 0; tcp dport 15008 drop; }; }"), repair: nft("delete table inet firewall"),
		},
		{name: "the application hangs", attempts: countedAttempts, inject: signal(syscall.SIGSTOP), repair: signal(syscall.SIGCONT)},
		{name: "the application has exited", attempts: countedAttempts, inject: func(ctx context.Context, p *node.Pod) error { return p.Servers()[0].Stop(ctx) }},
	}
}

// checkDiagnosis breaks a working call with the round's fault, and then by deleting the only pod. It returns an error
// if explain says that the failing call works. The callers must have stopped, and no service pod may be running.
func (r *rig) checkDiagnosis(ctx context.Context, round int) error {
	ctx, cancel := context.WithTimeout(ctx, 2*stepTimeout)
	defer cancel()
	faults, s := listFaults(), listServices()[0]
	f, h := faults[round%len(faults)], newHistory()
	target := pod{declaration: s.declarations[0], name: s.name + "-diagnosed", service: s.name}
	if err := r.startPod(ctx, h, target, netip.Addr{}); err != nil {
		return err
	}
	if err := r.awaitWorking(ctx); err != nil {
		return err
	}
	if err := f.inject(ctx, r.pods[target.name]); err != nil {
		return fmt.Errorf("%s: %w", f.name, err)
	}
	if err := r.checkFailureExplained(ctx, f); err != nil {
		return err
	}
	if f.repair != nil {
		if err := f.repair(ctx, r.pods[target.name]); err != nil {
			return fmt.Errorf("%s: %w", f.name, err)
		}
	}
	if err := r.changePods(ctx, h, step{change: podStops, stops: []string{target.name}}); err != nil {
		return err
	}
	return r.checkFailureExplained(ctx, fault{name: "the service has no pod", attempts: 1})
}

// awaitWorking waits until the call succeeds and explain agrees, so that a later verdict is due to the fault.
func (r *rig) awaitWorking(ctx context.Context) error {
	for {
		succeeds := r.tryCall(ctx)
		e, err := r.explainCall(ctx)
		if err == nil && succeeds && e.Works {
			return nil
		}
		if !wait.Sleep(ctx, 100*time.Millisecond) {
			return errors.Join(fmt.Errorf("without a fault, the call's success is %t and explain says: %s", succeeds, e.Verdict), err)
		}
	}
}

func (r *rig) checkFailureExplained(ctx context.Context, f fault) error {
	var e explanation
	for attempt := range f.attempts {
		if !wait.Sleep(ctx, time.Duration(attempt)*time.Second) {
			return ctx.Err()
		}
		if r.tryCall(ctx) {
			return fmt.Errorf("%s, but the call succeeds", f.name)
		}
		var err error
		if e, err = r.explainCall(ctx); err != nil {
			return err
		}
		if !e.Works {
			r.logf("%s, and explain says: %s", f.name, e.Verdict)
			return nil
		}
	}
	return fmt.Errorf("%s and the call fails, but explain says: %s", f.name, e.Verdict)
}

// tryCall reports whether one request succeeds. The client gives up after a second.
func (r *rig) tryCall(ctx context.Context) bool {
	_, err := r.client.Exec(ctx, "curl", "--silent", "--fail", "--noproxy", "*", "--max-time", "1", "http://"+diagnosedCall+"/")
	return err == nil
}

// explanation is part of the output of `registrar explain -o json`.
type explanation struct {
	Works   bool
	Verdict string
}

func (r *rig) explainCall(ctx context.Context) (e explanation, err error) {
	out, runErr := exec.CommandContext(ctx, r.node.Binary("registrar"), "explain", "--admin-socket=/run/portolan/admin.sock", "-o", "json", r.client.Spec.Name, diagnosedCall).Output()
	if err := json.Unmarshal(out, &e); err != nil { // runErr is also set if the call merely fails
		return e, fmt.Errorf("explain printed %q: %w", out, errors.Join(runErr, err))
	}
	return e, nil
}
