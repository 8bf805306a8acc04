package node

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"github.com/portolan-mesh/portolan/api/annotation"
	endpointv1alpha1 "github.com/portolan-mesh/portolan/api/endpoint/v1alpha1"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// hostnameScene is a node whose pods in shop use mesh hostnames. The pod proxy routes by destination.
type hostnameScene struct {
	*cluster

	client, proxy *node.Pod
}

// Routes apply to mesh hostnames, in a mesh that is large enough for the route table's index. The subtests run serially,
// because some compare whole route tables.
func TestHostnameRoutes(t *testing.T) {
	c := startControlPlane(t)
	c.Server.InstallGatewayAPI(t)
	c.CreateNamespace(t, shop, annotation.KeyManaged)
	c.CreateNamespace(t, "shop2", annotation.KeyManaged)
	c.createRemoteServices(t, 300)
	c.ApplyRoute(t, routeOnHostname("payments", 8080), sendToHostname("payments-v2", 8080))
	c.node = startNode(t, node.Options{RegistrarFlags: append(c.NodeFlags(t), "--flat-namespaces="+shop)})
	s := hostnameScene{cluster: c}
	s.client = s.addCaller(t, shop, "buyer", nil)
	s.proxy = s.addCaller(t, shop, "proxy", map[string]string{annotation.KeyHostRouting: "destination"})
	s.addMember(t, "payments-v2", "payments-v2", nil)

	t.Run("parent without pods", s.checkPodlessParent)
	t.Run("subsets", s.checkSubsetBackends)
	t.Run("route in callers' namespace", s.checkConsumerRoute)
	t.Run("default port", s.checkMovingDefault)
	t.Run("mirror and retry", s.checkMirrorAndRetry)
	wantNothingRejected(t, c.node)
}

// createRemoteServices creates services that each have one pod on node2.
func (c *cluster) createRemoteServices(t *testing.T, count int) {
	t.Helper()
	client := kubernetes.NewForConfigOrDie(c.Server.PodAccount(t, "portolan-system", "portolan-registrar", "node2")).CoreV1().RESTClient()
	version := endpointv1alpha1.GroupVersion().String()
	for i := range count {
		name, id, uid := fmt.Sprint("remote-", i), fmt.Sprintf("%064x", i), fmt.Sprintf("00000000-0000-4000-8000-%012x", i)
		record, err := json.Marshal(endpointv1alpha1.ServiceEndpoint{
			APIVersion: version, Kind: endpointv1alpha1.Kind,
			Name: name, OwnerReferences: []metav1.OwnerReference{{APIVersion: "v1", Kind: "Pod", Name: name, UID: types.UID(uid)}},
			Spec: endpointv1alpha1.ServiceEndpointSpec{
				UID: id + "-eth0", Generation: 1, ContainerID: id, Service: name, ServiceAccount: name, TrustDomain: "aether.internal",
				IP: endpointv1alpha1.Address(fmt.Sprintf("10.64.%d.%d", i/250, i%250+1)), Port: 8080, Ports: "8080", Health: endpointv1alpha1.Healthy,
				Weight: 1, NodeName: "node2", PodName: name, PodUID: uid,
			},
		})
		must(t, err)
		must(t, client.Post().AbsPath("/apis", version, "namespaces", shop, "serviceendpoints").SetHeader("Content-Type", "application/json").
			Body(record).Do(t.Context()).Error())
	}
}

func routeOnHostname(service string, port uint16) controlplane.Route {
	return controlplane.Route{Namespace: shop, Name: service, Parent: controlplane.MeshRef(service, port)}
}

func sendToHostname(service string, port uint16) string {
	return controlplane.Backends(controlplane.MeshRef(service, port))
}

// addCaller adds a pod that serves nothing, and whose ServiceAccount has its name.
func (s hostnameScene) addCaller(t *testing.T, namespace, name string, annotations map[string]string) *node.Pod {
	t.Helper()
	spec := node.PodSpec{Name: name, Annotations: map[string]string{annotation.KeyPorts: "none"}}
	maps.Copy(spec.Annotations, annotations)
	return s.addNamed(t, namespace, spec)
}

