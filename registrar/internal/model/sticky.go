package model

import "github.com/portolan-mesh/portolan/api/annotation"

// Stickiness describes a port's sticky sessions for diagnostics. The zero value means that none are asked for.
type Stickiness struct {
	// Key is the result of annotation.SessionKey.String.
	Key   string      `json:"key"`
	Limit StickyLimit `json:"limit,omitempty"`
}

// StickyLimit is why a key does not select the same pod for all callers.
type StickyLimit string

// The limits. With all but StickyLocal, the key has no effect.
const (
	StickyOverridden StickyLimit = "session-affinity"
	StickyRawTCP     StickyLimit = "raw-tcp"
	StickyHeadless   StickyLimit = "headless"
	StickyHostname   StickyLimit = "mesh-hostname"
	// StickyLocal means that nodes use different endpoints.
	StickyLocal StickyLimit = "topology"
)

// NewStickiness returns the stickiness that the settings ask for, without a limit.
func NewStickiness(b annotation.Balancing) Stickiness {
	if key, ok := b.Algorithm().SessionKey(); ok {
		return Stickiness{Key: key.String()}
	}
	return Stickiness{}
}

// Applies reports whether the key selects the pod of an HTTP request.
func (s Stickiness) Applies() bool { return s.Key != "" && (s.Limit == "" || s.Limit == StickyLocal) }

// DescribeLimit returns the effect of the limit and its fix. Both are empty if there is no limit.
func (s Stickiness) DescribeLimit() (cause, fix string) {
	subject := "stickiness by " + s.Key
	switch s.Limit {
	case StickyOverridden:
		return subject + " has no effect, because sessionAffinity: ClientIP selects the pod", "remove one of the two"
	case StickyRawTCP:
		return subject + " has no effect, because the port is raw TCP", "set its appProtocol to http, or name only HTTP ports in " + annotation.KeyLoadBalancing
	case StickyHeadless:
		return subject + " has no effect, because the clients of a headless Service select the pod", "give the Service a ClusterIP"
	case StickyHostname:
		return subject + " has no effect on a mesh hostname", "call a Kubernetes Service, in a namespace with the label " + annotation.KeyServices + "=true"
	case StickyLocal:
		return subject + " holds only among callers that use the same endpoints, and the Service prefers nearby ones",
			"if a session's requests come from several zones or nodes, remove its trafficDistribution, topology-mode or internalTrafficPolicy"
	}
	return "", ""
}
