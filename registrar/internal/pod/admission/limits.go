package admission

import (
	"slices"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// ResolveLimits returns the rate limits and the faults that a pod's current annotations and namespace ask for, and the
// errors of the entries that are ignored.
func ResolveLimits(pod model.Pod, w model.Workload) (annotation.RateLimits, annotation.Faults, annotation.Errors) {
	ports := pod.Ports
	if listed, err := parsePorts(w.Annotations); err == nil && ListsPorts(w.Annotations) {
		ports = listed.Ports // the pod gets them a moment later
	}
	tcpPorts := listNumbers(slices.DeleteFunc(slices.Clone(ports), func(p port.Port) bool { return p.Protocol.Class() != port.ClassTCP }))
	limits, invalidLimits := annotation.ResolveRateLimits(DescribeAccess(pod, w), tcpPorts)
	faults, invalidFaults := annotation.ParseFaults(w.Annotations, tcpPorts)
	return limits, faults, slices.Concat(invalidLimits, invalidFaults)
}

func checkLimits(pod model.Pod, w model.Workload) []Problem {
	_, _, invalid := ResolveLimits(pod, w)
	return IgnoredEntries(invalid)
}