// addMember adds a pod of a service with the HTTP ports 8080 and 9090, and waits until it is healthy.
func (c *cluster) addMember(t *testing.T, service, name string, annotations map[string]string) *node.Pod {
	t.Helper()
	spec := servingPod(name, "http:8080", "http:9090")
	spec.Annotations = map[string]string{annotation.KeyPorts: "8080,9090"}
	maps.Copy(spec.Annotations, annotations)
	status, err := c.node.RegistrarStatus(t.Context())
	must(t, err)
	p := c.addEdited(t, spec, func(p *corev1.Pod) { p.Spec.ServiceAccountName = service })
	c.awaitMembers(t, service, status.Healthy(shop+"/"+service, 8080)+1, 8080, 9090)
	return p
}

func (c *cluster) awaitMembers(t *testing.T, service string, pods int, ports ...uint16) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), readyTimeout)
	defer cancel()
	for _, port := range ports {
		must(t, c.node.WaitHealthy(ctx, shop+"/"+service, port, pods))
	}
}

// callHostname returns a request to a service in shop. Port 0 stands for a URL without a port.
func callHostname(t *testing.T, from *node.Pod, service string, port uint16) httpCall {
	t.Helper()
	host := service + ".shop.aether.internal"
	found, err := from.Lookup(t.Context(), host)
	if err != nil || len(found.Addresses) == 0 {
		t.Fatalf("look up %s: %+v (%v)", host, found, err)
	}
	if port == 0 {
		return httpCall{from: from, address: net.JoinHostPort(found.Addresses[0], "80"), host: host}
	}
	return httpCall{from: from, address: net.JoinHostPort(found.Addresses[0], fmt.Sprint(port)), host: fmt.Sprint(host, ":", port)}
}

// callBothWays returns the client's request, and the proxy's request with a Host that is not in the mesh.
func (s hostnameScene) callBothWays(t *testing.T, service string, port uint16) []httpCall {
	t.Helper()
	byName := callHostname(t, s.client, service, port)
	return []httpCall{byName, {from: s.proxy, address: byName.address, host: "shop.example.org"}}
}

// checkPodlessParent checks that a new node's first requests follow the route of a service whose pods it has never seen.
func (s hostnameScene) checkPodlessParent(t *testing.T) {
	for _, call := range slices.Concat(s.callBothWays(t, "payments", 0), s.callBothWays(t, "payments", 8080)) {
		call.open(t).wantResult(t, "payments-v2:8080")
	}
	got, err := s.client.Curl(t.Context(), "http://payments.aether.internal/")
	if err != nil || got.String() != "200 payments-v2:8080" || got.Echo.Authority != "payments.aether.internal" || !strings.Contains(got.Echo.XFCC, buyerIdentity) {
		t.Errorf("the short hostname: %+v (%v), want payments-v2 with the caller's Host and identity", got, err)
	}
	callHostname(t, s.client, "payments", 9090).open(t).wantResult(t, "503 no such port")
	if got := timeoutCounters(t, s.node); len(got) > 0 {
		t.Errorf("requests waited for a timeout: %v", got)
	}

	// The first pod gets the requests for its other port only.
	held := callHostname(t, s.client, "payments", 0).openOnce(t).hold(t, "requests without a port", "payments-v2:8080")
	s.addMember(t, "payments", "payments-1", nil)
	callHostname(t, s.client, "payments", 9090).open(t).await(t, "payments-1:9090")
	wantAlive(t, held)
}

