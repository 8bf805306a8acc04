package collect

import (
	"cmp"
	"context"
	"net/netip"
	"slices"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/setting"
)

// balancedPort is the called port with the endpoints that get the call.
type balancedPort struct {
	setting.ServicePort
	invalid []model.Problem
	// cluster names the Envoy cluster that carries the call.
	cluster   string
	endpoints []balancedEndpoint
}

type balancedEndpoint struct {
	name    string
	address netip.Addr
	start   model.SlowStart
}

// addBalancing adds the balancing settings of the called port, if it has any. backend names the cluster of a route's backend,
// and is empty for other calls.
func (c *Explain) addBalancing(ctx context.Context, call kubeCall, backend string) {
	f, p := call.f, call.findBalancedPort()
	p.RawTCP = p.RawTCP && backend == ""
	p.Failover = setting.Failover{} // it has its own step
	out := &explain.Balancing{Balancing: p.ResolveBalancing(), Settings: setting.DescribeService(p.ServicePort), Invalid: model.ListMessages(p.invalid)}
	if f.GetFailover().IsActive() || len(out.Settings)+len(out.Invalid) == 0 {
		return
	}
	var ejected []netip.Addr
	if out.EjectAfter > 0 && !out.RawTCP {
		var err error
		ejected, err = c.src.Counters.listEjected(ctx, cmp.Or(backend, p.cluster))
		out.Unobserved = text.ErrorText(err)
	}
	for _, e := range p.endpoints {
		if slices.Contains(ejected, e.address) {
			out.Ejected = append(out.Ejected, e.name)
		}
		if step, next := e.start.FindStep(f.Time); !next.IsZero() && out.UsesSlowStart() {
			out.Starting = append(out.Starting, explain.StartingPod{Name: e.name, Percent: 100 * step / model.SlowStartSteps})
		}
	}
	f.Balancing = out
}

// findBalancedPort returns the zero value if the mesh does not balance the call.
func (c kubeCall) findBalancedPort() balancedPort {
	f := c.f
	switch parent, _ := f.FindRouteParent(); {
	case parent.Kind == model.KubeTarget && len(f.Kube.Endpoints) > 0:
		v, _ := c.src.Kube.Service(parent.Service)
		return describeServicePort(v, f.Call.KubePort(), f.Kube.Endpoints[0].Target.Addr().Is4())
	case parent.Kind == model.MeshTarget && f.Service.Route != nil && !f.CallsOnePod():
		return c.describeHostnamePort(parent.Service)
	}
	return balancedPort{}
}

func describeServicePort(v services.View, number uint16, isIPv4 bool) balancedPort {
	i := slices.IndexFunc(v.Ports, func(p services.PortView) bool { return p.Number == number })
	n := slices.IndexFunc(v.ClusterIPs, func(ip netip.Addr) bool { return ip.Is4() == isIPv4 })
	if i < 0 || n < 0 {
		return balancedPort{}
	}
	p, clusterIP := v.Ports[i], v.ClusterIPs[n]
	out := balancedPort{
		ServicePort: convertServicePort(v, p, nil), invalid: selectInvalid(v, false),
		cluster: resource.KubeClusterName(port.ClassHTTP, netip.AddrPortFrom(clusterIP, number)),
	}
	out.IsBypassed = false // an earlier step reports that
	for _, e := range p.Endpoints {
		if e.GetsCallsTo(clusterIP) {
			out.endpoints = append(out.endpoints, balancedEndpoint{formatEndpointName(e), e.Target.Addr(), e.SlowStart})
		}
	}
	return out
}

func (c kubeCall) describeHostnamePort(service model.ServiceKey) balancedPort {
	f := c.f
	to, _ := c.src.Mesh.Route(service, f.Call.Port)
	out := balancedPort{
		cluster: to.Name,
		Number:  f.Call.Port, Balancing: to.Balancing.WithoutStickiness(), RawTCP: to.Protocol.Class() != port.ClassHTTP,
	}
	if to.Balancing.IsSticky() {
		out.Sticky = model.NewStickiness(to.Balancing)
		out.Sticky.Limit = model.StickyHostname
	}
	if f.Caller.ByDestination && len(f.Service.Addresses) > 0 {
		dialed := cmp.Or(f.Call.Address, c.chooseAddresses(f.Service.Addresses)[0])
		out.cluster = model.HTTPDestination + netip.AddrPortFrom(dialed, f.Call.KubePort()).String()
	}
	names := map[string]string{}
	for _, p := range f.Pods {
		names[p.UID] = p.Name
	}
	for _, e := range to.Endpoints {
		if name := names[e.UID]; name != "" && e.Health == model.Healthy { // a backend's selector may exclude the pod
			out.endpoints = append(out.endpoints, balancedEndpoint{name, e.Addr, e.SlowStart})
		}
	}
	return out
}
