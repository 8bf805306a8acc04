package egress

import (
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// endpoint is one address of a Service, ready or not.
type endpoint struct {
	address netip.Addr
	port    uint16
	// hasPod is also set for a pod on the host's network.
	hasPod bool
}

// listEndpoints returns the endpoints behind a Service's port. For the zero port it returns all endpoints, each with the first
// port of its EndpointSlice, if any. s may be nil.
func listEndpoints(s *kubectl.RoutedService, p port) (out []endpoint) {
	if s == nil {
		return nil
	}
	i := slices.IndexFunc(s.Spec.Ports, func(o corev1.ServicePort) bool { return o.Port == int32(p.number) && o.Protocol == p.protocol })
	for _, slice := range s.Slices {
		var number uint16
		for _, o := range slices.Backward(slice.Ports) {
			if p.number == 0 || i >= 0 && ptr.Deref(o.Name, "") == s.Spec.Ports[i].Name {
				number = uint16(ptr.Deref(o.Port, 0))
			}
		}
		if number == 0 && p.number != 0 {
			continue
		}
		for _, e := range slice.Endpoints {
			for _, address := range parseAddresses(e.Addresses) {
				out = append(out, endpoint{address, number, e.TargetRef != nil && e.TargetRef.Kind == "Pod"})
			}
		}
	}
	return out
}

// listServiceAddresses returns the addresses that kube-proxy replaces with a Service's endpoints.
func listServiceAddresses(s *corev1.Service) []netip.Addr {
	all := slices.Concat(s.Spec.ClusterIPs, s.Spec.ExternalIPs)
	for _, ingress := range s.Status.LoadBalancer.Ingress {
		all = append(all, ingress.IP)
	}
	return parseAddresses(all)
}

// findServiceKey returns the Service that a row names, directly or by the hostname of the Service or of one of its pods. The
// Service may not exist.
func findServiceKey(c model.OutsideCalls) model.ServiceKey {
	if c.Kind == model.OutsideService {
		namespace, name, _ := strings.Cut(c.Destination, "/")
		return model.ServiceKey{Namespace: namespace, Name: name}
	}
	key, ok := model.ParseServiceHost(c.Destination)
	if _, parent, _ := strings.Cut(c.Destination, "."); !ok {
		key, _ = model.ParseServiceHost(parent)
	}
	return key
}

// listAddresses returns a copy of the addresses that a row's calls went to.
func listAddresses(c model.OutsideCalls) []netip.Addr {
	if c.Kind == model.OutsideAddress {
		return parseAddresses([]string{c.Destination})
	}
	return slices.Clone(c.Addresses)
}

// parseAddresses omits other values, such as a headless Service's None.
func parseAddresses(values []string) (out []netip.Addr) {
	for _, value := range values {
		if address, err := netip.ParseAddr(value); err == nil {
			out = append(out, address.Unmap())
		}
	}
	return out
}
