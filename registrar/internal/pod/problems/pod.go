package problems

import (
	"iter"
	"net/netip"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Pod is the state of one attachment at one moment. Its slices and its Workload are shared and must not be modified.
type Pod struct {
	model.Pod
	// Workload is the pod in the Kubernetes API. It is nil in standalone mode, and until the watch delivers the pod.
	Workload *model.Workload
	// Attaching is true during the pod's ADD or adoption, and Leaving during its teardown.
	Attaching, Leaving bool
	// Registered is true if the publisher and the mesh DNS know the pod.
	Registered bool
	// Unread is true after a restart of the registrar, until the pod's listen table has been read.
	Unread bool
	// Inbound is true if the mesh's inbound listener is listening in the pod.
	Inbound bool
	// Health is the health with which reachable ports are published.
	Health model.Health
	// Listening are the ports on which the mesh reaches the application.
	Listening []uint16
	// Unconfirmed are the ports that wait for Envoy to acknowledge a change, or that are being removed.
	Unconfirmed []uint16
	// Closed are the pod's containerPorts and target ports on which nothing listens, by address.
	Closed []netip.AddrPort
	// Listeners describes all ports on which the applications listen. It is empty if that is not known.
	Listeners string
}

// Snapshot returns the current state of all attachments of this node, in any order. The caller owns the slice.
type Snapshot func() []Pod

func (p Pod) isAttached() bool { return !p.Attaching && !p.Leaving }

// isEnding reports whether the pod is known to be terminating or finished.
func (p Pod) isEnding() bool { return p.Workload != nil && p.Workload.Ending != model.Living }

// omitSuperseded yields the attachments whose pod has no newer one. It has a newer one after its sandbox was recreated.
func omitSuperseded(pods []Pod) iter.Seq[*Pod] {
	newest := make(map[string]time.Time, len(pods))
	for i := range pods {
		if p := &pods[i]; !p.Leaving && p.Since.After(newest[p.UID]) {
			newest[p.UID] = p.Since
		}
	}
	return func(yield func(*Pod) bool) {
		for i := range pods {
			if p := &pods[i]; !newest[p.UID].After(p.Since) && !yield(p) {
				return
			}
		}
	}
}
