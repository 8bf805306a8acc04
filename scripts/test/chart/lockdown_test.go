package chart

import (
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/load"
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
		until kubectl portolan access -n shop payments | grep sa/reports; do sleep 1; done`)
	meshClients := u.followClients(t)

	// The registrars learn of the dry run after kubectl annotate has returned.
	const listCallers = "kubectl portolan access -n shop payments"
	protect := strings.Replace(readScript(t, "docs/reference/access-rules.md", "## Protect a running service"), "\n"+listCallers,
		"\nuntil "+listCallers+" | grep -cE 'sa/checkout +would be refused'; do sleep 1; done\n"+listCallers, 1)
	u.run(t, protect, `sa/checkout +would be refused`, `sa/reports +allowed`)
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
	// The pod checkout has no controller, so it stays. Its connections are all closed.
	u.run(t, readScript(t, "docs/operate/upgrade.md", "### Take the applications out of the mesh"))
	meshClients.Stop(t, fromPayments())
	u.run(t, "while kubectl -n shop get pods | grep -E 'Terminating|Completed'; do sleep 1; done")
	plainClients := u.followClients(t)
	uninstall, _, _ := strings.Cut(readScript(t, "docs/operate/upgrade.md", "### Remove the mesh"), "\n")
	u.run(t, uninstall+" --wait")
	// The hook has waited for the registrars, so the nodes are clean by now.
	u.wantCleanNodes(t)
	u.run(t, `kubectl -n shop delete deployments -l role=load
		kubectl -n shop delete pods -l role=load --grace-period=3 --wait=false`)
	plainClients.Stop(t, fromPayments())
	u.run(t, "kubectl -n shop delete deployment,service payments")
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
