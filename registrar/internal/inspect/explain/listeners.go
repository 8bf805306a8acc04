package explain

import (
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// LacksListeners reports whether a pod on another node may have a closed port. Only that node knows on which ports the
// application does listen.
func (f Facts) LacksListeners() bool {
	return slices.ContainsFunc(newCallTarget(f).endpoints, func(e endpoint) bool { return e.Node != f.Node && e.mayBeClosed })
}

// isUnhealthy reports whether the pod's registrar withholds the called port.
func (p Pod) isUnhealthy() bool { return p.Health == model.Unhealthy.String() && !p.Unmanaged }

// IsClosed reports whether nothing listens on the endpoint's port.
func (e KubeEndpoint) IsClosed() bool { return e.Listening != nil && !*e.Listening }

func (e KubeEndpoint) lacksListeners() bool { return e.IsClosed() && e.Listeners == "" }

// formatListeners returns a clause to append to the statement that the port is closed, or "".
func (e KubeEndpoint) formatListeners() string {
	if e.Listeners == "" {
		return ""
	}
	return "; the application listens on " + e.Listeners
}
