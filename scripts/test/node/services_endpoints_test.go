package node

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/portolan-mesh/portolan/api/annotation"
	endpointv1alpha1 "github.com/portolan-mesh/portolan/api/endpoint/v1alpha1"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// A call to a Service reaches only the pods that should get it, and in plaintext only if the pod is outside the mesh.
func TestServiceEndpoints(t *testing.T) {
	c := startServicesCluster(t)
	client, good := c.add(t, "client"), c.addServer(t, "good")
	t.Run("first endpoint", func(t *testing.T) { c.checkFirstEndpoint(t, client) })
	t.Run("endpoint outside the mesh", func(t *testing.T) { c.checkMixedEndpoints(t, client, good) })
	t.Run("outdated slice", func(t *testing.T) { c.checkOutdatedSlice(t, client, good) })
	t.Run("closed port", func(t *testing.T) { c.checkClosedPorts(t, client, good) })
	t.Run("reused ClusterIP", func(t *testing.T) { c.checkReusedClusterIP(t, client, good) })
	t.Run("deleted client", c.checkDeletedClient)
	t.Run("wrong certificate", func(t *testing.T) { c.checkWrongCertificate(t, client, good) })
	t.Run("no fallback to plaintext", func(t *testing.T) { c.checkNoFallback(t, client, good) })
}

// checkFirstEndpoint checks that a Service without endpoints refuses connections, and that its first pod gets no
// plaintext.
func (c *cluster) checkFirstEndpoint(t *testing.T, client *node.Pod) {
	t.Helper()
	s := c.addService(t, "new")
	awaitRefused(t, client, s.Address(80))
	awaitRefused(t, client, s.Address(81))
	first := c.addServer(t, "new-1")
	nodetest.CountArrivals(t, first)
	s.SetEndpoints(t, first)
	awaitService(t, client, s, first)
	nodetest.WantOnlyMesh(t, first)
}

// checkMixedEndpoints checks that a pod outside the mesh gets its share of the calls, in plaintext and from the
// client's address, and that the metrics count exactly those calls.
func (c *cluster) checkMixedEndpoints(t *testing.T, client, good *node.Pod) {
	t.Helper()
	second, outsider := c.addServer(t, "mixed-2"), c.addOutsider(t, "mixed-3")
	nodetest.AwaitCaptured(t, client, good, second)
	nodetest.CountArrivals(t, good, second, outsider)
	s := c.addService(t, "mixed", good, second, outsider)
	awaitService(t, client, s, good, second, outsider)

	const calls = 300
	share, persistent := 0, httpClientIn(client)
	defer persistent.CloseIdleConnections()
	for range calls {
		echo, err := postEcho(t.Context(), persistent, s.Address(80))
		must(t, err)
		wantRemote(t, echo, client.IP())
		if echo.Pod == outsider.Spec.Name {
			share++
		}
		if (echo.XFCC == "") != (echo.Pod == outsider.Spec.Name) {
			t.Fatalf("%s saw the identity %q", echo.Pod, echo.XFCC)
		}
	}
	if share < calls/6 || share > calls/2 { // six standard deviations of a random choice
		t.Errorf("the pod outside the mesh got %d of %d requests, want about a third", share, calls)
	}
	nodetest.WantOnlyMesh(t, good, second)
	if got := nodetest.ReadArrivals(t, outsider); got.Mesh > 0 {
		t.Errorf("connections to the pod outside the mesh: %+v", got)
	}
	labels := []string{`reporter="source"`, `destination_service="mixed"`, `mtls="false"`}
	for metric, line := range map[string]string{"portolan_requests_total": "msg=request ", "portolan_connections_total": "msg=connection "} {
		want := strings.Count(outsider.Servers()[0].Log(), line)
		nodetest.AwaitMetric(t, want, metric, labels...)
		if got := nodetest.SumMetric(t, metric, labels...); got != float64(want) {
			t.Errorf("%s counts %v plaintext calls, want %d", metric, got, want)
		}
	}
}

// checkOutdatedSlice checks that no call reaches a pod that has inherited the address and the identity of a listed pod.
func (c *cluster) checkOutdatedSlice(t *testing.T, client, good *node.Pod) {
	t.Helper()
	old := c.addServer(t, "old")
	s := c.addService(t, "outdated", good, old)
	awaitService(t, client, s, good, old)
	c.DeletePod(t, old)
	spec := servingPod("heir", "http:8080", "tcp:5432")
	spec.IP = old.IP()
	heir := c.addEdited(t, spec, func(*corev1.Pod) {})
	for _, r := range routesTo(client, s) {
		r.count(t, callsPerPod)
		nodetest.AwaitCaptured(t, client, heir)
		r.await(t, good)
	}
	wantNoCalls(t, heir)
}

