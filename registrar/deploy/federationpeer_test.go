package deploy_test

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/yaml"

	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
	"github.com/portolan-mesh/portolan/api/peer/v1alpha1"
	"github.com/portolan-mesh/portolan/scripts/harness/apiservertest"
	"github.com/portolan-mesh/portolan/scripts/harness/programtest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
	"github.com/portolan-mesh/portolan/testdata"
)

// formatPeer returns a FederationPeer whose spec has the given fields in addition to the required fields.
func formatPeer(name, fields string) string {
	return fmt.Sprintf("{apiVersion: %s, kind: FederationPeer, metadata: {name: %s, namespace: %s}, spec: {trustDomain: mesh-b.example, roots: b.pem, %s}}",
		v1alpha1.GroupVersion(), name, namespace, fields)
}

// applyPeer applies the FederationPeer mesh-b on the server side.
func (c *federatedCluster) applyPeer(t *testing.T, fields string, dryRun ...string) error {
	t.Helper()
	_, err := c.objects.Resource(v1alpha1.GroupVersion().WithResource(v1alpha1.PeerResource)).Namespace(namespace).
		Patch(t.Context(), "mesh-b", types.ApplyPatchType, []byte(formatPeer("mesh-b", fields)), metav1.PatchOptions{FieldManager: "test", DryRun: dryRun})
	return err
}