// checkSubsetBackends checks that backends can select pods, and that a subset without pods fails only its share. Requests
// that select pods themselves or have no Host bypass the route. Deleting the route restores the route tables.
func (s hostnameScene) checkSubsetBackends(t *testing.T) {
	const versionKey = annotation.KeyMetadataPrefix + "version"
	s.addMember(t, "orders", "orders-0", nil)
	s.addMember(t, "orders", "orders-1", map[string]string{versionKey: "v1"})
	calls := s.callBothWays(t, "orders", 8080)
	for _, call := range calls {
		call.open(t).await(t, "orders-0:8080", "orders-1:8080")
	}
	// The table's index is replaced by virtual hosts some time after a service's first request.
	wait.Until(t, "orders has virtual hosts", func() bool {
		return strings.Contains(fmt.Sprint(dumpRouteTables(t, s.node)), "orders.shop.aether.internal:9090")
	})
	before := dumpRouteTables(t, s.node)
	selectVersion := func(version string, weight int) string {
		return controlplane.MeshRef("orders", 8080, fmt.Sprint("weight: ", weight),
			"filters: [{type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: x-aether-subset-version, value: "+version+"}]}}]")
	}
	s.ApplyRoute(t, routeOnHostname("orders", 8080), controlplane.Backends(selectVersion("v1", 60), selectVersion("v2", 40)))
	for _, call := range calls {
		call.open(t).await(t, "orders-1:8080", resultNoPod)
		call.with("/", "x-aether-pod", "orders-0").open(t).want(t, "orders-0:8080")
		call.withoutHost(t).want(t, "orders-0:8080", "orders-1:8080")
	}
	for _, call := range s.callBothWays(t, "orders", 9090) {
		call.open(t).want(t, "orders-0:9090", "orders-1:9090")
	}

	v2 := s.addMember(t, "orders", "orders-2", map[string]string{versionKey: "v2"})
	for _, call := range calls {
		call.open(t).await(t, "orders-1:8080", "orders-2:8080")
		call.open(t).wantShares(t, map[string]int{"orders-1:8080": 60, "orders-2:8080": 40})
	}
	s.DeletePod(t, v2)
	calls[0].open(t).await(t, "orders-1:8080", resultNoPod)

	s.DeleteRoute(t, routeOnHostname("orders", 8080))
	calls[0].open(t).await(t, "orders-0:8080", "orders-1:8080")
	awaitRouteTables(t, s.node, before)
}

// checkConsumerRoute checks that a route in another namespace applies only to that namespace's callers, on all HTTP ports.
func (s hostnameScene) checkConsumerRoute(t *testing.T) {
	s.addMember(t, "stock", "stock-1", nil)
	consumer := s.addCaller(t, "shop2", "consumer", nil)
	r := controlplane.Route{Namespace: "shop2", Name: "stock", Parent: controlplane.MeshRef("stock", 0, "namespace: shop")}
	s.ApplyRoute(t, r, matchPrefix("/a")+controlplane.Backends(controlplane.MeshRef("payments-v2", 9090, "namespace: shop")))
	for port, own := range map[uint16]string{0: "stock-1:8080", 9090: "stock-1:9090"} {
		call := callHostname(t, consumer, "stock", port)
		call.with("/a").open(t).await(t, "payments-v2:9090")
		call.with("/b").open(t).wantResult(t, resultNoRule)
		for _, call := range s.callBothWays(t, "stock", port) {
			call.with("/a").open(t).want(t, own)
		}
	}
}

// checkMovingDefault checks that no request reaches the pods of a port with a route while the default port moves away from
// that port or to it, and that requests with a port keep their destinations.
func (s hostnameScene) checkMovingDefault(t *testing.T) {
	const routed, unrouted = "payments-v2:8080", "moving-1:9090"
	pod := s.addMember(t, "moving", "moving-1", nil)
	s.ApplyRoute(t, routeOnHostname("moving", 8080), sendToHostname("payments-v2", 8080))
	bare := s.callBothWays(t, "moving", 0)
	bare[0].open(t).await(t, routed)
	var load []*heldStream
	for port, results := range map[uint16][]string{0: {routed, unrouted}, 8080: {routed}, 9090: {unrouted}} {
		for _, call := range s.callBothWays(t, "moving", port) {
			load = append(load, call.openOnce(t).hold(t, fmt.Sprintf("requests of %s to port %d", call.from.Spec.Name, port), results...))
		}
	}
	moves := 20
	if testing.Short() {
		moves = 2
	}
	for move := range moves {
		port, want := uint16(9090), unrouted
		if move%2 == 1 {
			port, want = 8080, routed
		}
		stop := floodWith(t, bare, routed, unrouted)
		s.AnnotatePod(t, pod, map[string]string{annotation.KeyPort: fmt.Sprint(port)})
		s.awaitDefaultPort(t, "moving", port)
		stop()
		for _, call := range bare {
			call.open(t).await(t, want)
		}
		wantAlive(t, load...)
	}
}

