package node

import (
	"context"
	"fmt"
	"net/netip"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// createPortRange creates a Service of ops with a range of ports, whose endpoints are the pod and 1,000 unused addresses.
func (n neighbors) createPortRange(t *testing.T, pod *node.Pod, first, last uint16) *controlplane.Service {
	t.Helper()
	spec := corev1.ServiceSpec{IPFamilyPolicy: new(corev1.IPFamilyPolicySingleStack)}
	slice := &discoveryv1.EndpointSlice{
		Name: "media-others", Labels: map[string]string{discoveryv1.LabelServiceName: "media"},
		AddressType: discoveryv1.AddressTypeIPv4,
	}
	for number := int32(first); number <= int32(last); number++ {
		spec.Ports = append(spec.Ports, controlplane.Port(fmt.Sprint("p", number), number, number))
		slice.Ports = append(slice.Ports, discoveryv1.EndpointPort{Name: new(fmt.Sprint("p", number)), Port: new(number)})
	}
	for ip := netip.MustParseAddr("198.18.0.1"); len(slice.Endpoints) < 1000; ip = ip.Next() {
		slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{Addresses: []string{ip.String()}})
	}
	service := n.CreateService(t, ops, "media", spec)
	t.Cleanup(func() {
		must(t, n.Client.CoreV1().Services(ops).Delete(context.WithoutCancel(t.Context()), "media", metav1.DeleteOptions{}))
	})
	awaitRefused(t, pod, service.Address(first)) // it has no endpoints yet
	service.SetEndpoints(t, pod)
	_, err := n.Client.DiscoveryV1().EndpointSlices(ops).Create(t.Context(), slice, metav1.CreateOptions{})
	must(t, err)
	return service
}

// exhaustClusters scans a Service whose clusters would together exceed the heap limit. The kernel must refuse its last port, and
// shop must still reach a Service that nobody has called.
func exhaustClusters(t *testing.T, n neighbors) {
	t.Helper()
	const first, last = 20000, 20199
	scanner := n.addNamed(t, ops, servingPod("media"))
	service := n.createPortRange(t, scanner, first, last)
	awaitAccepted := func(number uint16) {
		wait.Within(t, readyTimeout, func() string {
			conn, err := node.Dial(t.Context(), scanner.Netns, "tcp", service.Address(number))
			if err != nil {
				return err.Error()
			}
			t.Cleanup(func() { _ = conn.Close() })
			return ""
		})
	}
	for number := uint16(first); number <= last; number++ {
		awaitAccepted(number)
	}
	n.awaitExcess(t, "clusters")
	awaitRefused(t, scanner, service.Address(last))
	awaitAccepted(first)
	n.createParent(t, "uncalled")
	if got := nodetest.SumMetric(t, rejectedMetric); got > 0 {
		t.Errorf("Envoy's heap limit has closed %v connections", got)
	}
}
