// Package export decides which ports and pods of Kubernetes Services other meshes can call. The registrars build their
// ingress and their pods' filter chains from the result, and the federation process builds its offers, so all of them agree.
//
// It uses only this mesh's pods, whatever the Service's own failover, so two meshes cannot form a loop.
//
// The ingress reaches the pods at port 15008. Rejected: dialing the target port, where a stale endpoint would pass a peer's
// bytes to a plaintext application. Also rejected: ServiceExport, which needs CRDs, a DNS change and new client URLs.
package export

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/projection"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// MaxPorts limits the exported ports of one Service, because each takes a filter chain in each of its pods.
const MaxPorts = 64

// Service is the state of an exported Service. The caller must not modify it.
type Service struct {
	// Served has only the exported ports, and no Exports.
	Served projection.Served
	// Endpoints are in the family of the primary ClusterIP, by address.
	Endpoints map[netip.Addr][]Endpoint
	// HeldUntil is when the Service must be marked again, because a ready pod waits for its identity's offer. Otherwise it is zero.
	HeldUntil time.Time
	// offeredAt holds the time by which the peers should know each identity.
	offeredAt map[string]time.Time
}

// Endpoint is a pod that an EndpointSlice lists for an exported port.
type Endpoint struct {
	// Port is the Service's port, and Target is the pod's.
	Port, Target uint16
	// Pod is zero if neither the slice nor a record names the pod.
	Pod model.PodRef
	// Ready is set if the ingress sends new connections to the pod.
	Ready bool
	// Open is set if the pod is Ready or in use. Otherwise it asks the peers' HTTP connections to reconnect.
	Open      bool
	SlowStart model.SlowStart
}

// Table follows the exported Services in an engine. It needs the same lock as the engine.
type Table struct {
	engine  *services.Engine
	exports map[model.ServiceKey][]model.Export
	// current holds the last results of TakeChanged, and marked the Services for its next call.
	current map[model.ServiceKey]Service
	marked  map[model.ServiceKey]struct{}
}

// NewTable returns a Table without exports.
func NewTable(engine *services.Engine) *Table {
	return &Table{engine: engine, current: map[model.ServiceKey]Service{}, marked: map[model.ServiceKey]struct{}{}}
}

// Set replaces the exports, and ignores those of mesh hostnames. The next TakeChanged returns all former and current Services.
func (t *Table) Set(exports []model.Export) {
	t.MarkAll()
	t.exports = map[model.ServiceKey][]model.Export{}
	for _, e := range exports {
		if e.Service.Kube {
			t.exports[e.Service] = append(t.exports[e.Service], e)
		}
	}
	t.MarkAll()
}

// MarkAll makes TakeChanged return every exported Service. Call it after a change of the labeled namespaces, which the
// engine does not report for the Services that do not exist.
func (t *Table) MarkAll() {
	for key := range t.exports {
		t.marked[key] = struct{}{}
	}
}

// Mark notes the results of the engine's TakeChangedSpecs and TakeChanges. It reports whether TakeChanged has work.
func (t *Table) Mark(specs []model.ServiceKey, ports []services.Port) bool {
	mark := func(key model.ServiceKey) {
		if key.Kube = true; len(t.exports[key]) > 0 {
			t.marked[key] = struct{}{}
		}
	}
	for _, key := range specs {
		mark(key)
	}
	for _, p := range ports {
		mark(p.Service)
	}
	return len(t.marked) > 0
}

// TakeChanged returns the Services that may have changed since the last call. One that is no longer exported has only its key.
func (t *Table) TakeChanged() []Service {
	var out []Service
	for key := range t.marked {
		s := Service{Served: projection.Served{Key: key}}
		if len(t.exports[key]) == 0 {
			delete(t.current, key)
		} else {
			s = t.describeService(key)
			t.current[key] = s
		}
		out = append(out, s)
	}
	clear(t.marked)
	return out
}

func (t *Table) describeService(key model.ServiceKey) Service {
	out, local := Service{Served: projection.Served{Key: key}}, model.ServiceKey{Namespace: key.Namespace, Name: key.Name}
	isExported := func(number uint16) bool {
		return slices.ContainsFunc(t.exports[key], func(e model.Export) bool { return e.Has(number) })
	}
	spec := t.engine.LookupSpec(local)
	spec.Ports = slices.DeleteFunc(spec.Ports, func(p services.PortSpec) bool { return !isExported(p.Number) })
	if out.Served.Problem = findProblem(key, spec, t.exports[key][0].Ports); !out.Served.Problem.IsZero() {
		return out
	}
	view, _ := t.engine.View(local)
	// An EndpointSlice can list any pod, and one namespace must not expose the pods of another.
	out.Served.Identities = slices.DeleteFunc(slices.Clone(view.Identities), func(id string) bool { return !strings.Contains(id, "/ns/"+key.Namespace+"/sa/") })
	out.Endpoints, out.offeredAt = map[netip.Addr][]Endpoint{}, t.current[key].dateIdentities(out.Served.Identities)
	for i, p := range slices.DeleteFunc(view.Ports, func(p services.PortView) bool { return !isExported(p.Number) }) {
		if spec.Ports[i].Protocol == port.Unknown { // routes do not apply, so they must not make it HTTP
			p.Protocol = port.TCP
		}
		out.addPort(p, view.ClusterIPs[0], t.current[key])
	}
	slices.SortFunc(out.Served.Ports, func(a, b port.Port) int { return int(a.Number) - int(b.Number) })
	return out
}