// The API server rejects an empty or null value that would grant more access or remove configuration, both when an
// object is created and when the value replaces a valid one.
func TestPeerEmptyValues(t *testing.T) {
	t.Parallel()
	c := newFederatedCluster(t, shared.Server(t)) // no other test uses the default namespace of the mesh there
	wait.For(t, func() string {
		return describeMismatch("applying a valid peer", fmt.Sprint(c.applyPeer(t, `session: {address: "gw.example:1", identity: a.example, context: a}, domains: [b.example],
			addresses: [gw.example], exportNamespaces: [shop], cleartext: true, exports: [{service: a.b, ports: [80], ingress: ["gw.example:1"]}]`)), "<nil>")
	})
	for fields, refusal := range map[string]string{
		"exports: [{service: a.b, ports: []}]":             "spec.exports[0].ports",
		"exports: [{service: a.b, ports: }]":               "such as ports: [8080]",
		"exports: [{service: a.b, ingress: []}]":           "spec.exports[0].ingress",
		"exports: [{service: a.b, ingress: }]":             "has no value",
		"exports: [{service: a.b, cleartext: }]":           "has no value",
		"exports: [{service: a.b, cleartextPort: }]":       "has no value",
		"exports: [{service: }]":                           "spec.exports[0].service",
		"exports: [{service: a.b, ingress: [null]}]":       "spec.exports[0].ingress[0]",
		"exports: [null]":                                  "spec.exports[0]",
		"exports: ":                                        "has no value",
		"exportNamespaces: ":                               "has no value",
		"domains: []":                                      "spec.domains",
		"domains: ":                                        "has no value",
		"addresses: ":                                      "has no value",
		"cleartext: ":                                      "has no value",
		"services: ":                                       "has no value",
		"services: ''":                                     "spec.services",
		"session: ":                                        "such as session: {}",
		"session: {address: }":                             "has no value",
		"session: {address: ''}":                           "spec.session.address",
		"session: {identity: }":                            "has no value",
		"session: {identity: ''}":                          "spec.session.identity",
		"session: {context: }":                             "has no value",
		"session: {context: ''}":                           "spec.session.context",
		"session: {}, exports: [{service: a.b}]":           "",
		"services: '[]', callers: [], cleartext: false":    "",
		"exports: [], exportNamespaces: [], addresses: []": "",
		"callers: [192.0.2.1], exports: [{service: a.b, ports: [1], cleartext: true, cleartextPort: 2}]": "",
	} {
		object := &unstructured.Unstructured{}
		if err := yaml.Unmarshal([]byte(formatPeer("new", fields)), object); err != nil {
			t.Fatal(err)
		}
		_, created := resourceOf(c.objects, object).Create(t.Context(), object, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
		for verb, err := range map[string]error{"create": created, "apply": c.applyPeer(t, fields, metav1.DryRunAll)} {
			if (err == nil) != (refusal == "") || err != nil && (!apierrors.IsInvalid(err) || !strings.Contains(err.Error(), refusal)) {
				t.Errorf("%s %q: %v; want %q", verb, fields, err, refusal)
			}
		}
	}
}

// Client-side apply drops a field without a value, so a policy rejects it. An omitted field keeps its meaning, and a peer that was
// applied before the policy existed can be changed.
func TestPeerClientSideApply(t *testing.T) {
	t.Parallel()
	u := connectHelmUser(t, apiservertest.Start(t), namespace)
	apply := func(name, fields string) string {
		return "kubectl apply --validate=false -f - <<< '---\n" + formatPeer(name, fields) + "'"
	}
	const withoutPorts = "exports: [{service: a.b, ports: }]"
	u.run(t, `kubectl create namespace `+namespace+`
		kubectl apply --server-side -f "$ROOT/registrar/deploy/components/federation/crd"
		kubectl wait --for=condition=Established crd --all
		`+apply("changed", "exports: [{service: a.b, ports: [80]}]")+`
		`+apply("old", "exports: [{service: a.b}]")+`
		kubectl annotate --overwrite federationpeer old 'kubectl.kubernetes.io/last-applied-configuration={"spec":{"exports":[{"ports":null}]}}'
		kubectl apply --server-side -f "$ROOT/registrar/deploy/components/federation/policy.yaml"`)
	wait.Until(t, "the policy is in force", func() bool {
		_, err := u.try(t, apply("changed", withoutPorts)+" --dry-run=server")
		return err != nil
	})
	u.wantError(t, apply("new", withoutPorts), "has no value", "an entry without ports exports all ports")
	u.wantError(t, apply("changed", withoutPorts), "has no value", "an entry without ports exports all ports")
	u.wantError(t, apply("changed", "session: {identity: }"), "has no value")
	u.run(t, apply("changed", `exports: [{service: a.b}], callers: , session: {context: "\"ports\":null"}`)+`
		kubectl label federationpeer old team=a
		kubectl patch federationpeer old --type=json -p '[{"op": "add", "path": "/spec/exports/0/ports", "value": [80]}]'`)

	_, names, _ := strings.Cut(readText(t, "components/federation/policy.yaml"), `'"(`)
	names, _, _ = strings.Cut(names, ")")
	crd := readText(t, "components/federation/crd/federation.aether.io_federationpeers.yaml")
	if got, want := len(strings.Split(names, "|")), strings.Count(crd, "nullable: true")-1; got != want { // two fields are named cleartext
		t.Errorf("the policy names %d fields, but the CRD has %d nullable names", got, want)
	}
}

// The API server accepts the suffix of a Kubernetes Service, also after the longest names, and no other third label.
func TestPeerExportNames(t *testing.T) {
	t.Parallel()
	c := newFederatedCluster(t, apiservertest.Start(t))
	wait.For(t, func() string {
		return describeMismatch("applying a valid peer", fmt.Sprint(c.applyPeer(t, "session: {}", metav1.DryRunAll)), "<nil>")
	})
	longest := strings.Repeat("a", 63) + "." + strings.Repeat("b", 63)
	for name, isValid := range map[string]bool{
		"payments.shop": true, "payments.shop.svc": true, "payments.svc": true, "payments.svc.svc": true, longest + ".svc": true,
		"payments": false, "payments..svc": false, "payments.shop.SVC": false, "payments.shop.pod": false, "payments.shop.svc.svc": false,
		"payments.shop.svc.cluster.local": false, "a" + longest + ".svc": false,
	} {
		err := c.applyPeer(t, "session: {}, exports: [{service: "+name+"}]", metav1.DryRunAll)
		if (err == nil) != isValid || err != nil && !strings.Contains(err.Error(), "spec.exports[0].service") {
			t.Errorf("%s: got %v, want valid: %t", name, err, isValid)
		}
		if _, _, ok := (federationv1alpha1.Export{Service: name}).Key(); ok != isValid {
			t.Errorf("%s: Key reports %t, unlike the CRD", name, ok)
		}
	}
}

// An object with "ports: []" that release 6219f41 admitted is refused after the upgrade. That export is
// withdrawn, and the peer's other export stays.
func TestStoredPeerWithEmptyPorts(t *testing.T) {
	t.Parallel()
	c := newFederatedCluster(t, apiservertest.Start(t))
	released, err := fs.ReadFile(testdata.Releases, "releases/2/crd-federationpeers.yaml")
	if err != nil {
		t.Fatal(err)
	}
	releasedPath := filepath.Join(t.TempDir(), "crd.yaml")
	for path, text := range map[string]string{releasedPath: string(released), filepath.Join(c.peerRoots, "b.pem"): newPeerMesh(t).roots} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	const fields = "session: {}, exports: [{service: payments.shop, ports: []}, {service: stock.shop}]"
	kubectl(t, c.Server, `kubectl apply --server-side -f "`+releasedPath+`"`)
	wait.For(t, func() string {
		return describeMismatch("applying with the released CRD", fmt.Sprint(c.applyPeer(t, fields)), "<nil>")
	})
	kubectl(t, c.Server, "kubectl apply --server-side -f components/federation/crd/federation.aether.io_federationpeers.yaml")
	wait.For(t, func() string {
		return describeMismatch("the current CRD is in force", apierrors.IsInvalid(c.applyPeer(t, "domains: []", metav1.DryRunAll)), true)
	})

	c.startCommand(t, "signer", "portolan-signer", "signer", "--http-address="+programtest.FreeAddress(t, 15072).String()+":15072")
	c.awaitRoots(t)
	c.publishEndpoints(t)
	c.startSessions(t, "upgraded")
	wait.For(t, func() string {
		if status := c.peerStatus(t); !strings.Contains(status, " 1 offered") || !strings.Contains(status, "not Accepted: ") || !strings.Contains(status, "spec.exports[0].ports: the list is empty") {
			return status
		}
		return ""
	})
}
