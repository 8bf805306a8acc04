package attach

import (
	"context"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/inbound"
)

// startRun runs the Manager until stop is called. exited is closed when Run has returned.
func (n *servicesNode) startRun() (stop func(), exited <-chan struct{}) {
	ctx, cancel := context.WithCancel(n.t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = n.m.Run(ctx)
	}()
	awaitIdle()
	return cancel, done
}

// expectRunWaits stops Run while a task is blocked until release is closed.
func (n *servicesNode) expectRunWaits(stop func(), exited <-chan struct{}, release chan<- struct{}) {
	n.t.Helper()
	stop()
	awaitIdle()
	select {
	case <-exited:
		n.t.Error("Run returned while a pod's rules were being written")
	default:
	}
	close(release)
	<-exited
}

// The state file is closed after Run.
func TestRunWaitsForFilter(t *testing.T) {
	runWithFilters(t, func(n *servicesNode) {
		n.add(newWorkload(withRule(onlyA)))
		stop, exited := n.startRun()
		release := make(chan struct{})
		n.filters.beforeEnsure = func(inbound.Filter) { <-release }
		n.observe(newWorkload(withRule(onlyB)))
		n.expectRunWaits(stop, exited, release)
	})
}

// blockedCapture blocks Ensure until release is closed.
type blockedCapture struct {
	Rules

	release <-chan struct{}
}

func (c blockedCapture) Ensure(p model.Pod, tcp model.TCPCapture) (bool, error) {
	<-c.release
	return c.Rules.Ensure(p, tcp)
}

// Dismantle follows Run. A capture that was written later would stay in the pod, and lead its calls to no listener.
func TestRunWaitsForTCPPorts(t *testing.T) {
	runOnNode(t, func(n *servicesNode) {
		n.add(newWorkload(multiPort()))
		n.m.ApplyPendingPorts(n.t.Context(), keyOf("c1"), true) // the plugin can use the port map
		stop, exited := n.startRun()
		release := make(chan struct{})
		n.m.captures.rules = blockedCapture{n.m.captures.rules, release}
		n.setTCPPorts(1, true) // the move to the port map replaces the pod's rules
		go n.m.SyncTCPPorts()
		awaitIdle()
		n.expectRunWaits(stop, exited, release)
	})
}

// The Kubernetes API can deliver a change while the mesh is being uninstalled.
func TestNoTaskStartsAfterRun(t *testing.T) {
	runWithFilters(t, func(n *servicesNode) {
		n.add(newWorkload(withRule(onlyA)))
		stop, exited := n.startRun()
		stop()
		<-exited
		n.observe(newWorkload(withRule(onlyB)))
		n.expectRule(onlyA)
	})
}
