package federation

import (
	"errors"
	"io"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/api/annotation"
	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
	"github.com/portolan-mesh/portolan/scripts/harness/checktext"
	"github.com/portolan-mesh/portolan/scripts/harness/clusterpair"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
)

// checkMissingEntry checks that a caller whom its own mesh refuses stays refused after a failover to pods without an entry.
// The exporting mesh's commands say so before the failover, and the fix that check prints works.
func (w failoverWorld) checkMissingEntry(t *testing.T) {
	a := deploy(t, w.A, "vault", map[string]string{annotation.KeyAllow: ""})
	b := deploy(t, w.B, "vault", map[string]string{annotation.KeyAllow: "*=ns/shop/sa/admin"})
	w.A.Export(t, federationv1alpha1.Export{Service: "vault.shop.svc"})
	b.Annotate(t, map[string]string{annotation.KeyFailover: "mesh-a"})
	awaitOffer(t, w.B, "vault")
	awaitHTTP(t, w.web, b.Address(80), "403 not allowed")
	b.ListEndpoints(t)
	awaitSeries(t, w.B, 2, "portolan_failed_over_ports", `destination_service="vault"`)
	awaitHTTP(t, w.web, b.Address(80), "403 not allowed")
	awaitTCP(t, w.web, b.Address(5432), "")
	local := w.A.AddPod(t, "local", node.PodSpec{Name: "local"})
	awaitHTTP(t, local, a.Address(80), "200 vault-a:8080")

	const missing = "exports FAILED: vault.shop.svc: the pods of shop/vault refuse the calls of mesh-b, because their access rule has no entry for "
	const note = "the calls of mesh-b to vault.shop.svc are refused until the access rule has an entry for port 8080 or *"
	awaitReport(t, w.A, "check", false, missing+"port 5432")
	awaitReport(t, w.A, "status", true, note)
	awaitReport(t, w.A, "access", true, note, webIdentity+" refused")

	pod := &node.Pod{Spec: a.pod.Endpoint.Spec}
	w.A.AnnotatePod(t, pod, map[string]string{annotation.KeyStrict: "true", annotation.KeyAllow: "5432=" + webIdentity})
	awaitTCP(t, w.web, b.Address(5432), "vault-a")
	awaitHTTP(t, w.web, b.Address(80), "403 not allowed")
	awaitReport(t, w.A, "check", false, missing+"port 8080")

	pasteFix(t, w.A)
	awaitHTTP(t, w.web, b.Address(80), "200 vault-a:8080")
	awaitHTTP(t, local, a.Address(80), "200 vault-a:8080")
	awaitReport(t, w.A, "status", true, "access rule: 5432="+webIdentity+"; 8080=mesh; *=mesh", "!"+note)
	awaitReport(t, w.A, "check --verbose", true, "exports ok")

	conn, err := w.web.Dial(t.Context(), "tcp", b.Address(5432))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(waitTimeout))
	if _, err := conn.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	w.A.AnnotatePod(t, pod, map[string]string{annotation.KeyAllow: ""})
	if _, err := io.Copy(io.Discard, conn); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("after its entry was removed, the peer's connection got %v, want a reset", err)
	}
	w.A.RemovePod(t, local)
}

// pasteFix runs the kubectl command that check prints for an export.
func pasteFix(t *testing.T, c *clusterpair.Cluster) {
	t.Helper()
	out, _ := c.Mesh.Registrar(t.Context(), "check", "--admin-socket=/run/portolan/admin.sock") // it is expected to fail
	command := regexp.MustCompile(`admit all of them:\s+kubectl (.*)`).FindStringSubmatch(checktext.Unfold(out))
	if command == nil {
		t.Fatalf("check printed no command:\n%s", out)
	}
	words, err := c.Mesh.Exec(t.Context(), "sh", "-c", `printf '%s\n' `+command[1])
	if err != nil {
		t.Fatal(err)
	}
	c.Kubectl(t, strings.Split(strings.TrimSpace(words), "\n")...)
}

// checkIsolatedHostname checks that an exported mesh hostname needs an entry only under an ingress policy, which cannot
// select the peer's callers.
func (w failoverWorld) checkIsolatedHostname(t *testing.T) {
	const hostname = "isolated.shop.mesh-a.example:8080"
	backend := addBackend(t, w.A, "isolated-a", map[string]string{
		annotation.KeyService: "isolated", annotation.KeyPorts: "8080", annotation.KeyAllow: "", annotation.KeyStrict: "true",
	})
	pod := &node.Pod{Spec: backend.Endpoint.Spec}
	w.A.PatchPod(t, pod, `{"metadata": {"labels": {"policy": "isolated"}}}`)
	w.A.Export(t, federationv1alpha1.Export{Service: "isolated.shop"})
	named := w.B.AddPod(t, "web", node.PodSpec{Name: "by-hostname", Annotations: map[string]string{annotation.KeyPorts: "none"}})
	awaitHTTP(t, named, hostname, "200 isolated-a:8080")

	w.A.Apply(t, `{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: deny, namespace: shop},
spec: {podSelector: {matchLabels: {policy: isolated}}, policyTypes: [Ingress]}}`)
	awaitHTTP(t, named, hostname, "403 not allowed")
	awaitReport(t, w.A, "check", false, "isolated.shop: the pods of shop/isolated refuse the calls of mesh-b")
	pasteFix(t, w.A)
	awaitHTTP(t, named, hostname, "200 isolated-a:8080")
	w.B.RemovePod(t, named)
}
