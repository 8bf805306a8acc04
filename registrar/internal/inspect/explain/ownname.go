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

// checkOwnName checks a pod's call to its own name.
func (f Facts) checkOwnName() finding {
	port := cmp.Or(f.Call.Port, httpPort)
	s := finding{step: nameStep, text: f.Call.Host + " resolves to the caller's pod IP, so the connection bypasses the mesh"}
	if f.Call.Port == 0 && f.Service != nil && f.Service.Default != httpPort {
		return s.fail("a pod's calls to its own hostname bypass the mesh, so the default port does not apply", fmt.Sprintf("call %s:%d", f.Call.Host, f.Service.Default)).
			observe("the default port does not apply to a pod's calls to its own hostname")
	}
	for _, p := range f.Pods {
		if p.Name == f.Caller.Pod && p.Health == model.Unhealthy.String() {
			return s.observe("%s does not serve port %d", p.Name, port).failAsObserved(f.explainUnhealthy(p))
		}
	}
	s = s.observe("%s connects directly to its own port %d, bypassing the mesh", f.Caller.Pod, port)
	return s.remark(s.observation.full)
}
