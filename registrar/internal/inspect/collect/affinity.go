package collect

import (
	"fmt"
	"net/netip"
	"slices"

	auditcollect "github.com/portolan-mesh/portolan/registrar/internal/inspect/audit/collect"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// explainObstacle returns why the calls to a Service with session affinity are plaintext.
func explainObstacle(a *services.Affinity) string {
	why := "it is left to the network"
	switch a.Obstacle {
	case services.Dials15009:
		why = "that needs services.port=target for mutual TLS"
	case services.OutsideEndpoint:
		why = "its endpoint " + a.Endpoint + " does not use the mesh for Services, which all must do for mutual TLS"
	case services.NoAffinityKey:
		why = "its pod " + a.Endpoint + " has too many subset keys, or still waits for its listeners"
	case services.TooManyWorkloads:
		why = fmt.Sprintf("its pods belong to %d workloads, but mutual TLS allows only %d", len(a.Replicas), model.MaxAffinityWorkloads)
	case services.LeftToNetwork:
	}
	return "it has sessionAffinity: ClientIP, and " + why
}

// markPlaintext corrects the endpoints that a route calls, if Envoy reaches them through kube-proxy in plaintext.
func markPlaintext(endpoints []explain.KubeEndpoint, v services.View) {
	for i, e := range endpoints {
		if v.Affinity.IsPlaintext() && !e.Plaintext {
			endpoints[i].Plaintext, endpoints[i].Obstacle = true, "the Service "+v.Key.String()+" gets no mutual TLS: "+explainObstacle(v.Affinity)
		}
	}
}

// addUncarried tells each pod which of its ports get plaintext from mesh pods, and why.
func (c *Access) addUncarried(pods []auditcollect.Pod) {
	var addresses []netip.Addr
	for _, p := range pods {
		addresses = append(addresses, p.Addresses...)
	}
	found := c.src.Kube.ListUncarried(addresses)
	for i, p := range pods {
		byPort := map[uint16][]string{}
		for _, address := range p.Addresses {
			for _, target := range found[address] {
				text := "the mesh does not carry the Service " + target.Service.Key.String() + ": " + explainNotCarried(target.Service).String()
				if !slices.Contains(byPort[target.Port], text) {
					byPort[target.Port] = append(byPort[target.Port], text)
				}
			}
		}
		pods[i].Uncarried = byPort
	}
}
