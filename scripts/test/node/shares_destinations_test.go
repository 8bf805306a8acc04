package node

import (
	"context"
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
)

// exhaustDestinations gives ops dual-stack Services with large port ranges.
func exhaustDestinations(t *testing.T, n neighbors) {
	t.Helper()
	var spec corev1.ServiceSpec
	for number := int32(20000); number < 28200; number++ {
		spec.Ports = append(spec.Ports, controlplane.Port(fmt.Sprint("p", number), number, number))
	}
	for i := range 4 {
		service := n.CreateService(t, ops, fmt.Sprint("range-", i), spec)
		t.Cleanup(func() {
			must(t, n.Client.CoreV1().Services(ops).Delete(context.WithoutCancel(t.Context()), service.Object.Name, metav1.DeleteOptions{}))
		})
	}
}
