package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
	"github.com/portolan-mesh/portolan/scripts/harness/sandbox"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// The namespaces with and without the label aether.io/services.
const (
	labeled   = "shop"
	unlabeled = "default"
)

// cluster is a node with a real API server.
type cluster struct {
	*controlplane.ControlPlane

	node *node.Node
	// added is the number of pods with generated names.
	added int
}

// startCluster starts a cluster whose node's Envoy has this number of workers.
func startCluster(tb testing.TB, r *rig, workers int) *cluster {
	tb.Helper()
	c := startControlPlane(tb, r)
	c.CreateNamespace(tb, labeled, annotation.KeyServices)
	c.startNode(tb, r, workers)
	return c
}

// startControlPlane starts a cluster without its node.
func startControlPlane(tb testing.TB, r *rig) *cluster {
	tb.Helper()
	must(tb, r.stopNode(tb.Context()))
	return &cluster{ControlPlane: controlplane.Start(tb, filepath.Join(r.bin, "registrar"), repo.Path("registrar/deploy"))}
}

// startNode starts the cluster's node. The flags override the registrar's other flags.
func (c *cluster) startNode(tb testing.TB, r *rig, workers int, flags ...string) {
	tb.Helper()
	options := r.nodeOptions()
	options.Workers, options.RegistrarFlags = workers, slices.Concat(options.RegistrarFlags, c.NodeFlags(tb), flags)
	var err error
	c.node, err = node.Start(tb.Context(), options)
	must(tb, err)
	tb.Cleanup(func() {
		if tb.Failed() {
			tb.Logf("the end of the registrar's log:\n%s", c.node.Registrar.LogTail(20))
		}
		must(tb, c.node.Close(context.WithoutCancel(tb.Context())))
	})
}

// onePort returns the annotations of a pod with a mesh name and the port 8080.
func onePort() map[string]string {
	return map[string]string{"endpoint.aether.io/service": "bench", "endpoint.aether.io/ports": "8080"}
}

// addPod adds a Ready pod.
func (c *cluster) addPod(tb testing.TB, namespace, name string, annotations map[string]string) *node.Pod {
	tb.Helper()
	p := c.AddPod(tb, c.node, node.PodSpec{Namespace: namespace, Name: name, Annotations: annotations}, "")
	c.SetReady(tb, p)
	return p
}

// createService creates an IPv4 Service whose HTTP port 80 leads to the pods' port 8080.
func (c *cluster) createService(tb testing.TB, name string, pods ...*node.Pod) *controlplane.Service {
	tb.Helper()
	return c.createServiceWithPort(tb, name, "http", pods...)
}

// createServiceWithPort is like createService, but the port's name selects its protocol.
func (c *cluster) createServiceWithPort(tb testing.TB, name, portName string, pods ...*node.Pod) *controlplane.Service {
	tb.Helper()
	s := c.CreateService(tb, labeled, name, corev1.ServiceSpec{
		IPFamilyPolicy: new(corev1.IPFamilyPolicySingleStack), Ports: []corev1.ServicePort{controlplane.Port(portName, 80, 8080)},
	})
	s.SetEndpoints(tb, pods...)
	return s
}

// awaitResponse waits until a pod gets a 200 from a URL. Without kube-proxy, only the mesh can serve a ClusterIP.
func awaitResponse(tb testing.TB, from *node.Pod, url string) {
	tb.Helper()
	awaitOK(tb, newCaller(from.Netns, false), url)
}

// awaitOK is like awaitResponse, for a given caller.
func awaitOK(tb testing.TB, client *caller, url string) {
	tb.Helper()
	wait.For(tb, func() string {
		must(tb, tb.Context().Err())
		if status, _, err := client.get(tb.Context(), url); status != 200 {
			return fmt.Sprintf("%s: status %d (%v)", url, status, err)
		}
		return ""
	})
}

// listenIn listens on a port of a pod until the row has finished.
func listenIn(tb testing.TB, p *node.Pod, port int) net.Listener {
	tb.Helper()
	listener, err := inNamespace(p.Netns, func() (net.Listener, error) {
		var c net.ListenConfig
		return c.Listen(tb.Context(), "tcp4", net.JoinHostPort(p.IP().String(), strconv.Itoa(port)))
	})
	must(tb, err)
	tb.Cleanup(func() { _ = listener.Close() })
	return listener
}

// timeAdd returns a variant that measures the ADD of a pod with one port. An earlier addPod must have created the
// namespace's ServiceAccount.
func (c *cluster) timeAdd(name, namespace string, annotations map[string]string) measure.Variant[time.Duration] {
	return measure.Variant[time.Duration]{Name: name, Measure: func(ctx context.Context) (time.Duration, error) {
		c.added++
		pods := c.Client.CoreV1().Pods(namespace)
		object, err := pods.Create(ctx, &corev1.Pod{
			Name: fmt.Sprintf("added-%d", c.added), Annotations: annotations,
			Spec: corev1.PodSpec{
				NodeName: sandbox.Hostname, ServiceAccountName: controlplane.PodAccount, AutomountServiceAccountToken: new(false),
				Containers: []corev1.Container{{Name: "app", Image: "none", Ports: []corev1.ContainerPort{{ContainerPort: 8080}}}},
			},
		}, metav1.CreateOptions{})
		if err != nil {
			return 0, fmt.Errorf("create a pod: %w", err)
		}
		p, err := c.node.NewPod(ctx, node.PodSpec{Namespace: namespace, Name: object.Name, UID: string(object.UID), Annotations: annotations})
		if err != nil {
			return 0, err
		}
		begin := time.Now()
		err = p.Add(ctx)
		took := time.Since(begin)
		return took, errors.Join(err, p.Delete(context.WithoutCancel(ctx)), pods.Delete(ctx, object.Name, *metav1.NewDeleteOptions(0)))
	}}
}

// readMetric returns the value of one of the registrar's metrics.
func (c *cluster) readMetric(tb testing.TB, series string) float64 {
	tb.Helper()
	text, err := c.node.Metric(tb.Context(), series)
	must(tb, err)
	value, err := strconv.ParseFloat(text, 64)
	if err != nil {
		tb.Fatalf("read the metric %s: %v", series, err)
	}
	return value
}

// awaitMetric waits until one of the registrar's metrics has at least this value.
func (c *cluster) awaitMetric(tb testing.TB, series string, least int) {
	tb.Helper()
	wait.For(tb, func() string {
		if got := c.readMetric(tb, series); got < float64(least) {
			return fmt.Sprintf("%s is %.0f, want at least %d", series, got, least)
		}
		return ""
	})
}
