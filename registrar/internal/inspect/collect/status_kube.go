package collect

import (
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/admission"
	"github.com/portolan-mesh/portolan/registrar/internal/setting"
)

// addKubeServices adds the Kubernetes Services of labeled namespaces to doc, which must already have the pods and the routes.
func (c *Status) addKubeServices(doc *status.Document) {
	doc.KubeServicesProblem = c.src.Kube.Problem()
	views := slices.DeleteFunc(c.src.Kube.Services(), func(v services.View) bool { return !v.Labeled })
	if len(views) == 0 {
		return
	}
	causes := c.src.explainPodsWithoutServices()
	listeners := newListenerReader(c.src.Log, c.src.Pods.Status())
	routed, backends := indexRoutedPorts(doc.Routes), indexBackends(doc.Routes)
	members := indexMembers(views)
	for _, v := range views {
		s := convertKubeService(v, causes)
		for i, p := range v.Ports {
			s.Ports[i].SharesHeadless = !s.Carried && slices.ContainsFunc(p.Endpoints, func(e services.EndpointView) bool { return members[e.Target] })
		}
		switch {
		case s.Headless: // its calls are carried with or without routes
		case routed.coversService(v): // its own endpoints matter only if it is also a backend, which the routes' findings cover
			s.Carried, s.Reason, s.UnmatchedSelector, s.Plaintext = true, model.Problem{}, "", nil
		case !s.Carried && hasRoutedPort(v):
			s.Reason.Cause += ", and the mesh carries only its ports with routes"
		}
		addSettings(&s, v, backends)
		s.Closed = listClosedEndpoints(v, listeners)
		doc.KubeServices = append(doc.KubeServices, s)
	}
}

// indexMembers returns the pods' ports that headless Services lead to.
func indexMembers(views []services.View) map[netip.AddrPort]bool {
	out := map[netip.AddrPort]bool{}
	for _, v := range views {
		for _, p := range v.Ports {
			for _, m := range p.Members {
				out[netip.AddrPortFrom(m.Address, m.Number)] = true
			}
		}
	}
	return out
}

// backendSet holds the names of the routes' backends. Routes call them with HTTP, even if a port declares no protocol.
type backendSet map[string]bool

func (s backendSet) has(key model.ServiceKey, number uint16) bool {
	ref := model.BackendRef{Target: model.RouteTarget{Kind: model.KubeTarget, Service: key}, Port: number}
	return s[status.NameBackend(model.RouteBackend{BackendRef: ref})]
}

func indexBackends(parents []status.RouteParent) backendSet {
	out := backendSet{}
	for _, p := range parents {
		for _, r := range p.Rules {
			for _, b := range r.Backends {
				out[b.Name] = true
			}
		}
	}
	return out
}

// addSettings adds the settings of each port to the result of convertKubeService.
func addSettings(s *status.KubeService, v services.View, backends backendSet) {
	for i, p := range v.Ports {
		s.Ports[i].NeedsHTTP = p.Unmarked && p.Balancing.NeedsHTTP() && !backends.has(v.Key, p.Number)
		s.Ports[i].Sticky = p.Sticky
		s.Ports[i].Settings = setting.DescribeService(convertServicePort(v, p, backends))
	}
}

// convertServicePort returns the input from which package setting describes a port.
func convertServicePort(v services.View, p services.PortView, backends backendSet) setting.ServicePort {
	isBackend := backends.has(v.Key, p.Number)
	return setting.ServicePort{
		Number: p.Number, Balancing: p.Balancing, Overridden: p.Overridden, Sticky: p.Sticky,
		Failover: convertFailover(v, p, netip.Addr{}).ToSetting(p.Number),
		RawTCP:   p.Protocol.Class() != port.ClassHTTP && !isBackend, IsBypassed: !v.Carried() && !p.Routed && !isBackend,
	}
}

