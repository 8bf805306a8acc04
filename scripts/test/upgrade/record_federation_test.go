package upgrade

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
)

// The recorded federation connects a cluster (aether.internal) with a machine (mesh-b.example). No
// calls are made, so the ingress addresses are documentation addresses.
const (
	clusterIngress = "203.0.113.10:15443"
	sessionAddress = "127.0.0.1:15444"
	machineConfig  = "/run/federation/federation.yaml"
	// secondNodeDir holds the state and the sockets of the cluster's second registrar.
	secondNodeDir = "/run/node2"
)

// machinePeers is the machine's configuration: one peer with a session, and one without a session
// that has a static service list and calls without TLS.
const machinePeers = `ingress: [203.0.113.20:15443]
peers:
- name: cluster
  trustDomain: aether.internal
  roots: cluster.pem
  session: {address: "` + sessionAddress + `"}
  addresses: [203.0.113.10]
  exportNamespaces: [shop]
  exports:
  - service: ledger.shop
- name: legacy
  trustDomain: legacy.example
  roots: cluster.pem
  callers: [198.51.100.0/24]
  addresses: [198.51.100.0/24]
  services: legacy.json
  exports:
  - {service: ledger.shop, ports: [5432], cleartext: true, cleartextPort: 15432}
`

const legacyServices = `[{
  "name": "archive", "fqdn": "archive.legacy.example", "sans": ["spiffe://legacy.example/archive"],
  "endpoints": [{"address": "198.51.100.7", "port": 443}],
  "instances": [{"id": "p8080", "protocol": "MTLS", "metadata": {"SNI": "archive", "PORT": "8080"}}]
}]
`

// recordFederation records a cluster and a machine that import each other's services. A sandbox
// holds one node at a time, so the cluster's node publishes its pods first and then disappears.
func (r recording) recordFederation(t *testing.T) {
	k := startControlPlane(t, r)
	if !t.Run("cluster node", func(t *testing.T) { r.publishPods(t, k) }) {
		return
	}
	second := k.StartSecondNode(t, k.registrar, secondNodeDir, "--envoy-admin-path=", "--federation-peers", "--federation-ingress="+clusterIngress)

	machine := r.startMachine(t, k.awaitRoots(t))
	roots := runCommand(t, "/", k.registrar, "federation", "roots", "--admin-socket=/run/portolan/admin.sock")
	k.applyPeer(t, "mesh-b", "mesh-b.example", roots, "")
	k.applyPeer(t, "mesh-c", "mesh-c.example", roots, "{service: web.default.svc}")
	k.awaitPeer(t, "mesh-b", "{.status.session} {.status.imported} {.status.services[*].state}",
		"synced 2 exported, accepted exported, accepted imported as ledger.shop.mesh-b.example imported as stock.shop.mesh-b.example")
	awaitStatus(t, k.registrar, filepath.Join(secondNodeDir, "admin-socket"), map[string]int{"mesh-b": 2, "mesh-c": 0})
	// A refused update makes the release store the last good version in status.inForce.
	k.awaitPeer(t, "mesh-c", "{.status.session}", "connecting")
	k.applyPeer(t, "mesh-c", "aether.internal", roots, "{service: web.default.svc}")
	k.awaitPeer(t, "mesh-c", `{.status.conditions[?(@.type=="Accepted")].status}`, "False")

	writeFile(t, filepath.Join(r.dir, "machine/status.json"), awaitStatus(t, k.registrar, "/run/portolan/admin.sock", map[string]int{"cluster": 2, "legacy": 1}))
	writeFile(t, filepath.Join(r.dir, "cluster/status.json"), awaitStatus(t, k.registrar, filepath.Join(secondNodeDir, "admin-socket"), map[string]int{"mesh-b": 2, "mesh-c": 0}))
	writeFile(t, filepath.Join(r.dir, "serviceendpoints.yaml"), k.dumpObjects(t, "serviceendpoints", "--all-namespaces"))
	writeFile(t, filepath.Join(r.dir, "cluster/federation.yaml"), k.dumpObjects(t, "federationpeers,importedservices"))
	writeFile(t, filepath.Join(r.dir, "cluster/ca.yaml"), k.dumpObjects(t, "secret/portolan-ca", "configmap/portolan-roots"))
	second.Signal(t, syscall.SIGTERM)
	<-second.Ended()
	err := errors.Join(
		machine.Registrar.Stop(t.Context()), machine.DNS.Stop(t.Context()),
		copyFiles("/var/lib/portolan", filepath.Join(r.dir, "machine/state"), ""),
		copyFiles(filepath.Dir(machineConfig), filepath.Join(r.dir, "machine/config"), ""),
		copyFiles(filepath.Join(secondNodeDir, "state-dir"), filepath.Join(r.dir, "cluster/state"), ""),
	)
	if err != nil {
		t.Fatal(err)
	}
	r.recordRotation(t, k)
}

