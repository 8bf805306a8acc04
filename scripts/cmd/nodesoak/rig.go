package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/scripts/harness/expect"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// stepTimeout limits each step.
const stepTimeout = time.Minute

// rig executes plans on a node.
type rig struct {
	cluster       cluster
	rotator       rotator
	node          *node.Node
	client, guest *node.Pod
	log           io.Writer
	// fault is the value of -break.
	fault string

	pods map[string]*node.Pod // of the services, by name
	// lastAddress is the address of the pod that started last.
	lastAddress netip.Addr
	// callers are the round's client processes, by the service that they call or by their probe.
	callers  map[string]*node.Process
	policies policies
	// retired receives the result of stopping the previous Envoy. It is nil if only one Envoy is running.
	retired chan error
	// rotated receives the result of the round's rotation of the CA.
	rotated chan error
	// lateRounds counts the rounds whose callers missed their rate, but got only expected results.
	lateRounds int
}

// addCallerPods adds the pods client and guest to the node.
func (r *rig) addCallerPods(ctx context.Context) (err error) {
	add := func(name string) (*node.Pod, error) {
		return r.cluster.addPod(ctx, r.node, node.PodSpec{Name: name, Annotations: map[string]string{"endpoint.aether.io/ports": "none"}}, name)
	}
	if r.client, err = add("client"); err == nil {
		r.guest, err = add("guest")
	}
	return err
}

// runRound executes a plan under traffic and returns an error if a call had an unexpected result. No service pods
// remain afterward.
func (r *rig) runRound(ctx context.Context, number int, p plan) error {
	h := newHistory()
	if err := r.runStep(ctx, h, step{change: podStarts, starts: p.initial}); err != nil {
		return err
	}
	r.policies = policies{rules: map[string][]version[rule]{}}
	if err := r.startAllCallers(number); err != nil {
		return err
	}
	begins := make([]time.Time, len(p.steps))
	for i, s := range p.steps {
		begins[i] = time.Now()
		r.logf("step %d: %s", i, s)
		if err := r.runStep(ctx, h, s); err != nil {
			return fmt.Errorf("step %d (%s): %w", i, s, err)
		}
		if !wait.Sleep(ctx, s.pause) {
			return ctx.Err()
		}
	}
	retireErr := r.awaitRetired()
	wait.Sleep(ctx, 2*window) // the callers must see the last change
	if err := errors.Join(retireErr, ctx.Err(), r.stopCallers(ctx)); err != nil {
		return err
	}
	reports, err := r.checkAllCalls(h)
	if err != nil {
		return err
	}
	return r.judgeReports(reports, func(first time.Time) string {
		i := findStepAt(begins, first)
		return fmt.Sprintf("step %d (%s)", i, p.steps[i])
	})
}

// judgeReports logs a round's reports. A failure takes precedence over a void report. Late calls with expected results
// only count in lateRounds, so that one stall of the machine does not end a long run.
func (r *rig) judgeReports(reports map[string]*expect.Report, describeStepAt func(time.Time) string) error {
	var failures, void error
	isLate := false
	for _, name := range slices.Sorted(maps.Keys(reports)) {
		report := reports[name]
		r.logf("calls of %s:\n%s", name, report)
		switch err := report.Err(); {
		case err == nil:
		case !expect.IsVoid(err):
			failures = errors.Join(failures, fmt.Errorf("%s: calls of %s: %w", describeStepAt(report.First()), name, err))
		case report.First().IsZero():
			r.logf("calls of %s were late, but had the expected results", name)
			isLate = true
		default:
			void = errors.Join(void, fmt.Errorf("calls of %s: %w", name, err))
		}
	}
	if isLate {
		r.lateRounds++
	}
	return cmp.Or(failures, void)
}

