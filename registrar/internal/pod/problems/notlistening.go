package problems

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/admission"
)

const (
	// notListeningDelay is how long an advertised port of a Ready pod may stay closed before it is reported. An
	// application may open a port some time after it becomes Ready.
	notListeningDelay = time.Minute
	// batchInterval is how much earlier a port may be reported so that it shares an event with another port. Ports
	// that one failure closes are not all seen to close at the same moment.
	batchInterval = time.Second
	// lostPortDelay replaces notListeningDelay if no other pod serves the port any longer. It is not 0, because the
	// listen table of a pod that has just become Ready may be stale.
	lostPortDelay = 3 * time.Second
	// listenerCheckInterval is how often ports are checked while they wait to be reported. Nothing else signals that
	// other pods have stopped serving them.
	listenerCheckInterval = time.Second
)

// Endpoints describes the endpoints of services on all nodes.
type Endpoints interface {
	// Others counts the healthy and the draining endpoints of a service's port, except the endpoint with this UID.
	Others(uid string, service model.ServiceKey, port uint16) (healthy, draining int)
	// ListOwners returns the distinct values of model.OwnerKey among a service's endpoints, sorted.
	ListOwners(service model.ServiceKey) []string
}

// notListeningPort is an advertised port of a Ready pod that is not listening.
type notListeningPort struct {
	since    time.Time
	reported bool
	// served is true if other pods of the service serve the port. lost is true if they did and no longer do, for
	// example after the rollout of a version that does not open the port.
	served, lost bool
}

// updateServed sets served and lost from the numbers of other pods that serve the port.
func (s *notListeningPort) updateServed(healthy, draining int) {
	s.lost = healthy == 0 && (s.lost || s.served || draining > 0)
	s.served = healthy > 0
}

// isDue reports whether the port has been closed for delay, or for lostPortDelay if it is lost.
func (s *notListeningPort) isDue(now time.Time, delay time.Duration) bool {
	if s.lost {
		delay = lostPortDelay
	}
	return now.Sub(s.since) >= delay
}

// notListeningPod is a pod with ports that are not listening.
type notListeningPod struct {
	Pod
	// closed are those ports, in ascending order.
	closed []uint16
}

// buildProblem returns the problem for the reported ports.
func (p notListeningPod) buildProblem(reported []uint16, lost bool) model.Problem {
	return admission.NotListening{
		Annotations: p.Workload.Annotations, Has: p.Ports, Default: p.Default,
		Ports: reported, Lost: lost, Listeners: p.Listeners,
	}.Problem()
}

// listenerCheck is the state of WatchListeners. Only its goroutine uses it.
type listenerCheck struct {
	tracker   *Tracker
	endpoints Endpoints
	// ports is keyed by the UID of the pod's API object.
	ports map[string]map[uint16]notListeningPort
}

// WakeListenerCheck tells WatchListeners that the state of a pod has changed. It does not block.
func (t *Tracker) WakeListenerCheck() {
	select {
	case t.podsChanged <- struct{}{}:
	default: // a wake-up is already pending
	}
}

// WatchListeners reports advertised ports of Ready pods that are not listening, until ctx is canceled. snapshot may leave
// out a pod if none of its attachments has closed ports.
func (t *Tracker) WatchListeners(ctx context.Context, snapshot Snapshot, endpoints Endpoints, now func() time.Time) {
	check := listenerCheck{tracker: t, endpoints: endpoints, ports: map[string]map[uint16]notListeningPort{}}
	next := time.NewTimer(listenerCheckInterval)
	defer next.Stop()
	for {
		if check.checkPods(findNotListening(snapshot()), now()) {
			next.Reset(listenerCheckInterval)
		}
		select {
		case <-ctx.Done():
			return
		case <-t.podsChanged:
		case <-next.C:
		}
	}
}

// checkPods reports the ports that are due, and returns whether other ports are still waiting to be reported.
func (c listenerCheck) checkPods(pods map[string]notListeningPod, now time.Time) (waiting bool) {
	for uid := range c.ports {
		if _, still := pods[uid]; !still {
			delete(c.ports, uid)
			c.tracker.Set(model.Workload{ObjectUID: uid}, categoryListeners)
		}
	}
	for uid, pod := range pods {
		if c.ports[uid] == nil {
			c.ports[uid] = map[uint16]notListeningPort{}
		}
		waiting = c.checkPod(pod, c.ports[uid], now) || waiting
	}
	return waiting
}

// checkPod does the work of checkPods for one pod.
func (c listenerCheck) checkPod(pod notListeningPod, ports map[uint16]notListeningPort, now time.Time) (waiting bool) {
	maps.DeleteFunc(ports, func(p uint16, _ notListeningPort) bool { return !slices.Contains(pod.closed, p) })
	due := false
	for _, p := range pod.closed {
		s, known := ports[p]
		if !known {
			s.since = now
		}
		s.updateServed(c.endpoints.Others(pod.Key.String(), pod.Service, p))
		ports[p] = s
		due = due || !s.reported && s.isDue(now, notListeningDelay)
	}
	var reported []uint16
	lost := false
	for _, p := range pod.closed {
		s := ports[p]
		s.reported = s.reported || due && s.isDue(now, notListeningDelay-batchInterval)
		ports[p] = s
		if s.reported {
			reported, lost = append(reported, p), lost || s.lost
		}
	}
	switch {
	case len(reported) == 0:
		c.tracker.Set(*pod.Workload, categoryListeners)
	case due:
		c.tracker.Report(*pod.Workload, categoryListeners, pod.buildProblem(reported, lost))
	default: // no new port, so no event
		c.tracker.Set(*pod.Workload, categoryListeners, pod.buildProblem(reported, lost))
	}
	return len(reported) < len(pod.closed)
}

// findNotListening returns the Ready pods with ports that are not listening, keyed by the UID of their API object.
// If a pod has two attachments, for example after its sandbox was recreated, a port counts only if it is closed in
// both. The result is empty in standalone mode, where it is unknown when a pod should listen and there is no owner
// to report to.
func findNotListening(pods []Pod) map[string]notListeningPod {
	out := map[string]notListeningPod{}
	for _, pod := range pods {
		if pod.Workload == nil || pod.Leaving {
			continue
		}
		uid, closed := pod.Workload.ObjectUID, pod.listClosedPorts()
		if other, ok := out[uid]; ok {
			closed = slices.DeleteFunc(closed, func(p uint16) bool { return !slices.Contains(other.closed, p) })
		}
		out[uid] = notListeningPod{Pod: pod, closed: closed}
	}
	maps.DeleteFunc(out, func(_ string, p notListeningPod) bool { return len(p.closed) == 0 })
	return out
}

// HasClosedPorts reports whether a port would be HEALTHY if it were listening.
func (p Pod) HasClosedPorts() bool { return len(p.listClosedPorts()) > 0 }

// listClosedPorts returns the ports that would be HEALTHY if they were listening, in ascending order.
func (p Pod) listClosedPorts() []uint16 {
	if !p.isAttached() || p.Unread || p.Health != model.Healthy || p.isEnding() {
		return nil
	}
	var out []uint16
	for _, port := range p.Ports {
		if !slices.Contains(p.Listening, port.Number) && !slices.Contains(p.Unconfirmed, port.Number) {
			out = append(out, port.Number)
		}
	}
	slices.Sort(out)
	return out
}
