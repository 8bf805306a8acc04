package explain

import (
	"cmp"
	"fmt"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// CallsOnePod reports whether the call is for the name of a single pod, which need not be Ready.
func (f Facts) CallsOnePod() bool {
	if f.Service == nil {
		return false
	}
	_, single := f.Service.ParentName()
	return single
}

// callsOwnName reports whether the caller looks up its own name. Such a call bypasses Envoy.
func (f Facts) callsOwnName() bool {
	return f.Call.Host == f.Caller.OwnName && !f.Call.Address.IsValid() && !f.Caller.NoNames
}

// explainOwnName completes the answer for a pod that calls its own name.
func (f Facts) explainOwnName(a Answer) Answer {
	port := cmp.Or(f.Call.Port, httpPort)
	s := Step{Name: "name", Text: f.Call.Host + " is the caller's own address, so the connection bypasses the mesh"}
	if f.Call.Port == 0 && f.Service != nil && f.Service.Default != httpPort {
		s.Fault = fmt.Sprintf("a pod calls its own name without the mesh, so the default port does not apply: call %s:%d", f.Call.Host, f.Service.Default)
	}
	for _, p := range f.Pods {
		if s.Fault == "" && p.Name == f.Caller.Pod && p.Health == model.Unhealthy.String() {
			s.Fault = fmt.Sprintf("%s does not answer on port %d: %s", p.Name, port, f.explainUnhealthy(p))
		}
	}
	verdict := fmt.Sprintf("%s reaches whatever listens on its own port %d, without the mesh", f.Caller.Pod, port)
	return Answer{Works: s.Fault == "", Verdict: cmp.Or(s.Fault, verdict), Steps: append(a.Steps, s)}
}
