package collect

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/bypass"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Console collects the readings that the console and top show.
type Console struct {
	src    Sources
	access *Access
	// sent counts the bytes of the flows, and received counts those of the pods' ports.
	sent, received traffic.ByteMeter
}

// Collect returns this node's data for the console.
func (c *Console) Collect(ctx context.Context, services bool) reading.Reading {
	r := reading.Reading{Node: c.src.Node, Started: c.src.Started, PodProblems: map[string][]string{}, Access: map[string]status.Access{}}
	if services {
		routes := c.src.listRoutes()
		r.Services = appendKubeServices(buildConsoleServices(c.src.Mesh.Services(), c.src.Registry.Snapshot()), c.src.Kube.Services(), indexBackends(routes))
		r.Services = addRoutes(r.Services, routes)
	}
	for _, a := range c.src.Pods.Status() {
		r.Workloads = append(r.Workloads, describeWorkload(a.Pod))
		if problems := status.FormatProblems(convertProblems(a.Problems)); len(problems) > 0 {
			r.PodProblems[a.Pod.Namespace+"/"+a.Pod.Name] = problems
		}
		if rule := c.src.describeAccess(a.Pod); len(rule.Rule)+len(rule.DryRun)+len(rule.Settings)+len(rule.RefusedExports) > 0 || rule.Problem.String()+rule.HostnameRefusal != "" {
			r.Access[a.Pod.Namespace+"/"+a.Pod.Name] = rule
		}
	}
	r.Usage = c.src.ListUsage()
	r.Unmarked, _ = c.src.listUnmarkedPorts() // check reports the error
	finder := c.src.Bypasses
	finder.ListConnections = listEachOnce(c.src.ListConnections)
	counterProblems := c.addCounters(ctx, &r, finder.ListConnections)
	inbound := c.access.collectWithConnections(finder.ListConnections, "")
	r.Plaintext, r.Uncounted = c.access.countPlaintext(inbound.Pods)
	for _, pod := range r.Uncounted {
		r.PodProblems[pod] = append(r.PodProblems[pod], reading.PlaintextNotCounted)
	}
	bypasses := finder.List(bypass.Selector{})
	r.Bypasses, r.Problems, r.Unreachable = bypasses.Found, bypasses.Problems, c.src.listUnreachable()
	if missing := c.src.Readiness().Describe(); missing != "" {
		r.Problems = append(r.Problems, missing)
	}
	if err := c.src.Registry.Health(); err != nil {
		r.Problems = append(r.Problems, err.Error())
	}
	if problem := c.src.Kube.Problem(); problem != "" {
		r.Problems = append(r.Problems, problem)
	}
	if problem := c.src.describeRouteWatch(); problem != "" {
		r.Problems = append(r.Problems, problem)
	}
	if n := len(c.src.XDS.Status().Rejections); n > 0 {
		r.Problems = append(r.Problems, fmt.Sprintf("Envoy rejected %d resources: run registrar check for details", n))
	}
	r.Problems = append(r.Problems, counterProblems...)
	return r
}

// addCounters adds the counters and their time to a reading. list must not have been called yet; see traffic.ByteMeter.Measure.
func (c *Console) addCounters(ctx context.Context, r *reading.Reading, list connection.Lister) (problems []string) {
	var err error
	if r.ByPodSince, err = c.src.CountByPod(); err != nil {
		problems = append(problems, "cannot count requests by pod: "+err.Error())
	}
	start := time.Now()
	r.Counters, err = c.src.Counters.readTraffic(ctx)
	r.Time = time.Now()
	if err != nil {
		return append(problems, "cannot read Envoy's call counters: "+err.Error())
	}
	if err := c.addBytes(&r.Counters, list, start); err != nil {
		return append(problems, "cannot count the bytes of open connections: "+err.Error())
	}
	return problems
}

// listEachOnce returns a Lister that repeats its first result for each pod. It is not safe for concurrent use.
func listEachOnce(list connection.Lister) connection.Lister {
	listed := map[string][]connection.Open{}
	return func(path string) ([]connection.Open, error) {
		if _, ok := listed[path]; !ok {
			found, err := list(path)
			if err != nil {
				return nil, err
			}
			listed[path] = found
		}
		return slices.Clone(listed[path]), nil
	}
}

// addRoutes adds each parent's routes to the service with its name, which it creates if the mesh knows none.
func addRoutes(out []reading.Service, parents []status.RouteParent) []reading.Service {
	index, routed := map[string]int{}, indexRoutedPorts(parents)
	for i, s := range out {
		index[s.Key] = i
	}
	for _, parent := range parents {
		if _, ok := index[parent.Service]; !ok && len(parent.Rules)+len(parent.Warnings) == 0 {
			continue // another mesh may own it
		} else if !ok {
			index[parent.Service], out = len(out), append(out, reading.Service{Key: parent.Service})
		}
		s := &out[index[parent.Service]]
		s.Routes = append(s.Routes, parent)
		for i, p := range s.Ports {
			s.Ports[i].Routed = p.Routed || p.Protocol != port.TCP.String() && routed.has(model.TargetKind(parent.Kind), s.Key, p.Number)
		}
	}
	return out
}

func describeWorkload(p model.Pod) reading.Workload {
	w := reading.Workload{Pod: p.Namespace + "/" + p.Name, Address: p.Addresses[0].String(), Unnamed: p.Unnamed}
	w.ReportedName, w.Ports = p.Namespace+"/"+p.ReportedName(), p.Services.ContainerPorts
	names := p.ListCountedNames()
	slices.Reverse(names)
	for _, name := range slices.Compact(append(names, p.Identity.Account)) {
		w.Names = append(w.Names, p.Namespace+"/"+name)
	}
	return w
}

// buildConsoleServices returns the services with their pods. A pod that has its own hostname is listed only under its
// service.
func buildConsoleServices(services []publisher.Service, records []model.Endpoint) []reading.Service {
	pods := map[model.ServiceKey][]reading.Pod{}
	for _, ep := range records {
		if len(ep.Ports) == 0 {
			continue
		}
		pod := reading.Pod{Name: podName(ep), Node: ep.Node, Address: ep.Addresses[0].String()}
		for _, p := range ep.Ports {
			pod.Ports = append(pod.Ports, reading.PodPort{Number: p.Number, Health: p.Health.String()})
		}
		pods[ep.Service] = append(pods[ep.Service], pod)
	}
	out := []reading.Service{}
	for _, v := range services {
		if v.Service != v.Service.Whole() {
			continue
		}
		s := reading.Service{Key: v.Service.String(), Names: v.Spellings, Addresses: status.FormatAddresses([]netip.Addr{v.VIP4, v.VIP6}), Default: v.Default, Pods: pods[v.Service]}
		for _, p := range v.Ports {
			s.Ports = append(s.Ports, reading.Port{Number: p.Number, Protocol: p.Protocol.String(), Pods: p.Advertised, Ready: p.Healthy})
		}
		out = append(out, s)
	}
	return out
}
