package usage

import (
	"fmt"
	"maps"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	// minDelay is the time that requests may wait in Envoy's queues, and also the shortest delay.
	minDelay = 20 * time.Millisecond
	maxDelay = time.Second
	// queuePasses converts the wait of an unread request to its whole time in queues. A request also waits at its server's
	// listener, and its response waits twice more. The factor is measured with the row flood of `make bench`.
	queuePasses = 10
)

// throttle delays the requests of flooding pods. Workers serve all readable connections in turn, so the flood's queue delays
// every pod. The throttle moves that wait into a timer of the flooding pod. It is not safe for concurrent use.
type throttle struct {
	cfg *Config
	// byNamespace has only delays of at least minDelay.
	byNamespace map[string]*delay
}

type delay struct {
	duration time.Duration
	// pods holds the container IDs of the delayed pods, and busiest names one of them.
	pods    map[string]bool
	busiest string
}

// update adjusts the delays once for each survey. f is nil if no namespace dominates a busy Envoy. A delay grows only while the
// requests wait in Envoy, so it costs little throughput, and an Envoy that keeps up delays nothing.
func (t *throttle) update(f *flood) {
	var waited time.Duration
	if f != nil && f.hasNeighbors && t.cfg.Shares.IsEnforced() {
		// By Little's law, the wait is the queue's length divided by the rate.
		waited = time.Duration(queuePasses * float64(f.queue) / f.requests * float64(time.Second))
	}
	maps.DeleteFunc(t.byNamespace, func(namespace string, d *delay) bool {
		if f == nil || f.namespace != namespace {
			d.duration /= 2
		} else if waited < minDelay {
			d.duration -= d.duration / 10
		}
		return d.duration < minDelay
	})
	if waited < minDelay {
		return
	}
	d := t.byNamespace[f.namespace]
	if d == nil {
		d = &delay{pods: map[string]bool{}}
		t.byNamespace[f.namespace] = d
		t.cfg.Log.Warn("namespace floods Envoy, so its requests are delayed", "namespace", f.namespace, "pod", f.busiest.pod.Name)
	}
	d.duration, d.busiest = min(d.duration+waited, maxDelay).Round(time.Millisecond), f.busiest.pod.Name
	for _, p := range f.pods {
		d.pods[p.Key.ContainerID] = true
	}
}

// listDelays returns the delays by container ID.
func (t *throttle) listDelays() map[string]time.Duration {
	out := map[string]time.Duration{}
	for _, d := range t.byNamespace {
		for id := range d.pods {
			out[id] = d.duration
		}
	}
	return out
}

// listFindings returns a finding for each delayed namespace, and for the flood if it is not delayed. f may be nil.
func (t *throttle) listFindings(f *flood) (out []Finding) {
	const fix = "give the pod fewer connections, spread the load over more nodes, or raise Envoy's CPU limit"
	for namespace, d := range t.byNamespace {
		out = append(out, Finding{d.busiest, model.Excess{Namespace: namespace, Resource: ResourceCPU, Effect: model.ShareDelayed, Message: fmt.Sprintf(
			"pod %s sent more requests than Envoy can handle, so each HTTP request of the namespace's busiest pods waits %d ms: %s",
			d.busiest, d.duration.Milliseconds(), fix)}})
	}
	if f != nil && t.byNamespace[f.namespace] == nil {
		out = append(out, Finding{f.busiest.pod.Name, model.Excess{Namespace: f.namespace, Resource: ResourceCPU, Effect: model.ShareWarned, Message: fmt.Sprintf(
			"pod %s sends about %.0f requests per second over %d connections, and its namespace sends %.0f%% of a busy Envoy's requests; %s: %s",
			f.busiest.pod.Name, f.busiestRequests, f.busiest.http, f.percent, t.explainInaction(*f), fix)}})
	}
	return out
}

func (t *throttle) explainInaction(f flood) string {
	switch {
	case !t.cfg.Shares.IsEnforced():
		return "it can slow down other pods, because shares are not enforced"
	case !f.hasNeighbors:
		return "it is not delayed, because no other namespace has a pod on the node"
	}
	return "it is not delayed while Envoy keeps up"
}
