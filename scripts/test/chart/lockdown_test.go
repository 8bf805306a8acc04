package chart

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/load"
	"github.com/portolan-mesh/portolan/scripts/harness/page"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
)

// lockDownAndUninstall protects a service of the labeled namespace shop and uninstalls the mesh, both with the documented
// commands. No request of the service's clients may fail.
func (u user) lockDownAndUninstall(t *testing.T) {
	t.Helper()
	const callAsCheckout = "kubectl -n shop exec checkout -- /usr/local/bin/podserver get http://payments:8080/"
	u.run(t, `kubectl apply -f "$ROOT/scripts/test/chart/testdata/server.yaml"
		kubectl -n shop rollout status --timeout=2m deployment/payments
		until `+callAsCheckout+` | grep sa/checkout; do sleep 1; done
		kubectl apply -f "$ROOT/scripts/test/chart/testdata/clients.yaml"
		kubectl -n shop rollout status --timeout=2m deployment -l role=load
		until kubectl portolan access -n shop payments | grep -c sa/web | grep -x 2; do sleep 1; done`)
	clients := u.followClients(t)

	// The pod checkout stands in for the guide's client, which the rule omits.
	const guide = "docs/guides/restrict-callers.md"
	u.saveFiles(t, guide)
	u.run(t, readScript(t, guide, "## See who calls", "## Get a proposal"),
		"key: allow.inbound.aether.io/payments is not set", "kind: Namespace", "8080=ns/shop/sa/checkout ns/shop/sa/web;", "9090=ns/shop/sa/web;")
	// The registrars learn of the dry run after kubectl patch has returned.
	const listCallers = "kubectl portolan access -n shop payments"
	protect := strings.Replace(readScript(t, guide, "## Try the rule", "## Enforce the rule", "## Deny by default"), "\n"+listCallers,
		"\nuntil "+listCallers+" | grep -cE 'sa/checkout +would be refused'; do sleep 1; done\n"+listCallers, 1)
	u.run(t, protect, `sa/checkout +would be refused`, `sa/web +allowed`)
	// This namespace lacks the guide's other services, so their keys would fail kubectl portolan check.
	u.run(t, "kubectl annotate namespace shop allow.inbound.aether.io/{web,cache}-")
	u.run(t, "until "+callAsCheckout+` | grep '"403"'; do sleep 1; done`)
	// Envoy counts a refusal after it has sent the response.
	u.run(t, `kubectl annotate namespace shop allow.inbound.aether.io/stock=8080=ns/shop/sa/check-out
		until kubectl -n shop exec checkout -- /usr/local/bin/podserver get http://stock/ | grep '"403"'; do sleep 1; done
		until { kubectl portolan check || true; } | grep -c 'shop/stock: .*refuses the recent calls of ns/shop/sa/checkout'; do sleep 1; done
		! kubectl portolan check`, "FAILED: shop/stock: .*sa/check-out, but no such ServiceAccount exists.*refuses the recent calls of ns/shop/sa/checkout")
	u.run(t, "! kubectl label namespace shop aether.io/services-", "remove the access rules first")

	// The page leaves the edit of pod templates to the reader.
	u.run(t, `kubectl -n shop patch deployment payments -p '{"spec": {"template": {"metadata": {"annotations": {"inbound.aether.io/strict": null}}}}}'
		kubectl -n shop rollout status --timeout=2m deployment/payments`)
	// No client restarts, and each one's connections use Envoy until the page resets them.
	u.run(t, readScript(t, "docs/operate/uninstall.md", "## Take the applications out of the mesh"),
		`shop/web-\S+ +deploy/web +Envoy, after leaving the mesh`, "would reset 0 outdated")
	uninstall, _, _ := strings.Cut(readScript(t, "docs/operate/uninstall.md", "## Remove the mesh"), "\n")
	u.run(t, uninstall+" --wait")
	// The hook has waited for the registrars, so the nodes are clean by now.
	u.wantCleanNodes(t)
	u.run(t, `kubectl -n shop delete deployments -l role=load
		kubectl -n shop delete pods -l role=load --grace-period=3 --wait=false`)
	clients.Stop(t, fromPayments())
	u.run(t, "kubectl -n shop delete deployment,service payments")
}

// saveFiles saves each YAML block of a page that starts with a comment, which must be a file name.
func (u user) saveFiles(t *testing.T, file string) {
	t.Helper()
	text, err := os.ReadFile(repo.Path(file))
	if err != nil {
		t.Fatal(err)
	}
	for _, block := range page.FindBlocks(string(text), "yaml", "# ") {
		name, content, _ := strings.Cut(strings.TrimPrefix(block, "# "), "\n")
		if err := os.WriteFile(filepath.Join(u.dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// followClients follows the logs of the current pods of testdata/clients.yaml. Stopping the result waits until these pods
// have terminated.
func (u user) followClients(t *testing.T) (loads load.Group) {
	t.Helper()
	pods := strings.Fields(u.run(t, "kubectl -n shop get pods -l role=load -o name"))
	if len(pods) != 2 {
		t.Fatalf("the clients are %q, want two", pods)
	}
	for _, pod := range pods {
		loads = append(loads, load.Start(t, pod, u.newCommand(t.Context(), "exec kubectl -n shop logs -f "+pod)))
	}
	return loads
}
