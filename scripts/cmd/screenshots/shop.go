package main

import (
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const servicePort, targetPort = 80, 8080

// shop is the running scene. Its servers and clients are goroutines whose sockets are in the pods' network namespaces.
type shop struct {
	plane *controlplane.ControlPlane
	// deployments is keyed by the workload's name, and does not change once the calls have started.
	deployments  map[string]*deployment
	hasIncidents atomic.Bool
}

// deployment is a running workload.
type deployment struct {
	workload

	replicas []replica
	// address is the ClusterIP and the port, or empty without a Service.
	address string
}

// replica is a pod with its HTTP client.
type replica struct {
	*node.Pod

	client *http.Client
}

// startShop creates the healthy scene, and waits until every call works.
func startShop(tb testing.TB, plane *controlplane.ControlPlane, n *node.Node) *shop {
	tb.Helper()
	s, namespaces := &shop{plane: plane, deployments: map[string]*deployment{}}, map[string]bool{outsideNamespace: true}
	plane.CreateNamespace(tb, outsideNamespace)
	for _, w := range listWorkloads() {
		if !namespaces[w.namespace] {
			namespaces[w.namespace] = true
			plane.CreateNamespace(tb, w.namespace, annotation.KeyServices)
		}
		s.deployments[w.name] = s.addPods(tb, n, w)
	}
	for _, w := range listWorkloads() {
		s.addService(tb, s.deployments[w.name])
	}
	s.applyRoutes(tb)
	for _, c := range listCalls() {
		wait.For(tb, func() string {
			if err := s.sendCall(tb.Context(), s.deployments[c.from].replicas[0], c.to); err != nil {
				return fmt.Sprintf("%s calls %s: %v", c.from, c.to, err)
			}
			return ""
		})
	}
	return s
}

func (s *shop) addPods(tb testing.TB, n *node.Node, w workload) *deployment {
	tb.Helper()
	d := &deployment{workload: w}
	for _, suffix := range w.pods {
		pod := s.plane.AddEditedPod(tb, n, node.PodSpec{Namespace: w.namespace, Name: w.name + "-" + suffix}, func(p *corev1.Pod) {
			p.Labels, p.Spec.ServiceAccountName = map[string]string{"app": w.name}, w.name
			if port, ok := w.buildPort(); ok { // an access rule can name only declared ports
				p.Spec.Containers[0].Ports = []corev1.ContainerPort{{ContainerPort: port.TargetPort.IntVal}}
			}
		})
		s.plane.SetReady(tb, pod)
		d.replicas = append(d.replicas, replica{pod, s.newClient(pod)})
	}
	return d
}

// buildPort returns the port of the workload's Service, or false if the workload serves nothing.
func (w workload) buildPort() (corev1.ServicePort, bool) {
	if w.tcpPort != 0 {
		return controlplane.Port("tcp", w.tcpPort, w.tcpPort), true
	}
	return controlplane.Port("http", servicePort, targetPort), w.latency != 0
}

// addService starts the servers of a workload that has any, and creates their Service.
func (s *shop) addService(tb testing.TB, d *deployment) {
	tb.Helper()
	port, ok := d.buildPort()
	if !ok {
		return
	}
	var pods []*node.Pod
	for _, r := range d.replicas {
		pods = append(pods, r.Pod)
		(&server{shop: s, workload: d.workload, replica: r}).start(tb, port.TargetPort.IntVal)
	}
	service := s.plane.CreateService(tb, d.namespace, d.name, corev1.ServiceSpec{Ports: []corev1.ServicePort{port}})
	service.SetEndpoints(tb, pods...)
	d.address = service.Address(uint16(port.Port))
}

func (s *shop) applyRoutes(tb testing.TB) {
	tb.Helper()
	for name, rules := range listRoutes(s.hasIncidents.Load()) {
		s.plane.ApplyRoute(tb, controlplane.Route{Namespace: "shop", Name: name, Parent: controlplane.ServiceRef(name, servicePort)}, rules...)
	}
}

func (s *shop) beginIncidents(tb testing.TB) {
	tb.Helper()
	s.hasIncidents.Store(true)
	s.applyRoutes(tb)
	for _, d := range s.deployments {
		for _, r := range d.replicas {
			if d.annotations != nil {
				s.plane.AnnotatePod(tb, r.Pod, d.annotations)
			}
		}
	}
}
