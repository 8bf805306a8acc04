package collect

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/bypass"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/attach"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/unreachable"
	"github.com/portolan-mesh/portolan/registrar/internal/portpair"
)

// servicesTimeout limits how long an explain request waits for the list of Kubernetes Services.
const servicesTimeout = time.Second

// kubeCall collects the facts of a call that may be to a Kubernetes Service or a pod's address.
type kubeCall struct {
	src     *Sources
	f       *explain.Facts
	caller  callerStatus
	local   []attach.Status
	records []model.Endpoint
	// causes says why this node's pods do not use the mesh for Services.
	causes map[string]model.Problem
}

// addTarget adds the caller's use of Kubernetes Services, and the facts of the target. It fails for a target that names no pod
// or no port.
func (c *Explain) addTarget(ctx context.Context, call kubeCall, outside []model.Workload) error {
	f, pod := call.f, call.caller.Pod
	f.Caller.Services, f.Caller.Unnamed = pod.Services.State == model.ServicesOn, pod.Unnamed
	incomplete := c.src.Kube.Problem()
	if f.Caller.Services {
		bounded, cancel := context.WithTimeout(ctx, servicesTimeout)
		defer cancel()
		incomplete = cmp.Or(incomplete, text.ErrorText(c.src.Kube.AwaitDestinations(bounded)))
	} else {
		f.Caller.ServicesOff = call.causes[f.Caller.Pod].String()
	}
	var err error
	if f.Kube, err = call.resolveTarget(ctx); err == nil && f.Call.PortName != "" {
		err = fmt.Errorf("%q: only the ports of Kubernetes Services and pods have names: specify the port number", f.Call.Asked)
	}
	switch {
	case err != nil:
	case f.Kube == nil:
		c.addHostnameFacts(ctx, call, outside)
	default:
		c.addKubeFacts(ctx, call, incomplete)
	}
	return err
}

// addKubeFacts completes the facts of a call to a Service or a pod's address. incomplete is why the node may lack Services.
func (c *Explain) addKubeFacts(ctx context.Context, call kubeCall, incomplete string) {
	f, pod := call.f, call.caller.Pod
	f.Kube.Incomplete, f.Kube.PortMode = cmp.Or(f.Kube.Incomplete, incomplete), c.src.PortMode
	if f.Caller.Waits {
		f.Caller.Fault = cmp.Or(f.Caller.ServicesOff, "it has not started")
	} else if !f.Caller.Services {
		f.Caller.ServicesOff = cmp.Or(f.Caller.ServicesOff, "it lacks the annotation "+annotation.KeyServices)
	}
	for _, search := range pod.ResolvConf.Searches {
		if domain, ok := strings.CutPrefix(strings.ToLower(search), pod.Namespace+".svc."); ok {
			f.Caller.ClusterDomain = strings.TrimSuffix(domain, ".")
		}
	}
	if f.Kube.Direct && len(f.Kube.Endpoints) > 0 {
		f.Kube.Pairs = portpair.ConvertForwards(c.src.Kube.ListForwards([]netip.Addr{f.Kube.Endpoints[0].Target.Addr()}))
	}
	refusals := c.src.ListRefusals()
	for i, e := range f.Kube.Endpoints {
		call.addLocalFacts(&f.Kube.Endpoints[i])
		n := slices.IndexFunc(refusals, func(r unreachable.Refusal) bool {
			return r.Caller.Netns == pod.Netns && r.Address == e.Target.Addr() && (r.Port == 0 || r.Port == e.Target.Port())
		})
		if f.Kube.Direct && n >= 0 {
			f.Kube.Endpoints[i].Unreachable, f.Kube.Endpoints[i].OnlyPortRefused = true, refusals[n].Port != 0
		}
	}
	f.Kube.Bypasses = c.src.Bypasses.List(bypass.Selector{Namespace: pod.Namespace, Client: "pod/" + pod.Name})
	c.addHeadlessParent(f.Kube)
	f.Kube.Marking = c.src.findMarking(f.Kube, f.Call.KubePort())
	markHTTPEndpoints(f.Kube.Endpoints, call.records)
	c.addRejections(ctx, f, call.local)
	f.Rejected = c.listRejected(pod, listKubeResources(pod, *f))
}

// markHTTPEndpoints finds the endpoints whose pods advertise the target port as HTTP.
func markHTTPEndpoints(endpoints []explain.KubeEndpoint, records []model.Endpoint) {
	advertised := map[string][]model.PortStatus{}
	for _, ep := range records {
		advertised[podName(ep)] = ep.Ports
	}
	for i, e := range endpoints {
		endpoints[i].ServesHTTP = e.ServesHTTP || !e.Plaintext && slices.ContainsFunc(advertised[e.Pod], func(p model.PortStatus) bool {
			return p.Number == e.Target.Port() && p.Protocol.Class() == port.ClassHTTP
		})
	}
}

// describeName describes a call by hostname. v is its Service, if that is known.
func (c kubeCall) describeName(ctx context.Context, name explain.KubeName, v services.View, known bool) *explain.Kube {
	k := &explain.Kube{Service: &explain.KubeService{Name: name.Service.String(), Hostname: name.Hostname, Found: known}}
	k.Service.Absent = !known && c.needsLookup() && c.f.Call.Unverified == ""
	switch {
	case name.Address.IsValid():
		k = &explain.Kube{Direct: true, Endpoints: []explain.KubeEndpoint{c.describeAddress(name.Address)}}
	case known && (name.Hostname != "" || v.Reason == services.Headless):
		endpoints, isEmpty, err := c.listNamedPods(ctx, name)
		k.Direct, k.Endpoints, k.Incomplete = true, endpoints, text.ErrorText(err)
		if isEmpty && v.ExternalName == "" {
			k.Service.UnmatchedSelector = v.Selector
		}
	case known:
		k = c.describeService(v)
	}
	k.Domain = name.Domain
	if slices.ContainsFunc(c.src.Mesh.Services(), func(s publisher.Service) bool { return s.Service == name.Service }) {
		c.f.Similar = []string{c.formatMeshName(name.Service)}
	}
	return k
}

