package egress

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/apiservertest"
	"github.com/portolan-mesh/portolan/scripts/harness/programtest"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
)

const objects = `
{apiVersion: v1, kind: Namespace, metadata: {name: shop}}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: default, namespace: shop}}
---
{apiVersion: v1, kind: Pod, metadata: {name: web-0, namespace: shop, labels: {app.kubernetes.io/name: web}}, spec: {containers: [{name: a, image: a}]}}
---
{apiVersion: apps/v1, kind: Deployment, metadata: {name: next, namespace: shop}, spec: {selector: {matchLabels: {track: next}},
  template: {metadata: {labels: {app.kubernetes.io/name: web, track: next}}, spec: {containers: [{name: a, image: a}]}}}}
---
{apiVersion: v1, kind: Node, metadata: {name: node1}, spec: {podCIDRs: [10.244.0.0/24]}, status: {addresses: [{type: InternalIP, address: 198.51.100.1}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: db, namespace: shop}, spec: {clusterIP: None}}
---
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: db, namespace: shop, labels: {kubernetes.io/service-name: db}},
  addressType: IPv4, endpoints: [{addresses: [192.0.2.50, 192.0.2.51]}]}
`

// uncounted has the destinations that only Envoy calls, and some that it does not call.
const uncounted = `
{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: a},
  spec: {parentRefs: [{group: "", kind: Service, name: web}], rules: [{backendRefs: [{name: backend, port: 80}],
    filters: [{type: RequestMirror, requestMirror: {backendRef: {name: mirror, port: 80}}}]}]}}
---
{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: b}, spec: {parentRefs: [{name: edge}], rules: [{backendRefs: [{name: edge, port: 80}]}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: migrating}, spec: {ports: [{port: 80}]}}
---
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: migrating, labels: {kubernetes.io/service-name: migrating}},
  addressType: IPv4, ports: [{port: 8080}], endpoints: [{addresses: [10.244.0.9]}, {addresses: [192.0.2.79]}]}
---
{apiVersion: federation.aether.io/v1alpha1, kind: ImportedService, metadata: {name: a},
  spec: {peer: b, id: a, state: imported, service: {endpoints: [{address: 203.0.113.1, port: 15443}, {address: gw.test, port: 16443}]}}}
---
{apiVersion: federation.aether.io/v1alpha1, kind: ImportedService, metadata: {name: b},
  spec: {peer: b, id: b, state: refused, service: {endpoints: [{address: 203.0.113.2, port: 15443}]}}}
`

// Policies from a real API server's objects pass its strict validation, the second kind against Cilium's published CRD. The test
// is not parallel, because a script cannot run while a child of another test holds it open for writing.
func TestAPIServer(t *testing.T) {
	server, dir := apiservertest.Start(t), t.TempDir()
	cluster := &kubectl.Cluster{Program: filepath.Join(dir, "kubectl"), Kubeconfig: apiservertest.WriteKubeconfig(t, server.Admin(), "default"), Namespace: "default"}
	script := fmt.Sprintf("#!/bin/sh\nexec %q kubectl --cache-dir=%q \"$@\"\n", programtest.Binary(t, "HYPERKUBE", "hyperkube"), dir)
	if err := os.WriteFile(cluster.Program, []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	server.Apply(t, objects+"---\n"+readCiliumCRD(t))

	s := newScene(t)
	s.addPod("StatefulSet web", "web", "")
	s.addCall("web", model.OutsideHost, "a.test", 443, "192.0.2.1", "2001:db8::1").OtherHosts = []string{"_b.test", "no"}
	s.addCall("web", model.OutsideHost, "db.shop.svc.cluster.local", 5432, "192.0.2.50")
	s.addCall("web", model.OutsideAddress, "198.51.100.1", 8125).Protocol = model.OutsideUDP
	s.addCall("web", model.OutsideAddress, "10.244.0.7", 80)
	readNetwork := func() kubectl.Network {
		t.Helper()
		network, err := cluster.ReadNetwork(t.Context(), "shop", s.observe(t).SelectServices())
		if err != nil {
			t.Fatal(err)
		}
		return network
	}
	readNetwork() // without the CRDs of federation and Gateway API
	crd, err := os.ReadFile(repo.Path("registrar/deploy/components/federation/crd/federation.aether.io_importedservices.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	server.InstallGatewayAPI(t)
	server.Apply(t, string(crd)+"\n---"+uncounted)
	for i, name := range []string{"backend", "mirror", "mixed", "edge"} {
		server.Apply(t, fmt.Sprintf(`{apiVersion: v1, kind: Service, metadata: {name: %s}, spec: {selector: {%s}, ports: [{port: 80}]}}
---
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: %[1]s, labels: {kubernetes.io/service-name: %[1]s}},
  addressType: IPv4, ports: [{port: 8080}], endpoints: [{addresses: [192.0.2.7%[3]d]}]}`, name, map[string]string{"mixed": "app: a"}[name], i))
	}
	network := readNetwork()
	standard := s.observe(t).Propose(network)
	if diff := cmp.Diff([]string{
		"namespaces <none>", "10.96.0.10/32 53/TCP 53/UDP", "192.0.2.1/32 2001:db8::1/128 443/TCP", "192.0.2.50/32 192.0.2.51/32 5432/TCP",
		"192.0.2.70/32 192.0.2.71/32 192.0.2.72/32 192.0.2.79/32 8080/TCP", "198.51.100.1/32 8125/UDP", "203.0.113.1/32 15443/TCP", "16443/TCP",
	}, formatRules(standard.Policies...)); diff != "" {
		t.Error(diff)
	}

	s.Cilium = true
	cilium := s.observe(t).Propose(network)
	apply := func(write func(io.Writer) error, edits ...string) (string, error) {
		t.Helper()
		var out bytes.Buffer
		path := filepath.Join(dir, "policies")
		if err := write(&out); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(strings.NewReplacer(edits...).Replace(out.String())), 0o600); err != nil {
			t.Fatal(err)
		}
		return cluster.Output(t.Context(), "apply", "--validate=strict", "--warnings-as-errors", "-f", path)
	}
	for _, tt := range []struct {
		write func(io.Writer) error
		want  string
	}{
		{standard.PrintYAML, "networkpolicy.networking.k8s.io/portolan-outside-web created\n"},
		{cilium.PrintYAML, "ciliumnetworkpolicy.cilium.io/portolan-outside-web.resolved created\nciliumnetworkpolicy.cilium.io/portolan-outside-web created\n"},
		{cilium.PrintJSON, "ciliumnetworkpolicy.cilium.io/portolan-outside-web.resolved unchanged\nciliumnetworkpolicy.cilium.io/portolan-outside-web unchanged\n"},
	} {
		if got, err := apply(tt.write); err != nil || got != tt.want {
			t.Errorf("got %q (%v), want %q", got, err, tt.want)
		}
	}
	// The schema is in force.
	for from, to := range map[string]string{"matchName: a.test": "matchName: a/test", "toFQDNs": "toFqdns", "remote-node": "nodes"} {
		if _, err := apply(cilium.PrintYAML, from, to); err == nil {
			t.Errorf("the API server has accepted %s", to)
		}
	}
}

func readCiliumCRD(t *testing.T) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "go", "run", ".")
	cmd.Dir, cmd.Stderr = repo.Path("scripts/tools/cilium"), os.Stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("print Cilium's CRD: %v", err)
	}
	return string(out)
}
