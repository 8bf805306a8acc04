package kubectl

import (
	"context"
	"net/netip"
	"net/url"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
)

// AddressOwner is the pod that has an address.
type AddressOwner struct {
	// Name is namespace/name.
	Name    string
	Created time.Time
	// HostNetwork is set if the address is the node's.
	HostNetwork bool
}

// maxAddressQueries is the number of addresses up to which a request for each is faster than listing the pods of a large cluster.
const maxAddressQueries = 32

// FindAddressOwners returns the pods that have the addresses, and maybe others. It omits pods on the host's network. It looks in
// the namespace first, unless that is empty. With an error, the result is incomplete.
func (c *Cluster) FindAddressOwners(ctx context.Context, namespace string, addresses []netip.Addr) (map[netip.Addr]AddressOwner, error) {
	var mu sync.Mutex
	owners := map[netip.Addr]AddressOwner{}
	// The API server selects pods only by their first address. This holds whether an address of that length always is the first.
	isFirst := map[int]bool{}
	add := func(p *corev1.Pod) {
		mu.Lock()
		defer mu.Unlock()
		visitAddresses(p, func(address netip.Addr, owner AddressOwner) {
			if !owner.HostNetwork {
				was, isKnown := isFirst[address.BitLen()]
				owners[address], isFirst[address.BitLen()] = owner, (was || !isKnown) && address.String() == p.Status.PodIPs[0].IP
			}
		})
	}
	if namespace != "" {
		if err := visitObjects(ctx, c, formatPodsPath(namespace), url.Values{"fieldSelector": {activePods}}, add); err != nil {
			return owners, err
		}
	}
	missing := slices.DeleteFunc(slices.Clone(addresses), func(a netip.Addr) bool { return owners[a].Name != "" })
	if len(missing) > maxAddressQueries || slices.ContainsFunc(missing, func(a netip.Addr) bool { return !isFirst[a.BitLen()] }) {
		return owners, visitObjects(ctx, c, "/api/v1/pods", url.Values{"fieldSelector": {activePods}}, add)
	}
	var group errgroup.Group
	group.SetLimit(maxSelected)
	for _, address := range missing {
		// With version 0, the API server searches its cache. Otherwise it may read all pods from etcd for each address.
		query := url.Values{"fieldSelector": {activePods + ",status.podIP=" + address.String()}, "resourceVersion": {"0"}}
		group.Go(func() error { return visitObjects(ctx, c, "/api/v1/pods", query, add) })
	}
	return owners, group.Wait()
}

// VisitPodAddresses calls visit for each address of each pod that has not terminated.
func (c *Cluster) VisitPodAddresses(ctx context.Context, visit func(netip.Addr, AddressOwner)) error {
	return visitObjects(ctx, c, "/api/v1/pods", url.Values{"fieldSelector": {activePods}}, func(p *corev1.Pod) { visitAddresses(p, visit) })
}

func visitAddresses(p *corev1.Pod, visit func(netip.Addr, AddressOwner)) {
	for _, ip := range p.Status.PodIPs {
		if address, err := netip.ParseAddr(ip.IP); err == nil {
			visit(address, AddressOwner{p.Namespace + "/" + p.Name, p.CreationTimestamp.Time, p.Spec.HostNetwork})
		}
	}
}

// ListPodNodes returns the sorted names of the nodes that have a pod of the namespace.
func (c *Cluster) ListPodNodes(ctx context.Context, namespace string) ([]string, error) {
	var nodes []string
	err := visitObjects(ctx, c, formatPodsPath(namespace), url.Values{"fieldSelector": {"spec.nodeName!="}}, func(p *corev1.Pod) {
		nodes = append(nodes, p.Spec.NodeName)
	})
	slices.Sort(nodes)
	return slices.Compact(nodes), err
}

func formatPodsPath(namespace string) string {
	return "/api/v1/namespaces/" + url.PathEscape(namespace) + "/pods"
}

// VisitHeadlessWithEndpoints calls visit with the namespace/name of each headless Service that has an endpoint, ready or
// not. It may visit a Service more than once.
func (c *Cluster) VisitHeadlessWithEndpoints(ctx context.Context, visit func(service string)) error {
	query := url.Values{"labelSelector": {corev1.IsHeadlessService}}
	return visitObjects(ctx, c, "/apis/discovery.k8s.io/v1/endpointslices", query, func(s *discoveryv1.EndpointSlice) {
		if len(s.Endpoints) > 0 {
			visit(s.Namespace + "/" + s.Labels[discoveryv1.LabelServiceName])
		}
	})
}
