package collect

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/api/port"
	auditcollect "github.com/portolan-mesh/portolan/registrar/internal/inspect/audit/collect"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/check"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/inbound"
	"github.com/portolan-mesh/portolan/registrar/internal/setting"
)

const (
	// skipFactsTimeout is like callFactsTimeout. Reading one pod's conntrack entries walks the table of the whole node.
	skipFactsTimeout = 2 * time.Second
	// plaintextSkipTimeout is how long a plaintext client counts after it connected. Conntrack keeps a mesh pod's closed
	// connections for as long.
	plaintextSkipTimeout = 2 * time.Minute
)

// collectSkipFacts finds the calls that reach the endpoints of Service ports without their routes or settings.
func (c *Check) collectSkipFacts(ctx context.Context, facts auditcollect.Facts) check.SkipFacts {
	ctx, cancel := context.WithTimeout(ctx, skipFactsTimeout)
	defer cancel()
	return skipFinder{
		endpoints:  indexSkippable(c.src.Routes.List(), c.src.Kube.Services()),
		listDialed: func(p model.Pod) ([]netip.AddrPort, error) { return listDialed(p.Netns) },
		isMeshed:   func(a netip.Addr) bool { _, ok := c.src.Kube.LookupAddress(a); return ok },
		now:        facts.Now,
	}.findSkips(ctx, facts.Pods)
}

// listDialed includes the HTTP ports of headless Services, whose pods can have other Services too. No endpoint has a ClusterIP.
func listDialed(netns string) ([]netip.AddrPort, error) {
	raw, rawErr := inbound.ListRedirected(netns, port.ServicesPod)
	http, err := inbound.ListRedirected(netns, port.ServicesHTTP)
	return append(raw, http...), cmp.Or(rawErr, err)
}

// skippablePort is a Service port with what a caller's Envoy applies to it.
type skippablePort struct {
	name     string
	scopes   model.PortRoutes
	settings setting.Rows
}

// indexSkippable returns the Service ports with routes or settings that lead to each pod IP and target port.
func indexSkippable(results []routes.Result, views []services.View) map[netip.AddrPort][]skippablePort {
	byParent := map[model.RouteTarget]routes.Result{}
	for _, r := range results {
		byParent[r.Parent] = r
	}
	out := map[netip.AddrPort][]skippablePort{}
	for _, v := range views {
		for _, p := range v.Ports {
			skippable := skippablePort{name: fmt.Sprintf("%s:%d", v.Key, p.Number)}
			if v.Carried() {
				skippable.settings = setting.DescribeService(convertServicePort(v, p, nil)).SelectInEffect()
			}
			if p.Routed && p.Protocol != port.TCP {
				skippable.scopes = byParent[model.RouteTarget{Kind: model.KubeTarget, Service: v.Key}].FindPort(p.Number)
			}
			if len(skippable.scopes)+len(skippable.settings) == 0 {
				continue
			}
			for _, e := range p.Endpoints {
				out[e.Target] = append(out[e.Target], skippable)
			}
		}
	}
	return out
}

// skipFinder compares the connections of a node's pods with the endpoints of skippable ports.
type skipFinder struct {
	endpoints map[netip.AddrPort][]skippablePort
	// listDialed returns the pod IPs and ports that a pod has recently called through the mesh.
	listDialed func(model.Pod) ([]netip.AddrPort, error)
	isMeshed   func(netip.Addr) bool
	now        time.Time
}

func (f skipFinder) findSkips(ctx context.Context, pods []auditcollect.Pod) (out check.SkipFacts) {
	if len(f.endpoints) == 0 {
		return out
	}
	for _, p := range sortControllersFirst(pods) {
		if p.Services.State != model.ServicesOn {
			continue
		}
		dialing, err := f.findPodIPSkips(ctx, p.Pod)
		if err != nil || p.Err != nil {
			out.Unread = append(out.Unread, p.Namespace+"/"+p.Name)
		}
		out.Found = append(append(out.Found, dialing...), f.findPlaintextSkips(p)...)
	}
	slices.SortFunc(out.Found, func(a, b check.RouteSkip) int {
		return cmp.Or(cmp.Compare(a.Caller, b.Caller), a.Address.Compare(b.Address), cmp.Compare(a.Target, b.Target), b.Seen.Compare(a.Seen))
	})
	out.Found = slices.CompactFunc(out.Found, func(a, b check.RouteSkip) bool {
		return a.Caller == b.Caller && a.Address == b.Address && a.Target == b.Target
	})
	return out
}

// sortControllersFirst lets a timeout cost only notes.
func sortControllersFirst(pods []auditcollect.Pod) []auditcollect.Pod {
	var controllers, others []auditcollect.Pod
	for _, p := range pods {
		if check.IsIngressController(p.Namespace + "/" + p.ReportedName()) {
			controllers = append(controllers, p)
		} else {
			others = append(others, p)
		}
	}
	return append(controllers, others...)
}

// findPodIPSkips returns the routes and settings that a pod has skipped by calling pod IPs.
func (f skipFinder) findPodIPSkips(ctx context.Context, p model.Pod) (out []check.RouteSkip, err error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	dialed, err := f.listDialed(p)
	for _, to := range dialed {
		out = append(out, f.listSkips(to, p.Namespace, check.RouteSkip{Caller: p.Namespace + "/" + p.ReportedName()})...)
	}
	return out, err
}

// findPlaintextSkips returns what clients outside the mesh have skipped on their way to a pod. The pod's filter
// counts no probes, and the check of open connections covers the plaintext of mesh pods.
func (f skipFinder) findPlaintextSkips(p auditcollect.Pod) (out []check.RouteSkip) {
	add := func(c inbound.Client, seen time.Time) {
		from := c.Address.Unmap().WithZone("")
		if f.now.Sub(seen) > plaintextSkipTimeout || f.isMeshed(from) {
			return
		}
		for _, own := range p.Addresses {
			out = append(out, f.listSkips(netip.AddrPortFrom(own, c.Port), "", check.RouteSkip{Address: from, Seen: seen})...)
		}
	}
	for _, c := range p.Traffic.Clients {
		add(c, c.LastAdmitted)
	}
	for _, c := range p.Connected {
		add(c, f.now)
	}
	return out
}

// listSkips completes a caller's skip for each port of an endpoint. A route that applies to the caller's namespace replaces
// the port's own settings.
func (f skipFinder) listSkips(endpoint netip.AddrPort, namespace string, caller check.RouteSkip) (out []check.RouteSkip) {
	for _, p := range f.endpoints[endpoint] {
		skip := caller
		switch i := slices.IndexFunc(p.scopes, func(s model.RouteScope) bool { return s.Namespace == "" || s.Namespace == namespace }); {
		case i >= 0 && len(p.scopes[i].Rules) > 0:
			skip.Target = fmt.Sprintf("%s (%s)", p.name, p.scopes[i].Rules[0].Route)
		case len(p.settings) > 0:
			skip.Target = fmt.Sprintf("%s (%s)", p.name, p.settings)
			skip.HasSettings = true
		default:
			continue
		}
		out = append(out, skip)
	}
	return out
}
