package collect

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/check"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/diagnosis"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/inbound"
	"github.com/portolan-mesh/portolan/registrar/internal/portpair"
)

// listPodFlows returns Facts.PodFlows for the called pods on this node.
func (c kubeCall) listPodFlows(recent []traffic.Recent) (out []explain.PodFlow) {
	called := c.f.ListCalledPods()
	for _, a := range c.local {
		pod := explain.Target{Pod: a.Pod.Namespace + "/" + a.Pod.Name, Node: c.f.Node}
		if !slices.Contains(called, pod) {
			continue
		}
		listDialed := sync.OnceValue(func() []netip.AddrPort { return c.listDialed(a.Pod) })
		for _, r := range recent {
			if !isCallerOf(a.Pod, r.Flow) || r.Failed+r.Denied+r.Limited == 0 && !r.Silent {
				continue
			}
			add := func(call, number string) {
				flow := diagnosis.Flow{Recent: r, Age: time.Since(r.Time), Identity: a.Pod.Identity.SPIFFE()}
				flow.Port = number
				out = append(out, explain.PodFlow{Flow: flow, Query: explain.Query{Node: pod.Node, Pod: pod.Pod, Call: call}})
			}
			if host := c.findHost(a.Pod, r.Flow); host != "" {
				add(host+":"+r.Port, r.Port)
			} else if r.IsRawTCP() && callsServices(a.Pod) {
				for _, to := range c.samplePodIPs(a.Pod, r.Flow, listDialed(), recent) {
					add(to.String(), fmt.Sprint(to.Port()))
				}
			}
		}
	}
	return out
}

// findHost returns the name under which a pod calls a flow's port. It returns "" for raw TCP to pod IPs, and for calls to other meshes.
func (c kubeCall) findHost(from model.Pod, flow traffic.Flow) string {
	namespace, name, _ := strings.Cut(flow.Service, "/")
	key := model.ServiceKey{Namespace: namespace, Name: name}
	number, err := port.ParseNumber(flow.Port)
	if err != nil {
		return ""
	}
	if view, known := c.src.Kube.Service(key); known && callsServices(from) {
		// A headless Service's name counts only HTTP, under the target port.
		if _, isListed := findPort(view, number); view.Reason == services.Headless && !flow.IsRawTCP() || view.Reason != services.Headless && isListed {
			return explain.FormatKubeName(flow.Service, "")
		}
	}
	if !from.Unnamed && slices.ContainsFunc(c.records, func(ep model.Endpoint) bool { return ep.Service == key && len(ep.Ports) > 0 }) {
		return c.formatMeshName(key)
	}
	return ""
}

// listDialed returns the pod IPs and ports that a pod has called recently. Conntrack forgets a connection 10 seconds after its reset.
func (c kubeCall) listDialed(from model.Pod) []netip.AddrPort {
	dialed, err := inbound.ListRedirected(from.Netns, port.ServicesPod)
	if err != nil {
		c.src.Log.Warn("cannot read a pod's connections for explain", "pod", from.Namespace+"/"+from.Name, "error", err)
	}
	return dialed
}

// maxSampledPods limits the addresses that stand for one flow to pod IPs.
const maxSampledPods = 3

// samplePodIPs returns the addresses that a flow's raw TCP most likely went to, with one pod for each workload and port. The
// counters name only the pods' ServiceAccount, and omit the port if the server has sent nothing, as after a refusal.
func (c kubeCall) samplePodIPs(from model.Pod, flow traffic.Flow, dialed []netip.AddrPort, recent []traffic.Recent) (out []netip.AddrPort) {
	type candidate struct {
		to       netip.AddrPort
		workload string
		// doubt is higher for a port that has served the caller, and for an address that it may not have dialed.
		doubt int
	}
	var all []candidate
	add := func(to netip.AddrPort, workload string, doubt int) {
		own := traffic.Flow{Caller: flow.Caller, Service: flow.Service, Port: fmt.Sprint(to.Port()), Protocol: flow.Protocol}
		if flow.Port == "" && slices.ContainsFunc(recent, func(r traffic.Recent) bool { return r.Flow == own && r.HasSuccess() && !r.Silent }) {
			doubt += 2
		}
		if flow.Port == "" || flow.Port == own.Port {
			all = append(all, candidate{to, fmt.Sprint(workload, to.Port()), doubt})
		}
	}
	for _, ep := range c.records {
		if ep.Identity.Namespace+"/"+ep.Identity.Account != flow.Service || !servesServices(ep) || podName(ep) == from.Namespace+"/"+from.Name {
			continue
		}
		targets := c.src.Kube.TargetPorts(ep.Addresses)
		workload := fmt.Sprint(ep.Service, targets) // the components of an application share their service, and differ in their ports
		for _, to := range dialed {
			if slices.Contains(ep.Addresses, to.Addr()) {
				add(to, workload, 0)
			}
		}
		for _, number := range targets {
			add(netip.AddrPortFrom(c.chooseAddresses(ep.Addresses)[0], number), workload, 1)
		}
	}
	slices.SortStableFunc(all, func(a, b candidate) int { return a.doubt - b.doubt })
	seen := map[string]bool{}
	for _, one := range all {
		if !seen[one.workload] && len(out) < maxSampledPods {
			seen[one.workload], out = true, append(out, one.to)
		}
	}
	return out
}

// listRefusedPorts returns Facts.RefusedPorts. A refused raw TCP connection looks like one on which the server has sent nothing.
func (c kubeCall) listRefusedPorts(recent []traffic.Recent) (numbers []uint16) {
	called := c.f.ListCalledPods()
	i := slices.IndexFunc(c.records, func(ep model.Endpoint) bool { return len(called) > 0 && podName(ep) == called[0].Pod })
	if i < 0 {
		return nil
	}
	server := c.records[i]
	pairs := c.src.listDialedPairs(server.Identity.Namespace, server.Addresses)
	for _, r := range recent {
		namespace, name, _ := strings.Cut(r.Service, "/")
		if namespace != server.Identity.Namespace || !isCallerOf(c.caller.Pod, r.Flow) || r.Denied == 0 && !r.Silent || time.Since(r.Time) > check.RecentCallsTimeout {
			continue
		}
		number, err := port.ParseNumber(r.Port)
		switch n := slices.IndexFunc(pairs, func(p portpair.Pair) bool { return p.Service == name && p.Port == number }); {
		case n >= 0:
			numbers = append(numbers, pairs[n].Target)
		case name != server.Service.Name && name != server.Identity.Account:
		case err == nil:
			numbers = append(numbers, number)
		default: // the counters omit the port of such a connection to a pod IP
			for _, to := range c.listDialed(c.caller.Pod) {
				if slices.Contains(server.Addresses, to.Addr()) {
					numbers = append(numbers, to.Port())
				}
			}
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(numbers)))
}

// listDialedPairs returns the Service ports that lead to a pod, with the numbers under which Envoy counts their calls. The clients of
// a headless Service dial the target port.
func (s *Sources) listDialedPairs(namespace string, addresses []netip.Addr) []portpair.Pair {
	pairs := portpair.ConvertForwards(s.Kube.ListForwards(addresses))
	findService := memoize(s.Kube.Service)
	for i, p := range pairs {
		if view, _ := findService(model.ServiceKey{Namespace: namespace, Name: p.Service}); view.Reason == services.Headless {
			pairs[i].Port = p.Target
		}
	}
	return pairs
}
