package explain

import (
	"fmt"
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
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

// mayBypass reports whether the steps describe only the caller's new connections.
func (f Facts) mayBypass() bool { return len(f.selectBypasses())+len(f.Kube.Bypasses.Problems) > 0 }

// appendBypasses adds the caller's plaintext connections to the answer for a call that the mesh carries.
func (f Facts) appendBypasses(a Answer) Answer {
	s, found := Step{Name: "open connections"}, f.selectBypasses()
	count := 0
	for _, b := range found {
		count += b.Connections
	}
	switch {
	case count > 0:
		s.Text = fmt.Sprintf("the caller still has %s from before both joined the mesh", status.FormatCount(count, "plaintext connection"))
		if a.Transport == MutualTLS {
			a.Transport = Mixed
		}
		if a.Works || a.Unknown { // otherwise these may be the only connections that work
			a.Verdict += "; " + s.Text + ": " + found[0].SuggestFix()
		}
	case len(f.Kube.Bypasses.Problems) > 0:
		s.Text = f.Kube.Bypasses.Problems[0]
	default:
		return a
	}
	a.Steps = append(a.Steps, s)
	return a
}
