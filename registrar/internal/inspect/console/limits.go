package console

import (
	"slices"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
)

// The values of limitView.Kind.
const (
	kindLimit  = "rate limit"
	kindDryRun = "rate limit dry run"
	kindFault  = "injected fault"
)

// limitView is a rate limit, a dry run or a fault that some pods of a service have on a port.
type limitView struct {
	// Entries are written as in the annotation.
	Kind, Entries string
}

// IsFault reports whether the entry is an injected fault.
func (l limitView) IsFault() bool { return l.Kind == kindFault }

// addLimits adds one pod's limits to a port of the service.
func (s *serviceView) addLimits(number uint16, limits []limitView) {
	for _, l := range limits {
		if p := s.byPort[formatPort(number)]; p != nil && l.Entries != "" && !slices.Contains(p.Limits, l) {
			p.Limits = append(p.Limits, l)
		}
	}
}

// describeLimits returns what applies to a port of a pod. A fault ends by the clock of the pod's node.
func describeLimits(r reading.Reading, pod reading.Pod, port uint16) []limitView {
	a := r.Access[pod.Name]
	if a.LimitsProblem != "" { // the pod's problems say why nothing applies
		return nil
	}
	tried := slices.DeleteFunc(a.Limits.Tried(port), func(l annotation.RateLimit) bool { return !l.DryRun })
	out := []limitView{{kindLimit, a.Limits.Enforced(port).String()}, {kindDryRun, tried.String()}}
	if f := a.Faults.Find(port); f != nil && f.IsActive(r.Time) {
		out = append(out, limitView{kindFault, f.String()})
	}
	return out
}
