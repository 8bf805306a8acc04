package reading

import (
	"cmp"
	"strconv"
	"strings"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
)

// addPods records a reading's requests and connections by pod.
func (m *Mesh) addPods(r Reading) {
	var counters traffic.Counters
	if r.Calls != nil && !r.ByPodSince.IsZero() {
		counters.Calls, counters.Refusals = append([]traffic.Call{}, r.ByPod...), r.LimitedByPod
		m.pods.DropStaleNode(r.Node, r.ByPodSince) // Envoy did not count for a part of the interval
	}
	m.pods.Add(r.Node, r.Time, counters)
	m.open.Add(r.Node, r.Time, traffic.Counters{Calls: r.OpenByPod})
}

// PodStats holds the HTTP and gRPC requests of single pods. Its keys are namespace/name.
type PodStats struct {
	// Received is keyed by pod, and then by the pod's own port.
	Received map[string]map[string]*traffic.Stats
	// Open is like Received, for the connections to the pods. They may carry HTTP.
	Open map[string]map[string]*traffic.Stats
	// Outliers is in the order of the services and their ports.
	Outliers []Outlier

	sent map[string]float64
	// limited is keyed by pod and port.
	limited map[[2]string]float64
	// faults holds the active faults, by pod and port.
	faults map[[2]string]*annotation.Fault
	// isMeasured has the pods whose rates of requests are known, and isOpenMeasured has the pods whose Open is known.
	isMeasured, isOpenMeasured map[string]bool
}

// MeasurePods returns the current statistics of all pods.
func (m *Mesh) MeasurePods() *PodStats {
	out := &PodStats{Received: map[string]map[string]*traffic.Stats{}, sent: map[string]float64{}, isMeasured: map[string]bool{}}
	out.faults = map[[2]string]*annotation.Fault{}
	for _, node := range m.Nodes {
		for pod, access := range node.Access {
			for _, f := range access.Faults {
				if f.IsActive(node.Time) && access.LimitsProblem == "" {
					out.faults[[2]string{pod, strconv.Itoa(int(f.Port))}] = &f
				}
			}
		}
		for _, w := range node.Workloads {
			// Without Kubernetes, pods may have no name, and then share their counters.
			if m.pods.IsNodeMeasured(node.Node) && !strings.HasSuffix(w.Pod, "/") {
				out.isMeasured[w.Pod] = true
			}
		}
	}
	for _, s := range m.pods.Flows() {
		if !out.isMeasured[cmp.Or(s.Service, s.Caller)] {
			continue
		}
		if s.Service == "" {
			out.sent[s.Caller] = s.Rate()
			continue
		}
		if out.Received[s.Service] == nil {
			out.Received[s.Service] = map[string]*traffic.Stats{}
		}
		out.Received[s.Service][s.Port] = &s
	}
	out.limited = map[[2]string]float64{}
	for _, r := range m.pods.Refusals() {
		if out.isMeasured[r.Service] {
			out.limited[[2]string{r.Service, r.Port}] = r.PerSecond
		}
	}
	for _, s := range m.Services {
		out.Outliers = append(out.Outliers, out.findOutliers(s)...)
	}
	m.measureOpen(out)
	return out
}

// measureOpen adds the connections of the pods.
func (m *Mesh) measureOpen(out *PodStats) {
	out.Open, out.isOpenMeasured = map[string]map[string]*traffic.Stats{}, map[string]bool{}
	for _, node := range m.Nodes {
		for _, w := range node.Workloads {
			out.isOpenMeasured[w.Pod] = m.open.IsNodeMeasured(node.Node) && !strings.HasSuffix(w.Pod, "/")
		}
	}
	for _, s := range m.open.Flows() {
		if !out.isOpenMeasured[s.Service] {
			continue
		}
		if out.Open[s.Service] == nil {
			out.Open[s.Service] = map[string]*traffic.Stats{}
		}
		out.Open[s.Service][s.Port] = &s
	}
}

// FindOpen returns the connections to a pod's own port.
func (p *PodStats) FindOpen(pod, port string) traffic.Stats {
	if stats := p.Open[pod][port]; stats != nil {
		return *stats
	}
	return traffic.Stats{Service: pod, Port: port, Protocol: "tcp", Measured: p.isOpenMeasured[pod]}
}

// FindSent returns the rate of a pod's outbound requests, and false if it is unknown.
func (p *PodStats) FindSent(pod string) (perSecond float64, ok bool) {
	return p.sent[pod], p.isMeasured[pod]
}

// FindFault returns the active fault of a pod's own port, or nil.
func (p *PodStats) FindFault(pod, port string) *annotation.Fault {
	return p.faults[[2]string{pod, port}]
}

// FindLimited returns the part of the rate of a result of FindReceived that a rate limit refuses.
func (p *PodStats) FindLimited(received traffic.Stats) (perSecond float64) {
	return p.limited[[2]string{received.Service, received.Port}]
}

// FindReceived returns the requests to a port of a service's pod, and false if the port carries only raw TCP.
func (p *PodStats) FindReceived(s *Service, pod Pod, port PodPort) (traffic.Stats, bool) {
	if stats := p.Received[pod.Name][port.FormatOwn()]; stats != nil {
		return *stats, true
	}
	for _, declared := range s.Ports {
		if declared.Number == port.Number && declared.Protocol != "tcp" {
			flow := traffic.Flow{Service: pod.Name, Port: port.FormatOwn()}
			return traffic.Stats{Flow: flow, Measured: p.isMeasured[pod.Name] && !pod.Plaintext}, true
		}
	}
	return traffic.Stats{}, false
}

// FormatOwn returns the number at which the pod itself serves the port.
func (p PodPort) FormatOwn() string { return strconv.Itoa(int(cmp.Or(p.Target, p.Number))) }
