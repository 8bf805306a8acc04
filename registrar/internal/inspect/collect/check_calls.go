package collect

import (
	"context"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/check"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/netpath"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// callFactsTimeout keeps an Envoy that hangs from delaying the other checks past the kubectl plugin's timeout.
const callFactsTimeout = 5 * time.Second

func (c *Check) collectCallFacts(ctx context.Context) check.CallFacts {
	ctx, cancel := context.WithTimeout(ctx, callFactsTimeout)
	defer cancel()
	var f check.CallFacts
	f.Recent, f.Err = c.src.Counters.recent.List(ctx)
	for _, p := range c.src.Pods.Pods() {
		mayRefuse := p.Access.Unknown || !c.src.Mesh.AccessProblem(p.Key).IsZero() || c.src.describeHostnameRefusal(p) != ""
		f.Pods = append(f.Pods, check.LocalPod{Pod: p, Pairs: c.src.listDialedPairs(p.Namespace, p.Addresses), MayRefuse: mayRefuse})
	}
	return f
}

// findFlowsWithPods returns check.CallFacts.HasPods. A flow's name can mean a mesh service or a Kubernetes Service.
func findFlowsWithPods(recent []traffic.Recent, lookup func(model.ServiceKey) (services.View, bool), records []model.Endpoint) map[traffic.Flow]bool {
	hasPods := map[traffic.Flow]bool{}
	for _, r := range recent {
		number, err := port.ParseNumber(r.Port)
		if err != nil || r.RecallFailures().Failed == 0 || r.Peer != "" {
			continue
		}
		namespace, name, _ := strings.Cut(r.Service, "/")
		key := model.ServiceKey{Namespace: namespace, Name: name}
		view, _ := lookup(key)
		hasPods[r.Flow] = len(listPortPods(view, number)) > 0 ||
			slices.ContainsFunc(records, func(ep model.Endpoint) bool { return ep.Service == key && hasPort(ep, number) })
	}
	return hasPods
}

// listPortPods returns the pods behind the port under which a Service's calls count, which is the target port of a headless Service.
// An endpoint that is not a pod has an empty name.
func listPortPods(view services.View, number uint16) (pods []string) {
	for _, p := range view.Ports {
		for _, e := range p.Endpoints {
			if p.Number == number {
				pods = append(pods, formatPodRef(e.Pod))
			}
		}
		for _, m := range p.Members {
			if m.Number == number {
				pods = append(pods, formatPodRef(m.Pod))
			}
		}
	}
	return pods
}

// findReplacedFlows returns check.CallFacts.Replaced.
func findReplacedFlows(recent []traffic.Recent, lookup func(model.ServiceKey) (services.View, bool), records []model.Endpoint) map[traffic.Flow]bool {
	started, byService := map[string]time.Time{}, map[string][]string{}
	for _, ep := range records {
		started[podName(ep)] = ep.Since
		if len(ep.Ports) > 0 {
			byService[ep.Service.String()] = append(byService[ep.Service.String()], podName(ep))
		}
	}
	replaced := map[traffic.Flow]bool{}
	for _, r := range recent {
		number, err := port.ParseNumber(r.Port)
		if r = r.RecallFailures(); err != nil || r.Failed == 0 || r.Peer != "" || r.Plaintext {
			continue
		}
		namespace, name, _ := strings.Cut(r.Service, "/")
		view, _ := lookup(model.ServiceKey{Namespace: namespace, Name: name})
		pods, failed := slices.Concat(byService[r.Service], listPortPods(view, number)), r.FindLastFailure()
		replaced[r.Flow] = len(pods) > 0 && !slices.ContainsFunc(pods, func(pod string) bool { return !started[pod].After(failed) })
	}
	return replaced
}

const (
	// maxRetestedFlows and maxRetestedPods limit the test connections for failed calls, in total and for each kind of call.
	maxRetestedFlows = 8
	maxRetestedPods  = 2
)

// retestCalls repeats the connections of the flows that reached no pod. It returns nil without a cluster.
func (c *Check) retestCalls(ctx context.Context, flows []traffic.Flow, records []model.Endpoint) map[traffic.Flow]check.Retest {
	if c.src.Cluster == nil || len(flows) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, pathCheckTimeout)
	defer cancel()
	sources, retests := c.listCallers(), make([]check.Retest, len(flows))
	var running sync.WaitGroup
	for i, flow := range flows {
		for _, name := range []string{flow.Caller, flow.Service} {
			namespace, _, _ := strings.Cut(name, "/")
			retests[i].HadPolicies = retests[i].HadPolicies || c.src.Cluster.Source.HadPolicies(namespace)
		}
		// A test of a plaintext endpoint would reach the application.
		if i < maxRetestedFlows && !flow.Plaintext && c.src.Mesh.Missing() == "" {
			attempts := c.listRetests(flow, sources, records)
			running.Go(func() {
				retests[i].Attempts = c.runAttempts(ctx, attempts, sources, func(ep model.Endpoint) bool { return !isDraining(ep) })
			})
		}
	}
	running.Wait()
	out := map[traffic.Flow]check.Retest{}
	for i, flow := range flows {
		out[flow] = retests[i]
	}
	return out
}

