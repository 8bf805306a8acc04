package collect

import (
	"net/netip"
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/check"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

func (c *Check) collectPolicyFacts() check.PolicyFacts {
	if c.src.Cluster == nil {
		return check.PolicyFacts{}
	}
	return check.PolicyFacts{
		Forbidden: c.src.Cluster.ListForbiddenPolicies(),
		Blocks:    c.src.Cluster.Source.FindServiceBlocks(func() []model.ServicePath { return listServicePaths(c.src.Kube.Services()) }),
	}
}

// listServicePaths returns one endpoint for each ClusterIP and port that the mesh carries.
func listServicePaths(views []services.View) (paths []model.ServicePath) {
	for _, v := range views {
		for _, p := range v.Ports {
			for _, ip := range v.ClusterIPs {
				i := slices.IndexFunc(p.Endpoints, func(e services.EndpointView) bool { return e.Target.Addr().Is4() == ip.Is4() })
				if i >= 0 && (v.Carried() || p.Routed) && v.Affinity == nil { // with session affinity, Envoy dials the ClusterIP
					paths = append(paths, model.ServicePath{Service: v.Key, ClusterIP: netip.AddrPortFrom(ip, p.Number), Target: p.Endpoints[i].Target})
				}
			}
		}
	}
	return paths
}
