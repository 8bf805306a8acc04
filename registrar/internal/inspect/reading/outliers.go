package reading

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

const (
	// A request is slow if it takes slowFactor times the median of the replicas' p95, and minSlowdown seconds more.
	slowFactor  = 3
	minSlowdown = 0.05
	// An outlier has at least minBadRequests slow or failed requests. Their share is shareFactor times the share of the other
	// replicas, and exceeds it by minExcess and by minScore standard errors.
	minBadRequests = 5
	shareFactor    = 2
	minExcess      = 0.05
	minScore       = 4
)

// OutlierKind says how a pod differs from the other replicas.
type OutlierKind string

// The values of OutlierKind.
const (
	FailingPod OutlierKind = "failing"
	SlowPod    OutlierKind = "slow"
)

// Outlier is a pod that fails much more often, or is much slower, than the other pods of a service's port. Its JSON field
// names are stable.
type Outlier struct {
	// Service and Pod are namespace/name. TargetPort is the pod's own number for the service's Port.
	Service    string      `json:"service"`
	Port       string      `json:"port"`
	Pod        string      `json:"pod"`
	TargetPort string      `json:"targetPort"`
	Kind       OutlierKind `json:"kind"`
	// Description compares the pod with the other pods. It starts with the cause if that is an injected fault.
	Description string `json:"description"`
}

// findOutliers compares the pods of each of the service's ports.
func (p *PodStats) findOutliers(s Service) (out []Outlier) {
	byPort := map[uint16][]*traffic.Stats{}
	for _, pod := range s.Pods {
		for _, port := range pod.Ports {
			if stats := p.Received[pod.Name][port.FormatOwn()]; stats != nil && stats.Rate() > 0 {
				byPort[port.Number] = append(byPort[port.Number], stats)
			}
		}
	}
	for _, port := range s.Ports {
		// The pods are sorted by name, and a pod has two records while it is replaced under the same name.
		for _, o := range compareReplicas(slices.Compact(byPort[port.Number])) {
			o.Service, o.Port = s.Key, strconv.Itoa(int(port.Number))
			o.Description = p.BlameFault(o, p.FindFault(o.Pod, o.TargetPort)) + o.Description
			out = append(out, o)
		}
	}
	return out
}

// BlameFault returns the start of an outlier's description if an injected fault explains its numbers, or "". fault is the
// pod's fault, or nil.
func (p *PodStats) BlameFault(o Outlier, fault *annotation.Fault) string {
	calls := p.Received[o.Pod][o.TargetPort]
	failure := cmp.Or(calls.Failures()...)
	switch {
	case o.Kind == FailingPod && failure == outcome.InjectedFault:
		return "because of an injected fault, "
	case fault == nil || !delaysEnough(*fault):
	case o.Kind == SlowPod && ExplainsLatency(*fault, calls.P95()):
		return fmt.Sprintf("because of an injected delay of %s, ", fault.Delay)
	case o.Kind == FailingPod && failure == outcome.NoResponse:
		return fmt.Sprintf("probably because of an injected delay of %s, ", fault.Delay)
	}
	return ""
}

// delaysEnough reports whether a fault delays enough requests to show in the p95.
func delaysEnough(f annotation.Fault) bool { return f.Delay > 0 && f.Percent >= 100*minExcess }

// ExplainsLatency reports whether a fault's delay can cause a p95 of this many seconds.
func ExplainsLatency(f annotation.Fault, p95 float64) bool {
	return delaysEnough(f) && slowFactor*f.Delay.Seconds() >= p95 // a histogram's estimate can be much too high
}

// compareReplicas returns outliers without their service and its port. It reuses the slice.
func compareReplicas(replicas []*traffic.Stats) (out []Outlier) {
	countFailed := func(r *traffic.Stats) tally { return tally{r.Failed() * float64(r.Recent), float64(r.Recent)} }
	total := sumTallies(replicas, countFailed)
	// A pod that fails is often fast, and would make the others look slow.
	replicas = slices.DeleteFunc(replicas, func(r *traffic.Stats) bool {
		own := countFailed(r)
		if !own.standsOut(total) {
			return r.P95() == 0
		}
		text := fmt.Sprintf("%.0f%% of its requests fail, but %.0f%% on the other pods", 100*own.share(), 100*total.subtract(own).share())
		out = append(out, Outlier{Pod: r.Service, TargetPort: r.Port, Kind: FailingPod, Description: text})
		return true
	})
	if len(replicas) < 2 {
		return out
	}
	var latencies []float64
	for _, r := range replicas {
		latencies = append(latencies, r.P95())
	}
	slices.Sort(latencies)
	typical := latencies[(len(latencies)-1)/2]
	countSlow := func(r *traffic.Stats) tally {
		return tally{r.CountSlower(max(slowFactor*typical, typical+minSlowdown)), r.CountSlower(0)}
	}
	total = sumTallies(replicas, countSlow)
	for _, r := range replicas {
		if countSlow(r).standsOut(total) {
			text := fmt.Sprintf("its p95 is %.0f ms, but %.0f ms on the other pods", 1000*r.P95(), max(1000*typical, 1))
			out = append(out, Outlier{Pod: r.Service, TargetPort: r.Port, Kind: SlowPod, Description: text})
		}
	}
	return out
}

// tally counts the slow or the failed requests, and all requests.
type tally struct{ bad, all float64 }

func sumTallies(replicas []*traffic.Stats, count func(*traffic.Stats) tally) (sum tally) {
	for _, r := range replicas {
		t := count(r)
		sum = tally{sum.bad + t.bad, sum.all + t.all}
	}
	return sum
}

func (t tally) share() float64 { return t.bad / t.all }

func (t tally) subtract(o tally) tally { return tally{t.bad - o.bad, t.all - o.all} }

// standsOut compares a pod with the rest of a total that includes it. The two-proportion z-test keeps a few unlucky
// requests from naming a pod.
func (t tally) standsOut(total tally) bool {
	others := total.subtract(t)
	if math.Round(t.bad) < minBadRequests || math.Round(others.all) < minBadRequests {
		return false
	}
	standardError := math.Sqrt(total.share() * (1 - total.share()) * (1/t.all + 1/others.all))
	return t.share() >= shareFactor*others.share() && t.share()-others.share() >= max(minExcess, minScore*standardError)
}
