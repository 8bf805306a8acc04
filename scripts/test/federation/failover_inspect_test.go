package federation

import (
	"fmt"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/api/annotation"
	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
	"github.com/portolan-mesh/portolan/scripts/harness/checktext"
	"github.com/portolan-mesh/portolan/scripts/harness/clusterpair"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// check and explain report a failover that would not work before it is needed, and judge one that is in use by the peer. The
// subtests share the clusters and the Service, and each continues from the state that the previous one has left.
func TestFailoverDiagnostics(t *testing.T) {
	w := diagnosedWorld{failoverWorld: startFailoverWorld(t)}
	w.B.Server.InstallGatewayAPI(t) // early, because the registrar takes some seconds to notice
	w.a, w.b = w.deployBoth(t, "payments", 80)
	_ = t.Run("port that is not exported", w.checkUnexported) && t.Run("invalid values", w.checkInvalid) && t.Run("access rule", w.checkRule) &&
		t.Run("egress policy", w.checkEgress) && t.Run("in use", w.checkInUse) && t.Run("namespace without the label", w.checkUnlabeled)
}

const peerRules = "this mesh's access rule and rate limits do not apply to calls that fail over"

type diagnosedWorld struct {
	failoverWorld

	a, b deployment
}

// awaitReport waits until a command of the registrar succeeds or fails as expected, and prints all the texts. A text that
// starts with "!" must be absent.
func awaitReport(t *testing.T, c *clusterpair.Cluster, command string, succeeds bool, texts ...string) {
	t.Helper()
	wait.Within(t, waitTimeout, func() string {
		out, err := c.Mesh.Registrar(t.Context(), append(strings.Fields(command), "--admin-socket=/run/portolan/admin.sock")...)
		unfolded := strings.Join(strings.Fields(checktext.Unfold(out)), " ")
		for _, text := range texts {
			if text, isAbsent := strings.CutPrefix(text, "!"); strings.Contains(unfolded, text) == isAbsent {
				return fmt.Sprintf("%s: %q must be absent: %t, got:\n%s", command, text, isAbsent, out)
			}
		}
		if (err == nil) != succeeds {
			return fmt.Sprintf("%s: got %v, want success: %t:\n%s", command, err, succeeds, out)
		}
		return ""
	})
}

func (w diagnosedWorld) checkUnexported(t *testing.T) {
	const obstacle = "port 5432 cannot fail over to mesh-a, because mesh-a does not offer port 5432 of payments.shop.svc"
	awaitReport(t, w.B, "check", true, "failover warning: shop/payments: "+obstacle, "!port 80 cannot")
	awaitReport(t, w.B, "explain web payments:5432", true, "the connection opens, but its failover to mesh-a is unusable", obstacle)
	awaitReport(t, w.B, "explain --verbose web payments:80", true, "in the mesh mesh-a, on standby", w.A.Ingress()+": connected", peerRules)
	awaitReport(t, w.B, "status", true, "port 80: failover to mesh-a (standby)", "port 5432: failover to mesh-a (ineffective)")
	w.A.Export(t, federationv1alpha1.Export{Service: "payments.shop.svc"}, federationv1alpha1.Export{Service: "missing.shop.svc"})
	awaitReport(t, w.A, "check", true, "exports warning: the export of missing.shop.svc to mesh-b has a problem: the namespace shop has no Service missing", "!the export of payments.shop.svc")
	w.A.Export(t, federationv1alpha1.Export{Service: "payments.shop.svc"})
}

func (w diagnosedWorld) checkInvalid(t *testing.T) {
	for value, want := range map[string]string{
		"mesh-x": "because no peer has that name", "mesh-a/billing/ledger": "a Service in the same namespace", "mesh-a,mesh-c": "list one peer for each port",
	} {
		w.b.Annotate(t, map[string]string{annotation.KeyFailover: value})
		awaitReport(t, w.B, "check", false, want)
		awaitReport(t, w.B, "explain --verbose web payments:80", true, want)
	}
	w.b.Annotate(t, map[string]string{annotation.KeyFailover: "mesh-y"})
	awaitReport(t, w.B, "check", false, "shop/payments cannot fail over to mesh-y", "this mesh federates with mesh-a")
	w.b.Annotate(t, map[string]string{annotation.KeyFailover: "mesh-a"})
	awaitReport(t, w.B, "check --verbose", true, "failover ok", "shop/payments: "+peerRules)
}

func (w diagnosedWorld) checkRule(t *testing.T) {
	w.A.Apply(t, `{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: lock, namespace: shop}, spec: {podSelector: {}, policyTypes: [Ingress]}}`)
	pod := &node.Pod{Spec: w.a.pod.Endpoint.Spec}
	w.A.AnnotatePod(t, pod, map[string]string{annotation.KeyAllow: "*=ns/shop/sa/web"})
	awaitReport(t, w.A, "check", true, "admits no identity of mesh-b to port 8080", "add "+webIdentity)
	w.A.AnnotatePod(t, pod, map[string]string{annotation.KeyAllow: "*=" + webIdentity})
	awaitReport(t, w.A, "check --verbose", true, "exports ok", "NetworkPolicy lock must allow TCP port 15008 from the nodes")
}

// checkEgress lets an nftables rule on the node do the network plugin's work.
func (w diagnosedWorld) checkEgress(t *testing.T) {
	denied := w.B.AddPod(t, "batch", node.PodSpec{Name: "denied"})
	w.B.PatchPod(t, &node.Pod{Spec: denied.Endpoint.Spec}, `{"metadata": {"labels": {"app": "denied"}}}`)
	w.B.Apply(t, `{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: internal, namespace: shop},
spec: {podSelector: {matchLabels: {app: denied}}, policyTypes: [Egress]}}`)
	awaitReport(t, w.B, "check --verbose", true, "failover ok", "NetworkPolicy internal restricts the egress of shop/denied")
	awaitHTTP(t, denied, w.b.Address(80), "200 payments-b:8080")
	runNft(t, w.B.Mesh.Netns(), "table inet firewall { chain egress_rules { type filter hook forward priority filter; ip saddr "+denied.IP.String()+" tcp dport 15443 reject with tcp reset; }; }")
	fix := "the policy internal may restrict the pod's egress: allow TCP to " + w.A.Ingress() + " from shop/denied"
	awaitReport(t, w.B, "check", true, "failover warning: shop/payments cannot fail over for shop/denied", fix, "!for shop/web")
	awaitReport(t, w.B, "explain denied payments:80", true, "the call works, but shop/denied cannot connect to its failover mesh-a", fix)
	w.b.ListEndpoints(t)
	awaitHTTP(t, w.web, w.b.Address(80), "200 payments-a:8080")
	awaitReport(t, w.B, "explain denied payments:80", false, "shop/denied cannot connect to the ingress of mesh-a", fix)
	awaitHTTP(t, denied, w.b.Address(80), "503 pod not reached")
	awaitReport(t, w.B, "check", true, "calls warning: shop/", "failed, from shop/batch", "unless this is intended, allow TCP to "+w.A.Ingress())
	w.B.RemovePod(t, denied)
}

func (w diagnosedWorld) checkInUse(t *testing.T) {
	awaitReport(t, w.B, "explain web payments:80", true, "shop/web reaches shop/payments:80 in the mesh mesh-a; the last", "succeeded")
	awaitReport(t, w.B, "explain web payments:5432", true, "shop/web reaches shop/payments:5432 in the mesh mesh-a")

	remote := createImport(t, w.B, "remote", "mesh-a/payments")
	w.B.ApplyRoute(t, controlplane.Route{Namespace: clusterpair.Namespace, Name: "split", Parent: controlplane.ServiceRef("payments", 80)},
		controlplane.Backends(controlplane.ServiceRef("payments", 80, "weight: 90"), controlplane.ServiceRef("remote", 80, "weight: 10")),
		"matches: [{headers: [{name: x-backend, value: payments}]}], "+controlplane.Backends(controlplane.ServiceRef("payments", 80)))
	awaitReport(t, w.B, "explain web remote:80", true, "shop/web reaches shop/remote:80 in the mesh mesh-a")
	awaitReport(t, w.B, "explain --verbose web payments:80", true, "10% to ", "connects to 1 of 1 ingresses")
	awaitReport(t, w.B, "check --verbose", true, "shop/payments: port 80 has failed over to mesh-a", "Kubernetes Services ok", "routes ok", "!shop/remote: port")

	w.A.AnnotatePod(t, &node.Pod{Spec: w.a.pod.Endpoint.Spec}, map[string]string{annotation.KeyAllow: "*=ns/shop/sa/web"})
	// Wait until the rule is in force, before the new caller's first request. The header avoids the split, which could make web a
	// refused caller of remote too.
	awaitHTTP(t, w.web, w.b.Address(80), "403 not allowed", "--header", "x-backend: payments")
	refused := w.B.AddPod(t, "cron", node.PodSpec{Name: "refused"})
	awaitHTTP(t, refused, remote.Address(80), "403 not allowed")
	awaitReport(t, w.B, "explain refused remote:80", false, "earlier calls were refused", "the access rule in mesh-a admits spiffe://mesh-b.example/ns/shop/sa/cron")
	awaitReport(t, w.B, "check", true, "shop/remote port 80: not allowed by the access rule", "refused, from shop/cron", "admit the caller's spiffe:// identity in mesh-a")

	w.a.ListEndpoints(t)
	awaitReport(t, w.B, "check", true, "shop/remote: port 80 cannot fail over to mesh-a, because port 80 of payments.shop.svc has no ready pod in mesh-a")
	awaitReport(t, w.B, "explain web remote:80", false, "shop/remote:80 has no usable endpoint, and cannot fail over to mesh-a")
}

func (w diagnosedWorld) checkUnlabeled(t *testing.T) {
	const warning = "billing/ledger cannot fail over, because its namespace does not have the label"
	w.B.Apply(t, `{apiVersion: v1, kind: Namespace, metadata: {name: billing}}`)
	w.B.Apply(t, `{apiVersion: v1, kind: Service, metadata: {name: local, namespace: billing, annotations: {`+annotation.KeyFailover+`: "off"}},
spec: {ports: [{port: 80}]}}`)
	w.B.Apply(t, `{apiVersion: v1, kind: Service, metadata: {name: ledger, namespace: billing, annotations: {`+annotation.KeyFailover+`: mesh-a}},
spec: {ports: [{port: 80}]}}`)
	awaitReport(t, w.B, "check", true, warning, "!billing/local cannot")
	w.B.Apply(t, `{apiVersion: v1, kind: Namespace, metadata: {name: billing, labels: {`+annotation.KeyServices+`: "true"}}}`)
	awaitReport(t, w.B, "check", true, "!"+warning, "mesh-a does not offer port 80 of ledger.billing.svc")
}