// publishPods runs a node of the cluster until its ServiceEndpoints are healthy, and records its state. Its namespace
// uses Kubernetes Services, routes and access rules. The registrar stops before the pods are deleted, so the objects remain.
func (r recording) publishPods(t *testing.T, k *controlPlane) {
	t.Helper()
	k.LabelNamespace(t, "default", "aether.io/services", "true")
	k.AnnotateNamespace(t, "default", map[string]string{
		"inbound.aether.io/strict":           "true",
		"allow.inbound.aether.io/payments":   "*=ns/default/sa/shop; 5432=10.0.0.0/8",
		"dry-run.inbound.aether.io/payments": "*=none",
		"config.aether.io/http-ports":        "web:81",

		"rate-limit.endpoint.aether.io/payments": "8080=100; 9090 each=2 dry-run",
	})
	k.Server.InstallGatewayAPI(t)
	// Only a value other than the default shows that the setting is stored.
	n := nodetest.Start(t, node.Options{Bin: linkPrograms(t, r.release).bin, RegistrarFlags: append(k.NodeFlags(t), "--services-port=15009")})
	for _, spec := range []node.PodSpec{
		newServingPod("default", "payments-1", map[string]string{
			"endpoint.aether.io/load-balancing": "9090=least-request", "endpoint.aether.io/slow-start": "30s", "endpoint.aether.io/eject-after": "8080=5",
		}),
		newServingPod("default", "payments-2", map[string]string{
			"endpoint.aether.io/weight": "3", "metadata.endpoint.aether.io/version": "v2",
			"endpoint.aether.io/fault": "8080 from=ns/default/sa/shop delay=2s abort=503 percent=20 until=" + time.Now().Add(time.Hour).UTC().Format(time.RFC3339),
		}),
		newServingPod("default", "orders-1", map[string]string{"endpoint.aether.io/export-to": "mesh-b"}),
	} {
		k.SetReady(t, k.AddPod(t, n, spec, ""))
	}
	k.awaitOutput(t, strings.Repeat("Healthy 5432=tcp,8080,9090=h2;", 3),
		"get", "serviceendpoints", "--all-namespaces", "-o", "jsonpath={range .items[*]}{.spec.health} {.spec.ports};{end}")
	// This pod has no mesh name, and its own rule.
	web := k.AddEditedPod(t, n, node.PodSpec{
		Name: "web-1", Namespace: "default", Annotations: map[string]string{
			"inbound.aether.io/allow": "*=ns/default/sa/shop; 8080=mesh; 8080 POST /admin=ns/default/sa/cli", "endpoint.aether.io/on-demand-ports": "5000-5002",
		},
		Servers: []node.Server{{Container: "app", Listen: []string{"http:8080"}}},
	}, func(p *corev1.Pod) { p.Spec.Containers[0].Ports = []corev1.ContainerPort{{ContainerPort: 8080}} })
	k.SetReady(t, web)
	k.createRoutedServices(t, web)
	nodetest.Eventually(t, waitTimeout, func() string {
		status := runCommand(t, "/", k.registrar, "status", "-o", "json")
		writeFile(t, filepath.Join(r.dir, "cluster-node/status.json"), status)
		for _, text := range []string{`"mutualTLS": 1`, `"needsHTTP"`, `"unmatchedSelector"`, "HTTPRoute default/canary", "GRPCRoute default/payments"} {
			if !strings.Contains(status, text) {
				return "the status lacks " + text + ":\n" + status
			}
		}
		if strings.Contains(status, `"standby"`) || strings.Contains(status, "ReferenceGrant") {
			return "a pod or a route is not in force yet:\n" + status
		}
		return ""
	})
	err := errors.Join(
		n.Registrar.Stop(t.Context()), n.DNS.Stop(t.Context()),
		copyFiles("/var/lib/portolan", filepath.Join(r.dir, "cluster-node/state"), ""),
		copyFiles("/run/portolan/netns", filepath.Join(r.dir, "cluster-node/run/netns"), ".json"),
	)
	if err != nil {
		t.Fatal(err)
	}
}