// wantNoCalls fails the test if the pod's application has received a request or a connection.
func wantNoCalls(t *testing.T, p *node.Pod) {
	t.Helper()
	if log := p.Servers()[0].Log(); strings.Contains(log, "msg=request ") || strings.Contains(log, "msg=connection ") {
		t.Errorf("%s was called:\n%s", p.Spec.Name, log)
	}
}

// checkClosedPorts checks that a Ready pod gets no calls, and refuses connections to its address, until it listens.
func (c *cluster) checkClosedPorts(t *testing.T, client, good *node.Pod) {
	t.Helper()
	late := c.addEdited(t, servingPod("late"), func(p *corev1.Pod) {
		p.Spec.Containers[0].Ports = []corev1.ContainerPort{{ContainerPort: 6000}}
	})
	s := c.addService(t, "closed", good, late)
	nodetest.AwaitCaptured(t, client, late)
	// Port 6000 is a containerPort, and the others are target ports.
	for _, number := range []uint16{6000, 8080, 5432} {
		awaitRefused(t, client, podAddress(late, number))
	}
	awaitService(t, client, s, good)
	nodetest.CountArrivals(t, late)
	for _, r := range routesTo(client, s) {
		r.want(t, good)
	}
	if got := nodetest.ReadArrivals(t, late); got != (nodetest.Arrivals{}) {
		t.Errorf("connections to the pod that does not listen: %+v", got)
	}

	_, err := late.Serve(t.Context(), node.Server{Container: "app", Listen: []string{"tcp:6000", "http:8080", "tcp:5432"}})
	must(t, err)
	route{client, podAddress(late, 6000), probeTCP}.await(t, late)
	awaitService(t, client, s, good, late)
	nodetest.WantOnlyMesh(t, late)
}

// checkReusedClusterIP checks that a deleted Service's pods get no calls once another Service has its ClusterIP, not
// even over an HTTP connection that is still open.
func (c *cluster) checkReusedClusterIP(t *testing.T, client, good *node.Pod) {
	t.Helper()
	deleted := c.addService(t, "deleted", good)
	awaitService(t, client, deleted, good)
	persistent := httpClientIn(client)
	defer persistent.CloseIdleConnections()
	_, err := postEcho(t.Context(), persistent, deleted.Address(80))
	must(t, err)

	// The successor has another identity, which the deleted Service's clusters did not accept.
	successor := c.addEdited(t, servingPod("successor", "http:8080", "tcp:5432"), func(p *corev1.Pod) { p.Spec.ServiceAccountName = "successor" })
	deleted.Delete(t)
	s := c.CreateService(t, shop, "successor", corev1.ServiceSpec{Ports: webPorts(), ClusterIP: deleted.Object.Spec.ClusterIP})
	awaitRefused(t, client, s.Address(80))
	wait.Within(t, readyTimeout, func() string {
		if echo, err := postEcho(t.Context(), persistent, s.Address(80)); err == nil {
			return "the open connection still reaches " + echo.Pod
		}
		return ""
	})
	s.SetEndpoints(t, successor)
	awaitService(t, client, s, successor)
	if echo, err := postEcho(t.Context(), persistent, s.Address(80)); err != nil || echo.Pod != successor.Spec.Name {
		t.Errorf("the open connection reached %q (%v)", echo.Pod, err)
	}
}

// checkDeletedClient checks that DEL closes the idle connections that Envoy keeps in a client's network namespace.
// Without an interface, they could no longer notify their servers.
func (c *cluster) checkDeletedClient(t *testing.T) {
	t.Helper()
	job, server, outsider := c.add(t, "job"), c.addServer(t, "job-server"), c.addOutsider(t, "job-outsider")
	awaitService(t, job, c.addService(t, "job", server, outsider), server, outsider)
	// Envoy soon closes the idle connections of a Service with a plaintext endpoint, but keeps those of another Service.
	awaitService(t, job, c.addService(t, "job-mesh", server), server)
	wantConnections(t, server, port.ServicesMarked, job)
	c.DeletePod(t, job)
	wantNoConnections(t, server, port.ServicesMarked, job)
	wantNoConnections(t, outsider, 8080, job)
}

// checkWrongCertificate checks that a pod that responds with the marker gets no calls if its certificate is not the mesh's.
func (c *cluster) checkWrongCertificate(t *testing.T, client, good *node.Pod) {
	t.Helper()
	remote := c.addEdited(t, servingPod("uncertified"), func(p *corev1.Pod) { p.Labels = map[string]string{annotation.KeyManaged: "false"} })
	inPod(t, remote, "sh", "-c", fmt.Sprint("echo ", markerTTL, " > /proc/sys/net/ipv4/ip_default_ttl"))
	serveTLS(t, remote, 8080)
	serveTLS(t, remote, 5432)
	handshakes := addPacketRule(t, remote, "handshakes", "input priority 0", clientHello+" counter")
	c.exposeRemote(t, client, good, remote)
	if handshakes.countPackets(t) == 0 {
		t.Error("Envoy has not begun a TLS handshake")
	}
	nodetest.WantOnlyMesh(t, remote)
}

