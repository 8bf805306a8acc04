package controlplane

import (
	"cmp"
	"net/netip"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/sandbox"
)

// Service is a Kubernetes Service whose EndpointSlices the test writes.
type Service struct {
	// Object is the Service as it was created, with its ClusterIPs.
	Object *corev1.Service

	plane *ControlPlane
}

// Port returns a TCP port of a Service. The name may be empty.
func Port(name string, number, target int32) corev1.ServicePort {
	return corev1.ServicePort{Name: name, Port: number, TargetPort: intstr.FromInt32(target)}
}

// CreateService creates a Service without endpoints. Unless spec says otherwise, the Service has a
// selector and a ClusterIP of each family, IPv4 first. Target ports must be numbers.
func (c *ControlPlane) CreateService(tb testing.TB, namespace, name string, spec corev1.ServiceSpec) *Service {
	tb.Helper()
	if spec.Selector == nil {
		spec.Selector = map[string]string{"app": name}
	}
	if spec.IPFamilyPolicy == nil {
		spec.IPFamilyPolicy = new(corev1.IPFamilyPolicyRequireDualStack)
	}
	object, err := c.Client.CoreV1().Services(namespace).Create(tb.Context(),
		&corev1.Service{Name: name, Spec: spec}, metav1.CreateOptions{})
	if err != nil {
		tb.Fatal(err)
	}
	return &Service{Object: object, plane: c}
}

// Address returns the first ClusterIP with a port, as host:port.
func (s *Service) Address(port uint16) string { return s.Addresses(port)[0] }

// Addresses returns each ClusterIP with a port, as host:port.
func (s *Service) Addresses(port uint16) []string {
	var addresses []string
	for _, ip := range s.Object.Spec.ClusterIPs {
		addresses = append(addresses, netip.AddrPortFrom(netip.MustParseAddr(ip), port).String())
	}
	return addresses
}

// SetEndpoints writes one EndpointSlice for each IP family, which lists the pods as ready. A pod
// that has been deleted gives an outdated endpoint.
func (s *Service) SetEndpoints(tb testing.TB, pods ...*node.Pod) {
	tb.Helper()
	endpoints := make([]Endpoint, len(pods))
	for i, p := range pods {
		endpoints[i] = Endpoint{Spec: p.Spec, IPs: p.IPs()}
	}
	s.ListEndpoints(tb, endpoints...)
}

// Endpoint is a pod in an EndpointSlice. A terminating pod is still serving.
type Endpoint struct {
	Spec                 node.PodSpec
	IPs                  []netip.Addr
	Unready, Terminating bool
	// Node is the sandbox's node by default.
	Node string
}

// ListEndpoints is like SetEndpoints, for pods in any state.
func (s *Service) ListEndpoints(tb testing.TB, pods ...Endpoint) {
	tb.Helper()
	client := s.plane.Client.DiscoveryV1().EndpointSlices(s.Object.Namespace)
	for _, family := range s.Object.Spec.IPFamilies {
		slice := s.buildSlice(family, pods)
		_, err := client.Update(tb.Context(), slice, metav1.UpdateOptions{})
		if apierrors.IsNotFound(err) {
			_, err = client.Create(tb.Context(), slice, metav1.CreateOptions{})
		}
		if err != nil {
			tb.Fatal(err)
		}
	}
}

func (s *Service) buildSlice(family corev1.IPFamily, pods []Endpoint) *discoveryv1.EndpointSlice {
	slice := &discoveryv1.EndpointSlice{
		Name:        s.Object.Name + "-" + strings.ToLower(string(family)),
		Labels:      map[string]string{discoveryv1.LabelServiceName: s.Object.Name},
		AddressType: discoveryv1.AddressType(family),
	}
	if s.Object.Spec.ClusterIP == corev1.ClusterIPNone {
		slice.Labels[corev1.IsHeadlessService] = ""
	}
	for _, p := range s.Object.Spec.Ports {
		slice.Ports = append(slice.Ports, discoveryv1.EndpointPort{Name: &p.Name, Protocol: &p.Protocol, Port: &p.TargetPort.IntVal, AppProtocol: p.AppProtocol})
	}
	for _, p := range pods {
		for _, ip := range p.IPs {
			if ip.Is4() != (family == corev1.IPv4Protocol) {
				continue
			}
			slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{
				Addresses:  []string{ip.String()},
				Conditions: discoveryv1.EndpointConditions{Ready: new(!p.Unready && !p.Terminating), Serving: new(!p.Unready), Terminating: &p.Terminating},
				NodeName:   new(cmp.Or(p.Node, sandbox.Hostname)),
				TargetRef:  &corev1.ObjectReference{Kind: "Pod", Namespace: p.Spec.Namespace, Name: p.Spec.Name, UID: types.UID(p.Spec.UID)},
			})
		}
	}
	return slice
}

// Annotate changes annotations of the Service in one update. An empty value removes the key.
func (s *Service) Annotate(tb testing.TB, annotations map[string]string) {
	tb.Helper()
	s.Patch(tb, string(encodeMetadataPatch(tb, "annotations", annotations)))
}

// Patch applies a JSON merge patch to the Service.
func (s *Service) Patch(tb testing.TB, patch string) {
	tb.Helper()
	if _, err := s.plane.Client.CoreV1().Services(s.Object.Namespace).Patch(tb.Context(), s.Object.Name, types.MergePatchType, []byte(patch), metav1.PatchOptions{}); err != nil {
		tb.Fatal(err)
	}
}

// Delete deletes the Service. Its EndpointSlices stay, because no garbage collector runs.
func (s *Service) Delete(tb testing.TB) {
	tb.Helper()
	if err := s.plane.Client.CoreV1().Services(s.Object.Namespace).Delete(tb.Context(), s.Object.Name, metav1.DeleteOptions{}); err != nil {
		tb.Fatal(err)
	}
}