func (r *rig) startAllCallers(round int) (err error) {
	r.callers = map[string]*node.Process{}
	for _, s := range listServices() {
		if r.callers[s.name], err = startCallers(r.node, r.client, s.name, round, listTargets(s.name)...); err != nil {
			return err
		}
	}
	for kind, target := range listProbes() {
		if r.callers[string(kind)], err = startCallers(r.node, r.guest, string(kind), round, target); err != nil {
			return err
		}
	}
	return nil
}

// checkAllCalls returns a report for each service, and a report for the guest.
func (r *rig) checkAllCalls(h history) (reports map[string]*expect.Report, err error) {
	reports = map[string]*expect.Report{}
	for _, s := range listServices() {
		if reports[s.name], err = checkCalls(*h[s.name], r.callers[s.name].Log()); err != nil {
			return nil, err
		}
	}
	printed := map[probe]string{}
	for kind := range listProbes() {
		printed[kind] = r.callers[string(kind)].Log()
	}
	if reports["the guest"], err = r.policies.checkProbes(h, printed); err != nil {
		return nil, err
	}
	return reports, nil
}

// stopCallers stops the callers and waits for their calls to finish.
func (r *rig) stopCallers(ctx context.Context) error {
	var err error
	for _, c := range r.callers {
		err = errors.Join(err, c.Stop(ctx))
	}
	return err
}

// findStepAt returns the index of the step that was current at the given time.
func findStepAt(begins []time.Time, at time.Time) int {
	last := 0
	for i, begin := range begins {
		if !begin.After(at) {
			last = i
		}
	}
	return last
}

// runStep executes one step.
func (r *rig) runStep(ctx context.Context, h history, s step) error {
	limited, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	switch s.change {
	case registrarDies:
		return errors.Join(r.node.Registrar.Kill(), r.node.StartRegistrar(limited), r.node.WaitReady(limited))
	case dnsReplaced:
		return r.node.ReplaceDNS(limited)
	case envoyReplaced:
		return r.replaceEnvoy(ctx)
	case nodeCrashes:
		return r.crashNode(limited, h, s)
	case rotationStarts:
		r.rotated = make(chan error, 1)
		go func() {
			err := r.rotator.rotate(ctx)
			r.logf("the rotation is over")
			r.rotated <- err
		}()
		return nil
	case rotationEnds:
		return <-r.rotated
	case routeChanges, ruleChanges:
		if r.fault == admit {
			s.rule.text = ""
		}
		r.cluster.changePolicy(&r.policies, s)
		return nil
	default:
		return r.changePods(limited, h, s)
	}
}

// changePods deletes and starts the step's pods.
func (r *rig) changePods(ctx context.Context, h history, s step) error {
	var address netip.Addr
	for _, name := range s.stops {
		ended := r.pods[name]
		if s.change == addressMoves {
			address = ended.IP()
		}
		h.recordStop(name, time.Now())
		// Remove the pod from the mesh before its processes exit, as with an orchestrator that announces
		// termination.
		if err := errors.Join(ended.Del(ctx), ended.Delete(ctx), r.cluster.deletePodObject(ctx, name)); err != nil {
			return err
		}
		delete(r.pods, name)
	}
	for _, next := range s.starts {
		if err := r.startPod(ctx, h, next, address); err != nil {
			return err
		}
	}
	return nil
}

// findFreeAddress continues after the last address, as host-local does, so a move makes later pods reuse addresses too. Rejected:
// leaving this to host-local, whose pods get random MAC addresses. The bridge does not announce them, so the callers' ARP entries
// would hide the pods, as they do without the mesh.
func (r *rig) findFreeAddress() netip.Addr {
	used := map[netip.Addr]bool{}
	for _, p := range r.pods {
		used[p.IP()] = true
	}
	next := cmp.Or(r.lastAddress, netip.MustParseAddr("10.88.1.0")).Next()
	for used[next] {
		next = next.Next()
	}
	return next
}

