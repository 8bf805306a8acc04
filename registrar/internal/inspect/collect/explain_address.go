package collect

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/portolan-mesh/portolan/registrar/internal/host/listen"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/attach"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/readiness"
)

// describeAddress describes the called port at an address that is not a ClusterIP.
func (c kubeCall) describeAddress(address netip.Addr) explain.KubeEndpoint {
	v, known := c.src.Kube.LookupAddress(address)
	e := explain.KubeEndpoint{Pod: formatPodRef(v.Pod), Target: netip.AddrPortFrom(address, c.f.Call.KubePort()), SPIFFE: v.Identity, Plaintext: !known}
	e.Headless = describePodPort(v, e.Target.Port())
	if slices.Contains(v.ClosedPorts, e.Target.Port()) {
		e.Listening = new(false)
	}
	for _, ep := range c.records {
		if slices.Contains(ep.Addresses, address) && (e.Pod == "" || e.Pod == podName(ep)) {
			e.Pod, e.Node = podName(ep), ep.Node
		}
	}
	for _, a := range c.local { // a pod without ports has no record
		if slices.Contains(a.Pod.Addresses, address) && e.Pod == "" {
			e.Pod, e.Node = a.Pod.Namespace+"/"+a.Pod.Name, c.f.Node
		}
	}
	return e
}

// listNamedPods returns the pods whose addresses the cluster's DNS returns for a name. It asks the API server, because
// the registrar does not keep the hostnames of endpoints.
// isEmpty is set if the Service has no endpoints at all.
func (c kubeCall) listNamedPods(ctx context.Context, name explain.KubeName) (out []explain.KubeEndpoint, isEmpty bool, err error) {
	list, err := c.src.Cluster.Client.DiscoveryV1().EndpointSlices(name.Service.Namespace).List(ctx,
		metav1.ListOptions{LabelSelector: discoveryv1.LabelServiceName + "=" + name.Service.Name})
	if err != nil {
		return nil, false, fmt.Errorf("list the EndpointSlices of %s: %w", name.Service, err)
	}
	named := map[netip.Addr]discoveryv1.Endpoint{}
	for _, slice := range list.Items {
		for _, ep := range slice.Endpoints {
			if address, ok := resolveEndpoint(ep, name.Hostname); ok {
				named[address] = ep
			}
		}
	}
	for _, address := range c.chooseAddresses(slices.SortedFunc(maps.Keys(named), netip.Addr.Compare)) {
		e, ep := c.describeAddress(address), named[address]
		if ep.TargetRef != nil && ep.NodeName != nil {
			e.Pod, e.Node = cmp.Or(e.Pod, name.Service.Namespace+"/"+ep.TargetRef.Name), cmp.Or(e.Node, *ep.NodeName)
		}
		out = append(out, e)
	}
	return out, !slices.ContainsFunc(list.Items, func(s discoveryv1.EndpointSlice) bool { return len(s.Endpoints) > 0 }), nil
}

// resolveEndpoint returns an endpoint's address if DNS returns it for this hostname. An empty hostname stands for the
// Service's own name.
func resolveEndpoint(ep discoveryv1.Endpoint, hostname string) (netip.Addr, bool) {
	if len(ep.Addresses) == 0 || ep.Conditions.Ready != nil && !*ep.Conditions.Ready {
		return netip.Addr{}, false
	}
	address, err := netip.ParseAddr(ep.Addresses[0])
	if ep.Hostname != nil {
		return address, err == nil && (hostname == "" || hostname == *ep.Hostname)
	}
	return address, err == nil && (hostname == "" || explain.ParseDashedAddress(hostname) == address)
}

// addLocalFacts adds what only the endpoint's own node knows, if that is this node.
func (c kubeCall) addLocalFacts(e *explain.KubeEndpoint) {
	if e.Plaintext {
		e.Cause = c.causes[e.Pod].String()
		return
	}
	i := slices.IndexFunc(c.local, func(a attach.Status) bool {
		return a.Pod.Namespace+"/"+a.Pod.Name == e.Pod && slices.Contains(a.Pod.Addresses, e.Target.Addr())
	})
	if i < 0 || e.Withheld != "" && !e.IsClosed() {
		return
	}
	e.ServesHTTP = slices.Contains(c.local[i].Pod.ListHTTPPorts(), e.Target.Port())
	sockets, err := readListenTable(c.local[i].Pod.Netns, c.local[i].Pod.Key.IfName)
	switch {
	case err != nil:
		c.src.Log.Warn("cannot read a pod's listen table for explain", "pod", e.Pod, "error", err)
	case len(sockets.Addrs(e.Target.Port())) == 0 && e.Listening == nil && c.isOnDemand(c.local[i].Pod, e.Target.Port()):
		e.OnDemand = true
	case !sockets.Reaches(e.Target):
		e.Listening, e.BoundTo = new(false), sockets.Addrs(e.Target.Port())
		e.Listeners = sockets.Describe(e.Target.Addr())
	case e.Listening == nil: // a port that the record lists as closed is still refused
		e.Listening = new(true)
	}
}

func (c kubeCall) isOnDemand(p model.Pod, number uint16) bool {
	declared := slices.Concat(p.Services.ContainerPorts, c.src.Kube.TargetPorts(p.Addresses))
	slices.Sort(declared)
	return readiness.IsOnDemand(number, slices.Compact(declared), p.OnDemandPorts)
}

func readListenTable(netns, ifname string) (listen.Snapshot, error) {
	table, err := listen.Open(netns, ifname)
	if err != nil {
		return listen.Snapshot{}, err
	}
	defer func() { _ = table.Close() }() // it was only read
	return table.Read()
}
