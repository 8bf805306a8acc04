package console

import (
	"cmp"
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/diagnosis"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/portpair"
)

// podView is a pod of a service with the requests to each of its ports.
type podView struct {
	reading.Pod
	Ports    []podPortView
	Problems []string
}

// IsIdle reports whether the pod is healthy, and is known to have no requests.
func (p podView) IsIdle() bool {
	return len(p.Problems) == 0 && !slices.ContainsFunc(p.Ports, func(port podPortView) bool {
		return port.Health != model.Healthy.String() || port.Calls == nil || !port.Calls.Measured || port.Calls.Rate() > 0
	})
}

// podPortView is a port of a pod. Calls is nil for raw TCP, of which only the Open connections are counted by pod.
type podPortView struct {
	reading.PodPort
	Calls   *traffic.Stats
	Open    traffic.Stats
	Outlier *reading.Outlier
	// IsLimited is set if a rate limit refuses some of the Calls.
	IsLimited bool
}

// FormatNumbers returns the service's port with the pod's own port.
func (p podPortView) FormatNumbers() string { return portpair.Format(p.BuildPair("")) }

// listPods returns a service's pods. Outliers come first, so that a truncated table has them.
func (v *view) listPods(s *serviceView) (out []podView) {
	outliers := map[[2]string]*reading.Outlier{}
	for _, o := range v.pods.Outliers {
		if o.Service == s.Key {
			outliers[[2]string{o.Pod, o.Port}] = &o
		}
	}
	var others []podView
	for _, pod := range s.Pods {
		row := podView{Pod: pod, Problems: v.podProblems[pod.Name]}
		for _, p := range pod.Ports {
			port := podPortView{PodPort: p, Outlier: outliers[[2]string{pod.Name, formatPort(p.Number)}]}
			if calls, ok := v.pods.FindReceived(&s.Service, pod, p); ok {
				port.Calls, port.IsLimited = &calls, v.pods.FindLimited(calls) > 0
			} else {
				port.Open = v.pods.FindOpen(pod.Name, p.FormatOwn())
			}
			row.Ports = append(row.Ports, port)
		}
		if slices.ContainsFunc(row.Ports, func(p podPortView) bool { return p.Outlier != nil }) {
			out = append(out, row)
		} else {
			others = append(others, row)
		}
	}
	return append(out, others...)
}

// addOutliers adds the pods that fail much more often, or are much slower, than their replicas. If several services lead
// to a pod's port, it is listed once, and preferably under a service that is called.
func (v *view) addOutliers() {
	countCallers := func(o reading.Outlier) int { return min(v.services[o.Service].byPort[o.Port].Callers, 1) }
	outliers := slices.Clone(v.pods.Outliers)
	slices.SortStableFunc(outliers, func(a, b reading.Outlier) int { return cmp.Compare(countCallers(b), countCallers(a)) })
	seen := map[*traffic.Stats]bool{}
	for _, o := range outliers {
		calls, p := v.pods.Received[o.Pod][o.TargetPort], v.services[o.Service].byPort[o.Port]
		if seen[calls] {
			continue
		}
		seen[calls] = true
		a := v.newPortAttention(p, slow, string(o.Kind)+" pod", o.Description+" of "+p.Target())
		a.Subject, a.Figure, a.Unit = o.Pod, formatSeconds(calls.P95()), "p95"
		if o.Kind == reading.FailingPod {
			if p.isSymptom {
				continue
			}
			v.attention = slices.DeleteFunc(v.attention, func(note attention) bool { // it counts the same errors
				return note.port == p && note.State == idle && note.kind == diagnosis.Application && len(note.Details) == 0
			})
			for _, e := range v.services[o.Service].Callers {
				e.hasAlarm = e.hasAlarm || e.Port == o.Port
			}
			a.State, a.Figure, a.Unit, a.Spark = failing, formatShare(calls.Failed()), "of "+formatRate(calls.Rate()), new(drawCalls(*calls))
		}
		hasFault := slices.ContainsFunc(p.faults, func(f podFault) bool { return f.pod == o.Pod && v.pods.BlameFault(o, &f.Fault) != "" })
		v.addUnlessExplained(a, hasFault, "Explains the "+a.Badge+" "+o.Pod)
	}
}