// startPod starts a pod, at this address if it is valid, and waits until it is healthy.
func (r *rig) startPod(ctx context.Context, h history, p pod, address netip.Addr) error {
	ports := p.ports
	if r.fault == advertise {
		ports = listServices()[0].declarations[0].ports
	}
	annotations := map[string]string{"endpoint.aether.io/service": p.service, "endpoint.aether.io/ports": ports}
	if p.port != "" {
		annotations["endpoint.aether.io/port"] = p.port
	}
	r.lastAddress = cmp.Or(address, r.findFreeAddress())
	began := time.Now()
	added, err := r.cluster.addPod(ctx, r.node, node.PodSpec{
		Name: p.name, IP: r.lastAddress, Annotations: annotations,
		Servers: []node.Server{{Container: "app", Listen: []string{"http:8080", p.grpc + ":9090", "tcp:5432"}}},
	}, p.service)
	if err != nil {
		return err
	}
	r.pods[p.name] = added
	// Every pod serves 8080, and all its ports listen by now.
	if err := r.node.WaitHealthy(ctx, namespace+"/"+p.service, 8080, h.countRunning(p.service)+1); err != nil {
		return err
	}
	h.recordStart(p, began, time.Now())
	return nil
}

// replaceEnvoy returns when the new Envoy is serving. The old Envoy drains during the following steps.
func (r *rig) replaceEnvoy(ctx context.Context) error {
	if err := r.awaitRetired(); err != nil {
		return err
	}
	retire, err := r.node.SurgeEnvoy(ctx)
	if err != nil {
		return err
	}
	r.retired = make(chan error, 1)
	go func() {
		limited, cancel := context.WithTimeout(ctx, stepTimeout)
		defer cancel()
		r.retired <- retire(limited)
	}()
	return nil
}

// awaitRetired waits until the node has only one Envoy.
func (r *rig) awaitRetired() error {
	if r.retired == nil {
		return nil
	}
	err := <-r.retired
	r.retired = nil
	return err
}

// crashNode kills all processes and pods without a DEL, and restarts the node. The callers are stopped meanwhile,
// because a query that mesh DNS received before it died blocks a client for seconds.
func (r *rig) crashNode(ctx context.Context, h history, s step) error {
	if err := errors.Join(r.awaitRetired(), r.stopCallers(ctx)); err != nil {
		return err
	}
	begin := time.Now()
	n := r.node
	err := errors.Join(n.Registrar.Kill(), n.DNS.Kill(), n.Envoy.Kill())
	for _, name := range s.stops {
		h.recordStop(name, begin)
		err = errors.Join(err, r.pods[name].Vanish())
	}
	if err != nil {
		return err
	}
	for _, start := range []func(context.Context) error{n.StartRegistrar, n.StartDNS, n.StartEnvoy, n.WaitReady} {
		if err := start(ctx); err != nil {
			return err
		}
	}
	for _, name := range s.stops { // after a restart, a runtime runs DEL for the pods that it finds
		if err := errors.Join(r.pods[name].Del(ctx), r.cluster.deletePodObject(ctx, name)); err != nil {
			return err
		}
		delete(r.pods, name)
	}
	for _, next := range s.starts {
		if err := r.startPod(ctx, h, next, netip.Addr{}); err != nil {
			return err
		}
	}
	for _, c := range r.callers {
		if err := c.Start(); err != nil { // its log continues
			return err
		}
	}
	return nil
}

// truncateLogs empties the logs, which are stored in memory. This is safe because their writers use O_APPEND.
func truncateLogs(dir string) error {
	logs, err := filepath.Glob(filepath.Join(dir, "*.log"))
	for _, path := range logs {
		err = errors.Join(err, os.Truncate(path, 0))
	}
	return err
}

func (r *rig) logf(format string, args ...any) {
	fmt.Fprintf(r.log, "%s  %s\n", time.Now().Format("15:04:05.000"), fmt.Sprintf(format, args...))
}
