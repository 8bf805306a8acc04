package problems

import (
	"context"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/admission"
)

// protocolCheckInterval is how often Envoy's counters are read.
const protocolCheckInterval = time.Minute

// ProtocolChecker finds applications that do not speak the protocol of their port.
type ProtocolChecker interface {
	// Mismatches returns, by attachment, the ports whose application has not responded to a single request in the
	// port's protocol.
	Mismatches(ctx context.Context, pods []model.Pod) (map[model.AttachmentKey][]model.Mismatch, error)
}

// WatchProtocols reports ports with the wrong protocol until ctx is canceled.
func (t *Tracker) WatchProtocols(ctx context.Context, snapshot Snapshot, checker ProtocolChecker) {
	ticker := time.NewTicker(protocolCheckInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
			t.checkProtocols(ctx, snapshot, checker)
		}
	}
}

// checkProtocols is one pass of WatchProtocols.
func (t *Tracker) checkProtocols(ctx context.Context, snapshot Snapshot, checker ProtocolChecker) {
	pods := selectCurrent(snapshot())
	if len(pods) == 0 {
		return
	}
	mismatches, err := checker.Mismatches(ctx, pods)
	if err != nil {
		t.log.Debug("cannot read application counters from Envoy", "error", err)
		return
	}
	// Take a second snapshot, because pods may have been detached while Envoy was queried.
	workloads := map[model.AttachmentKey]*model.Workload{}
	for _, p := range snapshot() {
		workloads[p.Key] = p.Workload
	}
	for _, pod := range pods {
		var found []model.Problem
		for _, mismatch := range mismatches[pod.Key] {
			found = append(found, admission.WrongProtocol(mismatch))
		}
		if w := workloads[pod.Key]; w != nil {
			t.Report(*w, categoryProtocol, found...)
		}
	}
}

// selectCurrent returns the attached pods that are known in the Kubernetes API, in key order. It skips superseded
// attachments.
func selectCurrent(pods []Pod) []model.Pod {
	var out []model.Pod
	for p := range omitSuperseded(pods) {
		if p.isAttached() && p.Workload != nil {
			out = append(out, p.Pod)
		}
	}
	slices.SortFunc(out, func(a, b model.Pod) int { return a.Key.Compare(b.Key) })
	return out
}
