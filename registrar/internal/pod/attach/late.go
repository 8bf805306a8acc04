package attach

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"sync"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/admission"
)

// lateResets resets the connections that bypass the mesh because this node was late. A pool or a gRPC channel would
// otherwise stay in plaintext for the pod's whole life. There are two cases:
//
//   - A labeled pod has started without the mesh, because the plugin was not in the chain, or did not know the label.
//   - A pod has called a new Service or pod before the node knew it, as while no registrar ran.
//
// Connections from before the label or the installation stay open.
type lateResets struct {
	table     *table
	rules     admission.Rules
	mesh      interface{ Missing() string }
	registry  Registry
	plaintext Plaintext // may be nil
	// repeatDelay is the minimum time between a late pod's two resets.
	repeatDelay time.Duration
	log         *slog.Logger
	now         func() time.Time

	// mu guards stayedOut, which has the object UIDs of the pods that this process has seen outside the mesh. The value is false
	// if a pod only lacked a label. The API server does not record when a pod's opt-out was removed.
	mu        sync.Mutex
	stayedOut map[string]bool
}

// observe handles a change of a pod in the Kubernetes API.
func (l *lateResets) observe(w model.Workload) {
	rules := l.rules
	rules.ProbeServices = nil // it costs system calls, and never makes a pod stay out
	verdict, _ := rules.DecideServices(w)
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case w.Ending == model.Finished:
		delete(l.stayedOut, w.ObjectUID)
	case verdict == admission.StayOut:
		onlyLacksLabel := !w.Services.Asks && w.Services.OptOut == "" && w.Services.Invalid.IsZero()
		l.stayedOut[w.ObjectUID] = l.stayedOut[w.ObjectUID] || !onlyLacksLabel
	}
}

// finishJoin resets the connections of a running pod that has just joined, if the pod is late.
func (l *lateResets) finishJoin(ctx context.Context, key model.AttachmentKey) {
	a, pod, ok := l.table.update(key, func(a *attachment) { a.mayBeLate = true })
	if ok && l.plaintext != nil && l.isLate(a) {
		_ = l.registry.AwaitStored(ctx, key.String()) // without the record, its callers would reconnect in plaintext
		l.resetLatePod(pod)
	}
}

// isLate reports whether a pod has asked for the mesh since its containers started.
func (l *lateResets) isLate(a *attachment) bool {
	l.table.mu.Lock()
	w := a.workload
	l.table.mu.Unlock()
	installed, isKnown := l.plaintext.InstalledAt()
	l.mu.Lock()
	defer l.mu.Unlock()
	if !isKnown || w == nil || w.Started.Before(w.Services.Since) || w.Started.Before(installed) {
		return false
	}
	byChoice, wasOutside := l.stayedOut[w.ObjectUID]
	// If the label is older than a pod that lacked it, the watch of the namespaces was late.
	return !wasOutside || !byChoice && !w.Services.Since.IsZero() && w.Created.After(w.Services.Since)
}

// sweep resets the connections to new destinations. It also repeats each late pod's reset once, because its peers may have
// joined at about the same time. It waits for Envoy, without which the new connections would fail.
func (l *lateResets) sweep() {
	if l.plaintext == nil || l.mesh.Missing() != "" {
		return
	}
	learned := l.plaintext.TakeNewDestinations()
	for _, pod := range l.table.listRunningPods() {
		var joined time.Time
		var isDue bool
		a, _, ok := l.table.update(pod.Key, func(a *attachment) {
			joined, isDue = a.joined, a.mayBeLate && l.now().Sub(a.joined) >= l.repeatDelay
			a.mayBeLate = a.mayBeLate && !isDue
		})
		switch {
		case ok && isDue && l.isLate(a):
			l.resetLatePod(pod)
		case ok && len(learned) > 0:
			n, err := l.plaintext.ResetOutgoing(pod, func(to netip.AddrPort) bool {
				return learned[to].After(joined) || learned[netip.AddrPortFrom(to.Addr(), 0)].After(joined)
			})
			l.logReset(pod, "the node learned of their destination late", n, err)
		}
	}
}

func (l *lateResets) resetLatePod(pod model.Pod) {
	outgoing, outErr := l.plaintext.ResetOutgoing(pod, func(netip.AddrPort) bool { return true })
	incoming, inErr := l.plaintext.ResetIncoming(pod)
	l.logReset(pod, "the pod started before the mesh", outgoing+incoming, errors.Join(outErr, inErr))
}

func (l *lateResets) logReset(pod model.Pod, why string, connections int, err error) {
	switch {
	case err != nil:
		l.log.Warn("cannot reset plaintext connections", "attachment", pod.Key.String(), "pod", pod.Name, "why", why,
			"error", err, "hint", "if `kubectl portolan check` lists them, restart the pod")
	case connections > 0:
		l.log.Info("reset plaintext connections", "attachment", pod.Key.String(), "pod", pod.Name, "why", why, "connections", connections)
	}
}
