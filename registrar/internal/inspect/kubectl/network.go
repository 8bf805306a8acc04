package kubectl

import (
	"context"
	"encoding/json"
	"net/netip"
	"net/url"
	"slices"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// maxNetworkReads limits the concurrent runs of kubectl in ReadNetwork.
const maxNetworkReads = 8

// federationGroup is repeated here, because api/peer would link the SPIFFE library into the kubectl plugin.
const federationGroup = "federation.aether.io"

// Network holds the objects that decide what an egress policy of one namespace must select and allow.
type Network struct {
	// Pods, Workloads and Policies belong to the namespace.
	Pods      []corev1.Pod
	Workloads []Workload
	Policies  []networkingv1.NetworkPolicy
	Services  []RoutedService
	// NodeAddresses and PodRanges belong to all nodes. Some network plugins leave PodRanges empty.
	NodeAddresses []netip.Addr
	PodRanges     []netip.Prefix
	// Ingresses are where the imported services of other meshes are called.
	Ingresses []Ingress
}

// RoutedService is a Service with its endpoints.
type RoutedService struct {
	corev1.Service
	Slices []discoveryv1.EndpointSlice
	// IsBackend is set if a route sends requests to the Service, and IsManual if it has endpoints that do not come from its selector.
	IsBackend, IsManual bool
}

// Ingress is an entrance of another mesh. Address is an IP address or a hostname.
type Ingress struct {
	Address string `json:"address"`
	Port    uint16 `json:"port"`
}

// ReadNetwork returns the Network of a namespace, with the Services of any namespace for which keep, IsBackend or IsManual is true.
func (c *Cluster) ReadNetwork(ctx context.Context, namespace string, keep func(*corev1.Service) bool) (n Network, err error) {
	scope := "/namespaces/" + url.PathEscape(namespace)
	var all errgroup.Group
	all.Go(func() error {
		return visitObjects(ctx, c, "/api/v1"+scope+"/pods", url.Values{}, func(p *corev1.Pod) { n.Pods = append(n.Pods, *p) })
	})
	all.Go(func() (err error) {
		n.Workloads, err = c.ListWorkloads(ctx, namespace, func(Workload) bool { return true })
		return err
	})
	all.Go(func() error {
		return visitObjects(ctx, c, "/apis/networking.k8s.io/v1"+scope+"/networkpolicies", url.Values{}, func(p *networkingv1.NetworkPolicy) {
			n.Policies = append(n.Policies, *p)
		})
	})
	all.Go(func() (err error) {
		n.Services, err = c.listRoutedServices(ctx, keep)
		return err
	})
	all.Go(func() error { return visitObjects(ctx, c, "/api/v1/nodes", url.Values{}, n.addNode) })
	all.Go(func() (err error) {
		n.Ingresses, err = c.listIngresses(ctx)
		return err
	})
	err = all.Wait()
	return n, err
}

func (n *Network) addNode(node *corev1.Node) {
	for _, a := range node.Status.Addresses {
		if address, err := netip.ParseAddr(a.Address); err == nil { // the others are hostnames
			n.NodeAddresses = append(n.NodeAddresses, address)
		}
	}
	for _, cidr := range node.Spec.PodCIDRs {
		if prefix, err := netip.ParsePrefix(cidr); err == nil {
			n.PodRanges = append(n.PodRanges, prefix)
		}
	}
}

func (c *Cluster) listRoutedServices(ctx context.Context, keep func(*corev1.Service) bool) (found []RoutedService, err error) {
	backends, err := c.listRouteBackends(ctx)
	if err != nil {
		return nil, err
	}
	manual, err := c.listManualServices(ctx)
	if err != nil {
		return nil, err
	}
	err = visitObjects(ctx, c, "/api/v1/services", url.Values{}, func(s *corev1.Service) {
		key := model.ServiceKey{Namespace: s.Namespace, Name: s.Name}
		if backends[key] || manual[key] || keep(s) {
			found = append(found, RoutedService{Service: *s, IsBackend: backends[key], IsManual: manual[key]})
		}
	})
	if err != nil {
		return nil, err
	}
	var all errgroup.Group
	all.SetLimit(maxNetworkReads)
	for i := range found {
		s := &found[i]
		all.Go(func() error {
			query := url.Values{"labelSelector": {discoveryv1.LabelServiceName + "=" + s.Name}}
			return visitObjects(ctx, c, "/apis/discovery.k8s.io/v1/namespaces/"+s.Namespace+"/endpointslices", query, func(slice *discoveryv1.EndpointSlice) {
				s.Slices = append(s.Slices, *slice)
			})
		})
	}
	return found, all.Wait()
}

// listedImport is the part of an ImportedService that says where its calls go.
type listedImport struct {
	Spec struct {
		State   string `json:"state"`
		Service struct {
			Endpoints []Ingress `json:"endpoints"`
		} `json:"service"`
	} `json:"spec"`
}

// listIngresses returns nothing if federation is not installed.
func (c *Cluster) listIngresses(ctx context.Context) (found []Ingress, err error) {
	out, err := c.Output(ctx, "get", "--raw", "/apis")
	var served metav1.APIGroupList
	if err == nil {
		err = json.Unmarshal([]byte(out), &served)
	}
	if err != nil || !slices.ContainsFunc(served.Groups, func(g metav1.APIGroup) bool { return g.Name == federationGroup }) {
		return nil, err
	}
	path := "/apis/" + federationGroup + "/v1alpha1/namespaces/" + url.PathEscape(c.Namespace) + "/importedservices"
	err = visitObjects(ctx, c, path, url.Values{}, func(o *listedImport) {
		for _, ingress := range o.Spec.Service.Endpoints {
			if o.Spec.State == "imported" && !slices.Contains(found, ingress) {
				found = append(found, ingress)
			}
		}
	})
	return found, err
}
