package services

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Affinity describes a Service with sessionAffinity: ClientIP. Envoy dials its ClusterIP, so that kube-proxy selects the pod.
// All of its pods must therefore accept the same kind of connection.
type Affinity struct {
	// Obstacle is why that connection is plaintext. It is empty for mutual TLS.
	Obstacle Obstacle
	// Endpoint is the namespace/name or the address of the first endpoint that causes the obstacle, if one does.
	Endpoint string
	// Replicas are the sorted results of model.NameReplicas for the endpoints, ready or not.
	Replicas []string
}

// Obstacle is why the calls to a Service with session affinity cannot use mutual TLS.
type Obstacle string

// The obstacles.
const (
	// LeftToNetwork means that the Service has a Spec.Unusable.
	LeftToNetwork Obstacle = "left-to-network"
	// Dials15009 means that the node does not dial target ports, which are all that kube-proxy knows.
	Dials15009 Obstacle = "dials-15009"
	// OutsideEndpoint means that an endpoint does not use the mesh for Services.
	OutsideEndpoint Obstacle = "outside-endpoint"
	// NoAffinityKey means that an endpoint's record lacks model.AffinityKey.
	NoAffinityKey Obstacle = "no-affinity-key"
	// TooManyWorkloads means that Replicas exceeds model.MaxAffinityWorkloads.
	TooManyWorkloads Obstacle = "too-many-workloads"
)

// IsPlaintext reports whether the Service has session affinity, and an obstacle. a may be nil.
func (a *Affinity) IsPlaintext() bool { return a != nil && a.Obstacle != "" }

// SetPortMode sets the port that this node's calls to Services dial. Call it before the first Service is set.
func (e *Engine) SetPortMode(mode model.PortMode) { e.mode = mode }

// findAffinity returns nil for a Service without session affinity. It ignores topology, so that all nodes agree.
func (e *Engine) findAffinity(s *model.KubeService) *Affinity {
	if !s.ClientIPAffinity {
		return nil
	}
	replicas, blocking := map[string]bool{}, map[Obstacle][]string{}
	for _, slice := range e.slicesOf[s.Key] {
		for _, ep := range slice.Endpoints {
			a, pod := e.addresses[ep.Address], ep.Pod
			r := a.findRecord(pod)
			if r != nil {
				pod = r.pod
			}
			name := ep.Address.String()
			if pod.Name != "" {
				name = pod.Namespace + "/" + pod.Name
				replicas[model.NameReplicas(name)] = true
			}
			switch {
			case !ep.Ready && !ep.Serving:
			case r != nil && !r.acceptsAffinity:
				blocking[NoAffinityKey] = append(blocking[NoAffinityKey], name)
			case a.findState(r, candidate{SliceEndpoint: &ep}) == Plaintext:
				blocking[OutsideEndpoint] = append(blocking[OutsideEndpoint], name)
			}
		}
	}
	out := &Affinity{Replicas: slices.Sorted(maps.Keys(replicas))}
	switch {
	case findUnusable(s) != "":
		out.Obstacle = LeftToNetwork
	case !e.mode.DialsTarget():
		out.Obstacle = Dials15009
	case len(blocking[OutsideEndpoint]) > 0:
		out.Obstacle, out.Endpoint = OutsideEndpoint, slices.Min(blocking[OutsideEndpoint])
	case len(blocking[NoAffinityKey]) > 0:
		out.Obstacle, out.Endpoint = NoAffinityKey, slices.Min(blocking[NoAffinityKey])
	case len(replicas) > model.MaxAffinityWorkloads:
		out.Obstacle = TooManyWorkloads
	}
	return out
}

// UncarriedTarget is a pod's port that gets plaintext from mesh pods, because the mesh does not carry one of its Services.
type UncarriedTarget struct {
	Port uint16
	// Service has no Ports.
	Service View
}

// ListUncarried returns such ports for each of the addresses, ordered by port and Service.
func (e *Engine) ListUncarried(ips []netip.Addr) map[netip.Addr][]UncarriedTarget {
	out, views := map[netip.Addr][]UncarriedTarget{}, map[model.ServiceKey]View{}
	for _, ip := range ips {
		a := e.addresses[ip]
		if a == nil {
			continue
		}
		for _, l := range a.listings {
			s := e.services[serviceOf(l.slice)]
			if s == nil || len(s.ClusterIPs) == 0 || !e.isLabeled(s.Key.Namespace) {
				continue
			}
			v, known := views[s.Key]
			if !known {
				v = e.summarizeService(s)
				views[s.Key] = v
			}
			for _, p := range l.slice.Ports {
				if !v.Carried() && v.Reason != NoMeshEndpoints {
					out[ip] = append(out[ip], UncarriedTarget{Port: p.Number, Service: v})
				}
			}
		}
		slices.SortFunc(out[ip], func(x, y UncarriedTarget) int {
			return cmp.Or(cmp.Compare(x.Port, y.Port), x.Service.Key.Compare(y.Service.Key))
		})
	}
	return out
}