// floodWith sends each request without pauses, because a step lasts only milliseconds. All must have one of the results.
func floodWith(t *testing.T, calls []httpCall, results ...string) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	var group sync.WaitGroup
	for _, call := range calls {
		send := call.open(t)
		group.Go(func() {
			for ctx.Err() == nil {
				if got := send(); !slices.Contains(results, got) && t.Context().Err() == nil {
					t.Errorf("a request of %s got %q, want one of %q", call.from.Spec.Name, got, results)
					return
				}
			}
		})
	}
	stop = func() { cancel(); group.Wait() }
	t.Cleanup(stop)
	return stop
}

// awaitDefaultPort waits until a service has completed the change to a default port.
func (s hostnameScene) awaitDefaultPort(t *testing.T, service string, port uint16) {
	t.Helper()
	type state struct {
		Service, Step string
		Default       uint16
	}
	wait.Until(t, fmt.Sprint(service, " has the default port ", port), func() bool {
		status := nodetest.QueryRegistrar[struct{ Services []state }](t, s.node, "status")
		return slices.Contains(status.Services, state{Service: shop + "/" + service, Step: "settled", Default: port})
	})
}

// checkMirrorAndRetry checks that a mirror gets its copies with the caller's identity and Host, and that a backend's cluster
// does not replace the rule's retry policy.
func (s hostnameScene) checkMirrorAndRetry(t *testing.T) {
	pod := s.addNamed(t, shop, node.PodSpec{Name: "shadow", Annotations: map[string]string{annotation.KeyPorts: "8080"}})
	mirror := startRecorder(t, pod, 8080)
	s.awaitMembers(t, "shadow", 1, 8080)
	s.ApplyRoute(t, routeOnHostname("mirrored", 8080),
		matchPrefix("/flaky")+"retry: {codes: [503], attempts: 2}, "+sendToHostname("shadow", 8080),
		mirrorTo(controlplane.MeshRef("shadow", 8080))+sendToHostname("payments-v2", 8080))
	wait.Until(t, "the route has created its hostname", func() bool {
		found, err := s.client.Lookup(t.Context(), "mirrored.shop.aether.internal")
		return err == nil && len(found.Addresses) > 0
	})
	calls := s.callBothWays(t, "mirrored", 8080)
	awaitCopy(t, calls[0], mirror)
	forged := forgedHeaders("spiffe://aether.internal/ns/shop/sa/proxy", s.proxy, "orders.shop.aether.internal")
	for _, calls[0].isH2 = range []bool{false, true} {
		path := "/" + calls[0].protocol()
		calls[0].with(path, forged...).open(t).wantResult(t, "payments-v2:8080")
		wantCopy(t, mirror.await(t, path, 1)[0], calls[0])
	}
	calls[1].with("/proxied").open(t).wantResult(t, "payments-v2:8080")
	if got := mirror.await(t, "/proxied", 1)[0]; got.host != calls[1].host || !strings.Contains(got.header.Get("X-Forwarded-Client-Cert"), "/sa/proxy") {
		t.Errorf("the mirror got %+v, want the proxy's Host and identity", got)
	}
	calls[0].with("/flaky").open(t).wantResult(t, "shadow:8080")
	mirror.await(t, "/flaky", 3)
}