// findProblem returns why nothing of a Service can be offered, or zero. spec has only the exported ports, and listed are the
// ports of one export.
func findProblem(key model.ServiceKey, spec services.Spec, listed []uint16) model.Problem {
	switch {
	case !spec.Labeled:
		return model.Problem{Cause: fmt.Sprintf("the namespace %s does not have the label %s=true", key.Namespace, annotation.KeyServices), Fix: "add it, or check the name"}
	case !spec.Exists:
		return model.Problem{Cause: fmt.Sprintf("the namespace %s has no Service %s", key.Namespace, key.Name), Fix: "check the name"}
	case len(spec.ClusterIPs) == 0:
		return model.Problem{Cause: "the Service is headless or an ExternalName", Fix: "export a Service with a ClusterIP"}
	case len(spec.Ports) == 0 && len(listed) > 0:
		return model.Problem{Cause: fmt.Sprintf("the Service has no TCP port %d", listed[0]), Fix: "list its ports, not their targetPort"}
	case len(spec.Ports) == 0:
		return model.Problem{Cause: "the Service has no TCP port", Fix: "export a Service that has one"}
	case spec.Unusable != "":
		return model.Problem{Cause: fmt.Sprintf("the Service is left to the network (%s)", spec.Unusable), Fix: "export a Service that the mesh carries"}
	case len(spec.Ports) > MaxPorts:
		return model.Problem{Cause: fmt.Sprintf("%d ports of the Service are exported, at most %d are allowed", len(spec.Ports), MaxPorts), Fix: "list fewer in ports"}
	}
	return model.Problem{}
}

// addPort adds an exported port with its endpoints. former is the Service's previous state.
func (s *Service) addPort(p services.PortView, clusterIP netip.Addr, former Service) {
	endpoints := slices.DeleteFunc(p.Endpoints, func(ep services.EndpointView) bool {
		isOwn, target := ep.Pod.Namespace == s.Served.Key.Namespace || ep.Pod == model.PodRef{}, ep.Target.Port()
		return !isOwn || ep.Target.Addr().Is4() != clusterIP.Is4() || slices.Contains(port.Uncallable(), target) || target == port.ServicesMarked
	})
	isUsed := s.chooseEndpoints(p.Number, endpoints, former)
	for _, ep := range endpoints {
		address := ep.Target.Addr()
		next := Endpoint{Port: p.Number, Target: ep.Target.Port(), Pod: ep.Pod, Ready: isUsed(ep), SlowStart: ep.SlowStart}
		next.Open = next.Ready || isReady(ep)
		s.Endpoints[address] = append(s.Endpoints[address], next)
	}
	if s.Served.Ports = append(s.Served.Ports, port.Port{Number: p.Number, Protocol: p.Protocol}); slices.ContainsFunc(endpoints, isReady) {
		s.Served.Ready = append(s.Served.Ready, p.Number)
	}
}

// ListReady returns the pods to which the ingress sends a port's connections.
func (s Service) ListReady(number uint16) (out []projection.ClusterEndpoint) {
	for address, endpoints := range s.Endpoints {
		if i := slices.IndexFunc(endpoints, func(e Endpoint) bool { return e.Port == number && e.Ready }); i >= 0 {
			out = append(out, projection.ClusterEndpoint{Addr: address, Weight: 1, Health: model.Healthy, SlowStart: endpoints[i].SlowStart})
		}
	}
	return out
}

// FindEndpoint returns a local pod's endpoint for a port. It does not depend on the pod's record, whose loss must not close
// raw TCP connections.
func (s Service) FindEndpoint(pod model.Pod, number uint16) (Endpoint, bool) {
	if pod.Namespace != s.Served.Key.Namespace || !pod.Services.HasListeners() {
		return Endpoint{}, false
	}
	for _, address := range pod.Own() {
		for _, e := range s.Endpoints[address] {
			if e.Port == number && (e.Pod.Name == pod.Name || e.Pod == model.PodRef{}) {
				return e, true
			}
		}
	}
	return Endpoint{}, false
}