// createRoutedServices creates a Service with sticky sessions and a failover, a Service without endpoints, and a route each for
// a Service and for a mesh hostname. One backend needs a ReferenceGrant.
func (k *controlPlane) createRoutedServices(t *testing.T, web *node.Pod) {
	t.Helper()
	http := controlplane.Port("http", 80, 8080)
	s := k.CreateService(t, "default", "web", corev1.ServiceSpec{Ports: []corev1.ServicePort{
		http, controlplane.Port("annotated", 81, 8080), controlplane.Port("raw", 82, 8080),
	}})
	s.Annotate(t, map[string]string{"endpoint.aether.io/load-balancing": "80=cookie:route:8h, least-request", "endpoint.aether.io/failover": "mesh-b"})
	s.SetEndpoints(t, web)
	k.CreateNamespace(t, "staging", "aether.io/services")
	k.CreateService(t, "staging", "web", corev1.ServiceSpec{Ports: []corev1.ServicePort{http}}).SetEndpoints(t)
	k.GrantServices(t, "default", "staging")
	k.ApplyRoute(t, controlplane.Route{Namespace: "default", Name: "canary", Parent: controlplane.ServiceRef("web", 80)},
		"matches: [{path: {value: /api}, headers: [{name: x-canary, value: always}]}], timeouts: {request: 5s}, "+
			controlplane.Backends(controlplane.ServiceRef("web", 80, "weight: 90"), controlplane.ServiceRef("web", 80, "namespace: staging", "weight: 10")),
		"filters: [{type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: x-route, value: canary}]}}], "+
			controlplane.Backends(controlplane.ServiceRef("web", 80)))
	k.ApplyRoute(t, controlplane.Route{Kind: "GRPCRoute", Namespace: "default", Name: "payments", Parent: controlplane.MeshRef("payments", 9090)},
		"matches: [{method: {service: shop.Orders}}], "+controlplane.Backends(controlplane.MeshRef("orders", 9090)))
}

// startMachine starts the mesh without Kubernetes. It exports one service by configuration and one
// by annotation.
func (r recording) startMachine(t *testing.T, clusterRoots string) *node.Node {
	t.Helper()
	writeFile(t, filepath.Join(filepath.Dir(machineConfig), "cluster.pem"), clusterRoots)
	writeFile(t, filepath.Join(filepath.Dir(machineConfig), "legacy.json"), legacyServices)
	writeFile(t, machineConfig, machinePeers)
	n := nodetest.Start(t, node.Options{
		Bin: linkPrograms(t, r.release).bin, RegistrarFlags: []string{"--mesh-domain=mesh-b.example", "--federation=" + machineConfig},
	})
	nodetest.AddPod(t, n, newServingPod("shop", "ledger-1", nil))
	nodetest.AddPod(t, n, newServingPod("shop", "stock-1", map[string]string{"endpoint.aether.io/export-to": "cluster"}))
	for _, name := range []string{"shop/ledger", "shop/stock"} {
		for _, port := range []uint16{8080, 9090, 5432} {
			if err := n.WaitHealthy(t.Context(), name, port, 1); err != nil {
				t.Fatal(err)
			}
		}
	}
	return n
}

// newServingPod returns a pod with one port of each protocol. Its service is the part of the name
// before the hyphen.
func newServingPod(namespace, name string, extra map[string]string) node.PodSpec {
	service, _, _ := strings.Cut(name, "-")
	annotations := map[string]string{"endpoint.aether.io/service": service, "endpoint.aether.io/ports": "8080,9090=h2,5432=tcp"}
	maps.Copy(annotations, extra)
	return node.PodSpec{
		Name: name, Namespace: namespace, Annotations: annotations,
		Servers: []node.Server{{Container: "app", Listen: []string{"http:8080", "h2:9090", "tcp:5432"}}},
	}
}

// awaitStatus waits until a registrar has imported the given number of services from each peer, and
// returns its status as JSON.
func awaitStatus(t *testing.T, registrar, socket string, want map[string]int) string {
	t.Helper()
	var out []byte
	nodetest.Eventually(t, waitTimeout, func() string {
		// A registrar without Envoy prints its status and exits with an error.
		var runErr error
		out, runErr = exec.CommandContext(t.Context(), registrar, "status", "-o", "json", "--admin-socket="+socket).Output()
		var status struct {
			Federation struct {
				Peers []struct {
					Name     string
					Imported int
				}
			}
		}
		if err := json.Unmarshal(out, &status); err != nil {
			return errors.Join(runErr, err).Error()
		}
		got := map[string]int{}
		for _, peer := range status.Federation.Peers {
			got[peer.Name] = peer.Imported
		}
		if !maps.Equal(got, want) {
			return fmt.Sprintf("imported %v, want %v:\n%s", got, want, out)
		}
		return ""
	})
	return string(out)
}