// exposeRemote creates a Service for good and a pod whose record says that it uses the mesh on another node. It waits
// until Envoy has tried that pod on both ports, and checks that good responds instead.
func (c *cluster) exposeRemote(t *testing.T, client, good, remote *node.Pod) *controlplane.Service {
	t.Helper()
	// This node's registrar ignores the pod, and the test writes the record for the other node's registrar.
	c.createRemoteRecord(t, good, remote, true)
	nodetest.AwaitCaptured(t, client, remote)
	nodetest.CountArrivals(t, remote)
	s := c.addService(t, remote.Spec.Name, good, remote)
	awaitService(t, client, s, good)
	wait.Within(t, readyTimeout, func() string {
		for _, r := range routesTo(client, s) {
			before := nodetest.ReadArrivals(t, remote).Mesh
			r.want(t, good)
			if nodetest.ReadArrivals(t, remote).Mesh == before {
				return "Envoy has not tried " + remote.Spec.Name + " for " + r.address
			}
		}
		return ""
	})
	return s
}

// checkNoFallback checks that the application of a pod on another node gets neither TLS nor plaintext if it responds
// without the marker, or if the pod's record disappears while its registrar is down. Only a record that says so makes the
// pod a plaintext endpoint again.
func (c *cluster) checkNoFallback(t *testing.T, client, good *node.Pod) {
	t.Helper()
	remote := c.addOutsider(t, "remote")
	s := c.exposeRemote(t, client, good, remote)
	for _, address := range s.Addresses(81) {
		route{client, address, probeTCP}.await(t, good)
	}

	c.Kubectl(t, "-n", shop, "delete", "serviceendpoint", remote.Spec.Name)
	awaitUncalled := func() {
		wait.Within(t, readyTimeout, func() string {
			before := nodetest.ReadArrivals(t, remote)
			awaitService(t, client, s, good)
			if got := nodetest.ReadArrivals(t, remote); got != before {
				return fmt.Sprintf("the pod without a record still gets connections: %+v", got)
			}
			return ""
		})
	}
	awaitUncalled()
	// A new Envoy has only what the new registrar has read from its store.
	must(t, c.node.Registrar.Stop(t.Context()))
	must(t, c.node.StartRegistrar(t.Context()))
	restartEnvoy(t, c.node)
	awaitUncalled()
	nodetest.WantOnlyMesh(t, remote)
	wantNoCalls(t, remote)

	c.createRemoteRecord(t, good, remote, false)
	awaitService(t, client, s, good, remote)
}

// createRemoteRecord writes a pod's record as the registrar of node2 would, by changing a copy of another pod's record.
func (c *cluster) createRemoteRecord(t *testing.T, like, p *node.Pod, usesMesh bool, edits ...func(*endpointv1alpha1.ServiceEndpoint)) {
	t.Helper()
	var list endpointv1alpha1.ServiceEndpointList
	must(t, json.Unmarshal([]byte(c.Kubectl(t, "-n", shop, "get", "serviceendpoints", "-o", "json")), &list))
	record := endpointv1alpha1.ServiceEndpoint{}
	for _, item := range list.Items {
		if item.Spec.PodName == like.Spec.Name {
			record.TypeMeta, record.Spec = item.TypeMeta, item.Spec
		}
	}
	record.Name, record.Namespace = p.Spec.Name, shop
	record.Labels = map[string]string{endpointv1alpha1.LabelNode: "node2"}
	record.OwnerReferences = []metav1.OwnerReference{{APIVersion: "v1", Kind: "Pod", Name: p.Spec.Name, UID: types.UID(p.Spec.UID)}}
	spec := &record.Spec
	spec.UID, spec.ContainerID, spec.NodeName, spec.PodName, spec.PodUID = p.ContainerID+"-eth0", p.ContainerID, "node2", p.Spec.Name, p.Spec.UID
	spec.IP, spec.Addresses = endpointv1alpha1.Address(p.IP().String()), nil
	spec.Metadata = map[string]endpointv1alpha1.MetadataValue{portModeKey: spec.Metadata[portModeKey]}
	for _, ip := range p.IPs() {
		spec.Addresses = append(spec.Addresses, endpointv1alpha1.Address(ip.String()))
	}
	if usesMesh {
		spec.Metadata[annotation.KeyServices] = "true"
	}
	for _, edit := range edits {
		edit(&record)
	}
	manifest, err := json.Marshal(record)
	must(t, err)
	path := filepath.Join(t.TempDir(), "record.json")
	writeBytes(t, path, manifest)
	c.Kubectl(t, "--kubeconfig="+c.WriteKubeconfig(t, "portolan-registrar", "node2"), "create", "--validate=false", "-f", path)
}
