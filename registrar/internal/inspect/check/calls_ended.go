package check

import (
	"fmt"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/diagnosis"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// meshState holds what a node knows now, to tell whether remembered calls could still go the same way.
type meshState struct {
	// isComplete is false if the node may lack Services.
	isComplete bool
	// hostnames holds the mesh services, backends the backends of routes, and pods the names under which pod IPs are called.
	hostnames, backends, pods map[string]bool
	services                  map[string]status.KubeService
	parents                   map[string][]status.RouteParent
	// callers holds the node's pods, by the names under which their calls are counted.
	callers map[string][]model.Pod
}

func (f NodeFacts) indexState() meshState {
	s := meshState{
		isComplete: f.Status.KubeServicesProblem == "", hostnames: map[string]bool{}, backends: map[string]bool{}, pods: map[string]bool{},
		services: map[string]status.KubeService{}, parents: map[string][]status.RouteParent{}, callers: map[string][]model.Pod{},
	}
	for _, service := range f.Status.Services {
		s.hostnames[service.Service] = true
	}
	for _, service := range f.Status.KubeServices {
		s.services[service.Service] = service
	}
	for _, p := range f.Status.Routes {
		s.parents[p.Service] = append(s.parents[p.Service], p)
		for _, r := range p.Rules {
			for _, b := range r.Backends {
				s.backends[b.Service] = true
			}
		}
	}
	for _, ep := range f.Records {
		if ep.Metadata[model.ServicesKey] != "" {
			s.pods[ep.Identity.Namespace+"/"+ep.Identity.Account] = true
		}
	}
	for _, p := range f.Calls.Pods {
		for _, name := range p.listNames() {
			s.callers[name] = append(s.callers[name], p.Pod)
		}
	}
	return s
}

// explainDeparture returns why the mesh no longer carries a flow's calls, or "" if it may.
func (s meshState) explainDeparture(f diagnosis.Flow) string {
	isCarried := func(p model.Pod) bool {
		_, isService := s.services[f.Service]
		return p.Services.State != model.ServicesStandby || !p.Unnamed && (s.hostnames[f.Service] || !isService)
	}
	if callers := s.callers[f.Caller]; len(callers) > 0 && !f.Partial && !slices.ContainsFunc(callers, isCarried) {
		return "the calling pod has left the mesh"
	}
	if !s.isComplete || !isOwnService(f) || f.Partial || s.hostnames[f.Service] || s.backends[f.Service] || len(s.parents[f.Service]) > 0 {
		return ""
	}
	service, exists := s.services[f.Service]
	switch {
	case f.IsRawTCP() && f.Failures[outcome.NoReadyPod] == 0 && s.pods[f.Service]: // the calls may be for pod IPs
	case !exists:
		return "the service no longer exists, or has left the mesh"
	case !service.Carried && len(service.ClusterIPs) > 0 && slices.ContainsFunc(service.Ports, func(p status.KubeServicePort) bool { return p.Endpoints > 0 }):
		return "the mesh no longer carries the Service"
	}
	return ""
}

// isOwnService reports whether a flow's calls went to a service of this mesh, and not to an address or a peer.
func isOwnService(f diagnosis.Flow) bool {
	return f.Peer == "" && strings.Contains(f.Service, "/") && !strings.Contains(f.Service, "@")
}

// explainRouteChange returns why the port's routes can no longer cause a failure, or "" if they may.
func (s meshState) explainRouteChange(f diagnosis.Flow, failure outcome.Failure) string {
	for _, p := range s.parents[f.Service] {
		rules := s.selectRules(p, f)
		switch {
		case p.Rejection != "": // Envoy keeps the earlier rules
			return ""
		case failure == outcome.InvalidRoute && slices.ContainsFunc(rules, status.RouteRule.MayFail):
			return ""
		case failure == outcome.NoMatchingRule && len(rules) > 0 && !slices.ContainsFunc(rules, func(r status.RouteRule) bool { return r.Match == status.AnyRequest }):
			return ""
		}
	}
	if failure == outcome.InvalidRoute {
		return "no rule of the port's routes fails now"
	}
	return "every request to the port has a destination now"
}

// selectRules returns the rules of a parent that apply to a flow.
func (s meshState) selectRules(p status.RouteParent, f diagnosis.Flow) []status.RouteRule {
	// prefer returns the rules that match first, or else those that match second.
	prefer := func(rules []status.RouteRule, read func(status.RouteRule) string, first, second string) []status.RouteRule {
		if !slices.ContainsFunc(rules, func(r status.RouteRule) bool { return read(r) == first }) {
			first = second
		}
		return slices.DeleteFunc(slices.Clone(rules), func(r status.RouteRule) bool { return read(r) != first })
	}
	rules := p.Rules
	// The calls to a headless Service count under the target port, and its rules have the Service's port.
	if service, ok := s.services[f.Service]; !ok || len(service.ClusterIPs) > 0 {
		rules = prefer(rules, func(r status.RouteRule) string { return fmt.Sprint(r.Port) }, f.Port, "0")
	}
	namespace, _, _ := strings.Cut(f.Caller, "/")
	return prefer(rules, func(r status.RouteRule) string { return r.Callers }, namespace, "")
}