// listRetests returns a sample of the connections that Envoy opens for a flow. Its name can mean a mesh service, a Kubernetes
// Service, or the ServiceAccount of pods that are called by their IPs.
func (c *Check) listRetests(flow traffic.Flow, sources []model.Pod, records []model.Endpoint) []netpath.Attempt {
	number, err := port.ParseNumber(flow.Port)
	if err != nil {
		return nil
	}
	var byName, byService []netpath.Attempt
	if i := slices.IndexFunc(sources, func(p model.Pod) bool { return isCallerOf(p, flow) && callsHostnames(p) }); i >= 0 && flow.Peer == "" {
		from := sources[i]
		for _, ep := range records {
			if ep.Service.String() == flow.Service && slices.ContainsFunc(ep.Ports, func(p model.PortStatus) bool { return p.Number == number && p.Health == model.Healthy }) {
				byName = append(byName, netpath.Attempt{
					From: from.Namespace + "/" + from.Name, Pod: podName(ep), Node: ep.Node, Address: netip.AddrPortFrom(ep.Addresses[0], port.MeshInbound),
				})
			}
		}
		byName = c.paths.useFallbacks(from, netpath.Sample(byName, maxRetestedPods))
	}
	if i := slices.IndexFunc(sources, func(p model.Pod) bool { return isCallerOf(p, flow) && callsServices(p) }); i >= 0 {
		from := sources[i]
		for _, a := range c.listServiceTargets(flow, number, records) {
			if canDial(from, a.Address.Addr()) {
				if a.From = from.Namespace + "/" + from.Name; a.Peer == "" {
					a.Address = netpath.ChooseAddress(c.src.PortMode, a.Address)
				}
				byService = append(byService, a)
			}
		}
	}
	return slices.Concat(byName, netpath.Sample(byService, maxRetestedPods))
}

// listServiceTargets returns the pods and target ports that get a flow's mutual TLS, if it is for a Service or for pod IPs.
// For calls to a peer, it returns the peer's ingresses.
func (c *Check) listServiceTargets(flow traffic.Flow, number uint16, records []model.Endpoint) (targets []netpath.Attempt) {
	namespace, name, _ := strings.Cut(flow.Service, "/")
	view, _ := c.src.Kube.Service(model.ServiceKey{Namespace: namespace, Name: name})
	for _, p := range view.Ports {
		if p.Number == number && flow.Peer != "" && p.Failover != nil {
			return netpath.ListIngressAttempts("", convertFailover(view, p, view.ClusterIPs[0]))
		}
		for _, e := range p.Endpoints {
			if p.Number == number && flow.Peer == "" && e.Selected && e.State == services.MutualTLS {
				targets = append(targets, netpath.Attempt{Pod: formatPodRef(e.Pod), Node: e.Node, Address: e.Target})
			}
		}
	}
	if len(targets) > 0 || flow.Peer != "" || !flow.IsRawTCP() {
		return targets
	}
	for _, ep := range records {
		if ep.Identity.Namespace == namespace && ep.Identity.Account == name && servesServices(ep) {
			targets = append(targets, netpath.Attempt{Pod: podName(ep), Node: ep.Node, Address: netip.AddrPortFrom(ep.Addresses[0], number)})
		}
	}
	return targets
}
