package lint

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// stickyService is a Service whose own annotation asks for sticky sessions.
type stickyService struct {
	object
	line   int
	key    model.ServiceKey
	byPort annotation.PortBalancing
	// limit applies to all of its ports.
	limit model.StickyLimit
}

// findStickyLimit returns the limit that a Service's manifest sets for all ports, or "".
func findStickyLimit(v *value) model.StickyLimit {
	mode := cmp.Or(v.getText("metadata", "annotations", "service.kubernetes.io/topology-mode"), v.getText("metadata", "annotations", "service.kubernetes.io/topology-aware-hints"))
	switch {
	case v.getText("spec", "sessionAffinity") == "ClientIP":
		return model.StickyOverridden
	case v.getText("spec", "internalTrafficPolicy") == "Local", v.getText("spec", "trafficDistribution") != "", mode == "Auto", mode == "auto":
		return model.StickyLocal
	}
	return ""
}

// checkStickyServices warns once for each Service whose sticky value has a limit.
func (l *Linter) checkStickyServices() {
	if len(l.sticky) == 0 {
		return
	}
	specs := l.routing.newSpecFinder(l.routing.routes, l.namespaces)
	for _, s := range l.sticky {
		spec := specs.findAtBest(s.key)
		// Routes use HTTP, whatever a port declares.
		isHTTP := func(p services.PortSpec) bool {
			return p.Protocol.Class() == port.ClassHTTP || len(specs.expected[s.key]) > 0
		}
		for _, p := range spec.Ports {
			sticky := model.NewStickiness(s.byPort.Find(p.Number))
			sticky.Limit = s.limit
			switch {
			case spec.Unusable == services.Headless:
				sticky.Limit = model.StickyHeadless
			case isHTTP(p):
			case s.byPort[p.Number].IsSticky() || !slices.ContainsFunc(spec.Ports, isHTTP):
				sticky.Limit = model.StickyRawTCP
			default: // a value for all ports is meant for the HTTP ports
				continue
			}
			if cause, fix := sticky.DescribeLimit(); sticky.Key != "" && cause != "" {
				l.add(s.object, s.line, Warning, fmt.Sprintf("port %d: %s: %s", p.Number, cause, fix))
				break
			}
		}
	}
}
