package node

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// startGatedCluster is like startServicesCluster, with a Gate in front of the registrar.
func startGatedCluster(t *testing.T) (*cluster, *controlplane.Gate) {
	t.Helper()
	c := startControlPlane(t)
	c.CreateNamespace(t, shop, annotation.KeyServices)
	gate := c.StartGate(t)
	c.node = startNode(t, node.Options{RegistrarFlags: append(c.NodeFlags(t), gate.Flag, "--sweep-interval=1s")})
	return c, gate
}

// wantWaiting creates a pod's object, and fails unless the pod's ADD fails with a message that starts with the cause.
func (c *cluster) wantWaiting(t *testing.T, spec node.PodSpec, edit func(*corev1.Pod), cause string) node.PodSpec {
	t.Helper()
	spec = c.CreatePod(t, spec, edit)
	_, err := c.node.AddPod(t.Context(), spec)
	if _, text := node.CNIError(err); !strings.HasPrefix(text, cause) {
		t.Errorf("the ADD of pod %s ended with %v, want %q", spec.Name, err, cause)
	}
	return spec
}

// A labeled pod starts in the mesh or not at all, whatever is missing. Pods that opt out by annotation, pods of other namespaces
// and running pods are not affected.
func TestLabeledPodWaits(t *testing.T) {
	const blog = "blog"
	c, gate := startGatedCluster(t)
	c.CreateNamespace(t, blog)
	server, client := c.addServer(t, "web-1"), c.add(t, "client")
	web := c.addService(t, "web", server)
	awaitService(t, client, web, server)
	nodetest.CountArrivals(t, server)
	held, keep := holdTCP(t, client, web.Address(81)), func(*corev1.Pod) {}
	startOthers := func(suffix string) {
		c.AddEditedPod(t, c.node, node.PodSpec{Name: "unlabeled-" + suffix, Namespace: blog}, keep)
		for i, key := range []string{annotation.KeyServices, annotation.KeyManaged} {
			c.addEdited(t, node.PodSpec{Name: fmt.Sprint("registry-", suffix, i), Annotations: map[string]string{key: "false"}}, keep)
		}
	}
	wantMeshed := func(spec node.PodSpec) {
		t.Helper()
		if echo, err := callHTTP(t.Context(), nodetest.AddPod(t, c.node, spec), web.Address(80)); err != nil || echo.XFCC == "" {
			t.Errorf("the first call of pod %s had the identity %q (%v)", spec.Name, echo.XFCC, err)
		}
	}

	t.Log("an invalid annotation")
	typo := node.PodSpec{Name: "typo", Namespace: shop, Annotations: map[string]string{annotation.KeyExcludePorts: "3306,"}}
	c.wantWaiting(t, typo, keep, annotation.KeyExcludePorts+`="3306,"`)

	t.Log("a signer that is slower than ADD")
	const slow = "the signer has not issued a certificate for spiffe://aether.internal/ns/shop/sa/job"
	c.Signer.Signal(t, syscall.SIGSTOP)
	job := c.wantWaiting(t, node.PodSpec{Name: "job", Namespace: shop}, func(p *corev1.Pod) { p.Spec.ServiceAccountName = "job" }, slow)
	c.awaitEventOf(t, shop, job.Name, slow+": the pod cannot start")
	if verdict, works := explainCall(t, c.node, shop+"/"+job.Name, web.Address(80)); works || !strings.Contains(verdict, "shop/job cannot call the mesh: "+slow) {
		t.Errorf("the verdict on a call of the waiting pod is %q", verdict)
	}
	startOthers("signer")
	c.Signer.Signal(t, syscall.SIGCONT)
	wait.Within(t, readyTimeout, func() string {
		if list, err := c.Client.CertificatesV1().CertificateSigningRequests().List(t.Context(), metav1.ListOptions{}); err != nil || len(list.Items) > 0 {
			return fmt.Sprintf("the requests are %v (%v)", list, err)
		}
		return ""
	})
	c.Signer.Kill(t) // the next ADD gets the certificate that the failed one requested
	wantMeshed(job)

	t.Log("watches that lag behind a new namespace")
	release := gate.Hold("pods", "namespaces")
	c.CreateNamespace(t, "news", annotation.KeyServices)
	c.wantWaiting(t, node.PodSpec{Name: "early", Namespace: "news"}, keep, "pod news/early")
	c.AddEditedPod(t, c.node, node.PodSpec{Name: "unknown", Namespace: blog}, keep)
	release()

	t.Log("no registrar")
	must(t, c.node.Registrar.Kill())
	second := c.wantWaiting(t, node.PodSpec{Name: "second", Namespace: shop}, keep, "registrar is unavailable")
	// The plugin cannot see the label of a new pod.
	c.wantWaiting(t, node.PodSpec{Name: "by-label", Namespace: shop}, func(p *corev1.Pod) {
		p.Labels = map[string]string{annotation.KeyServices: "false"}
	}, "registrar is unavailable")
	startOthers("registrar")
	must(t, c.node.StartRegistrar(t.Context()))
	must(t, c.node.WaitReady(t.Context()))
	wantMeshed(second)
	wantAlive(t, held)

	t.Log("no Envoy")
	must(t, c.node.Envoy.Kill())
	awaitClosed(t, held)
	third := c.wantWaiting(t, node.PodSpec{Name: "third", Namespace: shop}, keep, "no Envoy is connected")
	startOthers("envoy")
	must(t, c.node.StartEnvoy(t.Context()))
	awaitService(t, client, web, server)
	wantMeshed(third)
	nodetest.WantOnlyMesh(t, server)
}

