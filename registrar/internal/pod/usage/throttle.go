package usage

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/sleep"
)

const (
	// minDelay is the time that requests may wait in Envoy's queues, and also the shortest delay.
	minDelay = 20 * time.Millisecond
	maxDelay = time.Second
	// The queue is sampled several times, because a single burst fills it too.
	queueSamples   = 9
	sampleInterval = 50 * time.Millisecond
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
func (t *throttle) update(ctx context.Context, f *flood) {
	var waited time.Duration
	if f != nil && f.hasNeighbors && t.cfg.Shares.IsEnforced() {
		waited = t.measureWait(ctx, *f)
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
	maps.Copy(d.pods, f.pods)
}

// measureWait returns how long a request of the flood waits in queues. By Little's law, that is their length divided by the rate.
func (t *throttle) measureWait(ctx context.Context, f flood) time.Duration {
	lengths := make([]int, queueSamples)
	for i := range lengths {
		for _, s := range t.cfg.takeCensus() {
			if f.pods[s.pod.Key.ContainerID] {
				lengths[i] += s.unread
			}
		}
		if !sleep.For(ctx, sampleInterval) {
			return 0
		}
	}
	slices.Sort(lengths)
	return time.Duration(queuePasses * float64(lengths[queueSamples/2]) / f.requests * float64(time.Second))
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
			"pod %s sends about %.0f requests per second over %d connections, and its namespace sends %.0f%% of a busy Envoy's requests, which can delay other pods: %s",
			f.busiest.pod.Name, f.busiestRequests, f.busiest.http, f.percent, fix)}})
	}
	return out
}