// describeService describes a call to a Service's ClusterIP.
func (c kubeCall) describeService(v services.View) *explain.Kube {
	k := &explain.Kube{Service: &explain.KubeService{Name: v.Key.String(), Found: true, ClusterIPs: v.ClusterIPs, NotCarried: explainNotCarried(v).String()}}
	k.Service.UnmatchedSelector, k.Service.Affinity = v.UnmatchedSelector, v.Affinity != nil
	k.Service.InvalidFailover = model.ListMessages(selectInvalid(v, true))
	for _, p := range v.Ports {
		k.Service.Ports = append(k.Service.Ports, p.Number)
		for _, e := range p.Endpoints {
			if pair := (portpair.Pair{Service: v.Key.Name, Port: p.Number, Target: e.Target.Port()}); !slices.Contains(k.Pairs, pair) {
				k.Pairs = append(k.Pairs, pair)
			}
		}
		if p.Number != c.f.Call.KubePort() || len(v.ClusterIPs) == 0 {
			continue
		}
		k.Service.Protocol = p.Protocol.String()
		k.Service.DeclaresTLS = slices.ContainsFunc(v.Object.Ports, func(q model.ServicePort) bool { return q.Number == p.Number && services.DeclaresTLS(q) })
		if p.Routed {
			k.Service.Routed, k.Service.NotCarried = true, ""
		}
		dialed := cmp.Or(c.f.Call.Address, c.chooseAddresses(v.ClusterIPs)[0])
		k.Service.Failover = convertFailover(v, p, dialed)
		for _, e := range p.Endpoints {
			if e.Target.Addr().Is4() == dialed.Is4() {
				converted := convertKubeEndpoint(e)
				if v.Affinity != nil && e.Selected && e.State == services.PortClosed {
					converted.Withheld = "" // kube-proxy does not skip it
				}
				k.Endpoints = append(k.Endpoints, converted)
			}
		}
		if p.Routed {
			markPlaintext(k.Endpoints, v)
		}
	}
	return k
}

// chooseAddresses returns the addresses in the caller's first IP family, or all of them if none is in that family.
func (c kubeCall) chooseAddresses(addresses []netip.Addr) []netip.Addr {
	own := c.caller.Pod.Addresses
	same := slices.DeleteFunc(slices.Clone(addresses), func(a netip.Addr) bool { return len(own) > 0 && a.Is4() != own[0].Is4() })
	if len(same) == 0 {
		return addresses
	}
	return same
}

func convertKubeEndpoint(e services.EndpointView) explain.KubeEndpoint {
	out := explain.KubeEndpoint{Pod: formatPodRef(e.Pod), Node: e.Node, Target: e.Target, SPIFFE: e.Identity, Plaintext: e.State == services.Plaintext}
	switch {
	case !e.Selected && !e.Ready:
		out.Withheld = "it is not Ready"
	case !e.Selected:
		out.Withheld = "the Service's internalTrafficPolicy or trafficDistribution excludes it for this node"
	case e.State == services.PortClosed:
		out.Listening = new(false)
		out.Withheld = fmt.Sprintf("nothing listens on port %d at its address: check the Service's targetPort and the application", e.Target.Port())
	case e.State == services.RecordLost:
		out.Withheld, out.Lost = "its ServiceEndpoint is missing: if the pod still runs, check the registrar on its node", e.Ready
	case e.State == services.Unconfirmed:
		out.Withheld = "the API server has not confirmed whether the new pod uses the mesh: run kubectl portolan check"
	case e.State == services.AddressTaken:
		out.Withheld = "another pod has the same IP address: delete the pod that is no longer running"
	case e.State == services.MutualTLS && !e.MayBeClosed:
		out.Listening = new(true) // the pod's node watches its target ports
	}
	return out
}

// listKubeResources returns the names of the Envoy resources that only a call to a Service or a pod's address needs.
func listKubeResources(pod model.Pod, f explain.Facts) []string {
	names := append(resource.ServiceListenerNames(pod.Key.String()), resource.ServiceRoutesName)
	if f.Kube.Direct {
		for _, cluster := range resource.SharedServiceClusters(pod.Identity.TrustDomain, f.Kube.PortMode) {
			names = append(names, cluster.GetName())
		}
		return names
	}
	for _, ip := range f.Kube.Service.ClusterIPs {
		at := netip.AddrPortFrom(ip, f.Call.KubePort())
		for _, class := range []port.Class{port.ClassHTTP, port.ClassTCP} {
			variants := cache.AssignmentNames(resource.KubeClusterName(class, at)) // the first is also the cluster's name
			names = append(names, variants[:]...)
		}
	}
	if f.Kube.PortMode.DialsTarget() && !f.GetFailover().IsActive() && slices.ContainsFunc(f.Kube.Endpoints, func(e explain.KubeEndpoint) bool { return e.Plaintext }) {
		relays, _ := resource.Relays() // each listener has its cluster's name
		for _, relay := range relays {
			names = append(names, relay.GetName())
		}
	}
	return names
}
