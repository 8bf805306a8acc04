package explain

import (
	"fmt"
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
)

// selectBypasses returns the caller's plaintext connections to the called Service port or to its endpoints.
func (f Facts) selectBypasses() []status.Bypass {
	return slices.DeleteFunc(slices.Clone(f.Kube.Bypasses.Found), func(b status.Bypass) bool {
		isService := !f.Kube.Direct && b.Address.Port() == f.Call.KubePort() && slices.Contains(f.Kube.Service.ClusterIPs, b.Address.Addr())
		return !isService && !slices.ContainsFunc(f.Kube.Endpoints, func(e KubeEndpoint) bool {
			return b.ServerPod != "" && e.Pod == b.ServerPod && e.Target.Port() == b.Address.Port()
		})
	})
}

// describeBypasses reports the caller's plaintext connections for a call that the mesh carries.
func (f Facts) describeBypasses() finding {
	// If the call fails, these may be the only connections that work, so the verdict must not advise resetting them.
	s, found := finding{step: "open connections", mention: unlessFails}, f.selectBypasses()
	count := 0
	for _, b := range found {
		count += b.Connections
	}
	switch {
	case count > 0:
		s.text = fmt.Sprintf("the caller still has %s from before both joined the mesh", text.FormatCount(count, "plaintext connection"))
		s = s.warn(s.text, found[0].SuggestFix())
	case len(f.Kube.Bypasses.Problems) > 0:
		s.text, s.result = f.Kube.Bypasses.Problems[0], warned
	}
	return s
}
