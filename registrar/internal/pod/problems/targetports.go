package problems

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/admission"
)

// targetCheckInterval is how often target ports are checked.
const targetCheckInterval = 10 * time.Second

// Targets knows where Kubernetes Services send connections, and where pods listen.
type Targets interface {
	// ListTargetPorts returns the sorted target ports of the Services that select a pod.
	ListTargetPorts(pod model.Pod) []uint16
	// DescribeListeners returns a value for Pod.Listeners. It reads the pod's whole listen table.
	DescribeListeners(pod model.Pod) string
	// ListListeners returns the ports on which a pod listens. It too reads the whole listen table.
	ListListeners(pod model.Pod) ([]uint16, error)
	// ListForwards returns the ports of the Services that select a pod.
	ListForwards(pod model.Pod) []model.Forward
}

// closedTargets are the target ports on which a pod does not listen.
type closedTargets struct {
	ports []uint16
	// due is when the problem is reported or, after that, when its text is updated.
	due      time.Time
	reported bool
}

// WatchTargets reports Ready pods that do not listen on a target port of a Kubernetes Service, and settings that do not fit
// a pod's ports, until ctx is canceled.
func (t *Tracker) WatchTargets(ctx context.Context, snapshot Snapshot, targets Targets) {
	ticker := time.NewTicker(targetCheckInterval)
	defer ticker.Stop()
	var closed map[model.AttachmentKey]closedTargets
	for {
		select {
		case <-ctx.Done():
			return
		case now := <-ticker.C:
			pods := snapshot()
			closed = t.checkTargets(pods, targets, closed, now)
			t.reviewPorts(pods, targets, now)
		}
	}
}

// checkTargets is one pass of WatchTargets. before is the result of the previous pass.
func (t *Tracker) checkTargets(pods []Pod, targets Targets, before map[model.AttachmentKey]closedTargets, now time.Time) map[model.AttachmentKey]closedTargets {
	after := map[model.AttachmentKey]closedTargets{}
	for p := range omitSuperseded(pods) {
		if p.Workload == nil {
			continue
		}
		c := before[p.Key]
		if ports := p.listClosedTargets(targets); len(ports) == 0 || !slices.Equal(ports, c.ports) {
			t.Set(*p.Workload, categoryTargets)
			c = closedTargets{ports: ports, due: now.Add(notListeningDelay)}
		}
		if len(c.ports) == 0 {
			continue
		}
		if !now.Before(c.due) {
			problem := admission.ClosedTargets(c.ports, targets.DescribeListeners(p.Pod))
			if c.reported {
				t.Set(*p.Workload, categoryTargets, problem)
			} else {
				t.Report(*p.Workload, categoryTargets, problem)
			}
			c.due, c.reported = now.Add(notListeningDelay), true
		}
		after[p.Key] = c
	}
	return after
}

// listClosedTargets returns the target ports that are closed at all addresses of a Ready pod. It omits the advertised
// ports, which WatchListeners reports.
func (p Pod) listClosedTargets(targets Targets) (out []uint16) {
	if len(p.Closed) == 0 || !p.isAttached() || p.Health != model.Healthy || p.isEnding() {
		return nil
	}
	for _, number := range targets.ListTargetPorts(p.Pod) {
		isOpen := func(a netip.Addr) bool { return !slices.Contains(p.Closed, netip.AddrPortFrom(a, number)) }
		if !slices.ContainsFunc(p.Own(), isOpen) && !slices.ContainsFunc(p.Ports, func(q port.Port) bool { return q.Number == number }) {
			out = append(out, number)
		}
	}
	return out
}