// While the watch of ServiceEndpoints lags, a new mesh pod of another node gets no plaintext, and a new unmeshed pod gets its calls.
func TestEndpointArrivesBeforeRecord(t *testing.T) {
	c, gate := startGatedCluster(t)
	client, good := c.add(t, "client"), c.addServer(t, "good")
	remote, outsider := c.addOutsider(t, "remote"), c.addOutsider(t, "outsider")
	mixed, only := c.addService(t, "mixed", good), c.addService(t, "only")
	controlplane.Forward(t, only.Address(80), podAddress(remote, 8080))
	awaitService(t, client, mixed, good)
	nodetest.CountArrivals(t, remote)

	release := gate.Hold("serviceendpoints")
	defer release()
	c.createRemoteRecord(t, good, remote, true)
	late := controlplane.Endpoint{Spec: remote.Spec, IPs: remote.IPs(), Node: "node2"}
	only.ListEndpoints(t, late)
	mixed.ListEndpoints(t, controlplane.Endpoint{Spec: good.Spec, IPs: good.IPs()}, late,
		controlplane.Endpoint{Spec: outsider.Spec, IPs: outsider.IPs(), Node: "without-registrar"})
	awaitService(t, client, mixed, good, outsider)
	if _, err := callHTTP(t.Context(), client, only.Address(80)); err == nil {
		t.Error("a call reached the pod whose record has not arrived")
	}
	if _, err := callHTTP(t.Context(), client, podAddress(remote, 8080)); err == nil {
		t.Error("a call to its IP, as from the client of a headless Service, reached that pod")
	}
	if got := nodetest.ReadArrivals(t, remote); got.Plaintext > 0 {
		t.Errorf("the pod got %+v", got)
	}
}

// If a new namespace arrives after its Service, the plaintext connections to that Service are reset.
func TestServiceArrivesBeforeNamespace(t *testing.T) {
	c, gate := startGatedCluster(t)
	client, server := c.add(t, "client"), c.addServer(t, "server")
	release := gate.Hold("namespaces")
	c.CreateNamespace(t, "news", annotation.KeyServices)
	early := c.CreateService(t, "news", "early", corev1.ServiceSpec{Ports: webPorts()})
	early.SetEndpoints(t, server)
	controlplane.Forward(t, early.Address(81), podAddress(server, 5432))
	awaitService(t, client, c.addService(t, "later", server), server) // it arrives by the same watches
	held := holdTCP(t, client, early.Address(81))
	release()
	awaitClosed(t, held)
}