// convertKubeService converts a Service for the status. causes says why local pods do not use the mesh for Services.
func convertKubeService(v services.View, causes map[string]model.Problem) status.KubeService {
	out := status.KubeService{
		Service: v.Key.String(), ClusterIPs: append([]netip.Addr{}, v.ClusterIPs...), Carried: v.Carried(), Reason: explainNotCarried(v),
		Ports: []status.KubeServicePort{}, UnmatchedSelector: v.UnmatchedSelector, Invalid: setting.ReviewService(v.Object),
	}
	if v.Reason == services.Headless {
		out.Headless, out.HeadlessSelector = true, v.Selector
	}
	// Any other reason applies whatever the pods do.
	namePods := v.Carried() || v.Reason == services.NoMeshEndpoints && v.HasSelector
	plaintext := map[string]status.PlaintextEndpoint{}
	for _, p := range v.Ports {
		counts := status.KubeServicePort{Name: p.Name, Port: p.Number, Protocol: p.Protocol.String(), Routed: p.Routed, Overruled: explainOverruled(v.Key, p)}
		if p.Failover != nil {
			counts.Failover = convertFailover(v, p, v.ClusterIPs[0])
		}
		for _, e := range listPrimaryEndpoints(v, p) {
			counts.Endpoints++
			switch {
			case !v.Carried() && !p.Routed || !e.GetsCallsTo(v.ClusterIPs[0]):
			case e.State == services.Plaintext || v.Affinity.IsPlaintext():
				counts.Plaintext++
			default:
				counts.MutualTLS++
			}
			if name := formatEndpointName(e); namePods && e.State == services.Plaintext && e.Ready {
				plaintext[name] = status.PlaintextEndpoint{Name: name, Node: e.Node, Cause: causes[name]}
			}
			if v.Carried() && e.State == services.RecordLost && e.Ready {
				out.Lost = append(out.Lost, formatEndpointName(e))
			}
		}
		out.Ports = append(out.Ports, counts)
	}
	if len(v.Ports) > 0 && !slices.ContainsFunc(v.Ports, func(p services.PortView) bool { return !p.Failover.IsActive() }) {
		out.UnmatchedSelector = "" // no connection is refused
	}
	out.Lost = slices.Compact(slices.Sorted(slices.Values(out.Lost)))
	for _, name := range slices.Sorted(maps.Keys(plaintext)) {
		out.Plaintext = append(out.Plaintext, plaintext[name])
	}
	return out
}

// listPrimaryEndpoints returns a port's endpoints in the Service's first IP family, so that each pod appears once.
func listPrimaryEndpoints(v services.View, p services.PortView) []services.EndpointView {
	return slices.DeleteFunc(slices.Clone(p.Endpoints), func(e services.EndpointView) bool { return e.Target.Addr().Is4() != v.ClusterIPs[0].Is4() })
}

// formatEndpointName returns the pod's namespace/name, or the address of an endpoint that is not a pod.
func formatEndpointName(e services.EndpointView) string {
	if e.Pod.Name == "" {
		return e.Target.Addr().String()
	}
	return formatPodRef(e.Pod)
}

// formatPodRef returns namespace/name, or "" for the zero value.
func formatPodRef(p model.PodRef) string { return strings.TrimPrefix(p.Namespace+"/"+p.Name, "/") }

// explainNotCarried returns why the mesh does not carry a Service, or zero if it does.
func explainNotCarried(v services.View) model.Problem {
	switch v.Reason {
	case services.ExternalName:
		return model.Problem{Cause: "it is an alias for " + v.ExternalName}
	case services.Headless:
		return model.Problem{Cause: "it is headless, so its clients connect to pod IPs, with mutual TLS if both pods use the mesh for Services"}
	case services.NotLabeled:
		return model.Problem{Cause: "its namespace lacks the label", Fix: "kubectl label namespace " + v.Key.Namespace + " --overwrite " + annotation.KeyServices + "=true"}
	case services.NoTCPPorts:
		return model.Problem{Cause: "it has no TCP port"}
	case services.OtherProxy:
		return model.Problem{Cause: "it has the label service.kubernetes.io/service-proxy-name"}
	case services.OptedOut:
		return model.Problem{Cause: "it has the label " + annotation.KeyServices + "=false"}
	case services.Global:
		return model.Problem{Cause: "it has the annotation " + v.NetworkKey + ", and only Cilium knows its pods in other clusters"}
	case services.Idled:
		return model.Problem{Cause: "it has the annotation " + v.NetworkKey + ", and only a connection that the network sees starts its pods"}
	case services.SessionAffinity:
		return model.Problem{Cause: explainObstacle(v.Affinity)}
	case services.NoMeshEndpoints:
		if !v.HasSelector {
			return model.Problem{Cause: "it has no selector, and none of its endpoints uses the mesh for Services"}
		}
		return model.Problem{Cause: "none of its pods uses the mesh for Services"}
	}
	return model.Problem{Cause: string(v.Reason)}
}

// explainPodsWithoutServices returns, by namespace/name, why each of this node's pods would not use the mesh for
// Services. An entry is meaningful only for a pod that does not use it. The result is nil in standalone mode.
func (s *Sources) explainPodsWithoutServices() map[string]model.Problem {
	if s.Cluster == nil {
		return nil
	}
	reported := map[string][]model.Problem{}
	for _, a := range s.Pods.Status() {
		reported[a.Pod.Namespace+"/"+a.Pod.Name] = a.Problems
	}
	for _, o := range s.Pods.UnmeshedPods() {
		reported[o.Namespace+"/"+o.Name] = o.Problems
	}
	out, rules := map[string]model.Problem{}, admission.Rules{Bypass: s.Bypass, PortMode: s.PortMode}
	workloads, _ := s.Cluster.Source.Pods()
	for _, w := range workloads {
		out[w.Ref()] = rules.WhyNoServices(w, reported[w.Ref()])
	}
	return out
}
