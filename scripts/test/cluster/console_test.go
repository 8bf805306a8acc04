package cluster

import (
	"context"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/page"
	"github.com/portolan-mesh/portolan/scripts/harness/programtest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// `kubectl portolan console` aggregates the calls from all nodes, explains a call, runs the checks, and shows why a pod
// receives no calls.
func TestClusterConsole(t *testing.T) {
	t.Parallel()
	const namespace, service, ports = "console", "endpoint.aether.io/service", "endpoint.aether.io/ports"
	c := newScenario(t, namespace)
	c.apply(t, namespace, strings.Join([]string{
		clients, barePod("tea", map[string]string{service: "tea", ports: "8080"}),
		strings.Replace(barePod("silent", map[string]string{service: "silent", ports: "9099"}), "\nspec:\n", "\nspec:\n  nodeName: node2\n", 1),
	}, "---\n"))
	callers := c.awaitPods(t, namespace, "app=client", nodes)
	c.awaitPods(t, namespace, "app=tea", 1)
	c.awaitPods(t, namespace, "app=silent", 1)
	c.awaitServing(t, namespace, "tea", 1)

	await := c.startConsole(t)
	await("?all=1", `console/tea`)
	for i := range callers {
		c.sendRequests(t, &callers[i], "-n", "20", "http://tea."+namespace+".aether.internal/")
	}
	await("service?name="+namespace+"/tea", fmt.Sprintf(`console/shop console/tea:8080 [0-9.]+/s 0 [0-9. ms]*\b%d Explain`, 20*nodes))
	await("explain?caller=console/shop&service=console/tea&port=8080", `kubectl portolan explain console/\S+ tea.console.aether.internal:8080 reaches `)
	await("checks", `Checks: (healthy|warning|failing) .* node1 \S+ .* node2 \S+ .* Nodes .* node1 [0-9:]+ none node2 [0-9:]+ none`)
	await("service?name="+namespace+"/silent", `down console/silent:9099 no ready pod .* console/silent node2 [0-9.]+ 9099 unhealthy`)
}

// With --as, the console has only that user's permissions, also after it has started.
func TestConsoleImpersonation(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.apply(t, meshNamespace, `
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: list-pods}
rules: [{apiGroups: [""], resources: [pods], verbs: [list]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: list-pods}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: list-pods}
subjects: [{kind: Group, name: on call}]
`)
	t.Cleanup(func() {
		if _, err := c.kubectlInput(context.WithoutCancel(t.Context()), "", "-n", meshNamespace, "delete", "role,rolebinding", "list-pods"); err != nil {
			t.Error(err)
		}
	})
	c.awaitPlugin(t, 1, []string{"console", "--address=127.0.0.1:0", "--as=jane"})
	c.startConsole(t, "--as=jane", "--as-group=on call")("", `User "jane" cannot list resource "nodes"`)
}

// startConsole serves the console until the test ends. await waits until the text of a page matches a pattern.
func (c *cluster) startConsole(t *testing.T, flags ...string) (await func(path, pattern string)) {
	t.Helper()
	url := c.serveConsole(t, flags...)
	return func(path, pattern string) {
		t.Helper()
		want := regexp.MustCompile(pattern)
		wait.Within(t, waitTimeout, func() string {
			body, err := c.lab.Command(t.Context(), "curl", "-sS", url+path).Output()
			if text := page.ExtractText(string(body)); err != nil || !want.MatchString(text) {
				return fmt.Sprintf("%v: no %s in\n%s", err, pattern, text)
			}
			return ""
		})
	}
}

// serveConsole serves the console until the test ends, and returns its URL.
func (c *cluster) serveConsole(t *testing.T, flags ...string) string {
	t.Helper()
	cmd := c.portolanCommand(t.Context(), t, append([]string{"console", "--address=127.0.0.1:0"}, flags...)...)
	cmd.Stderr = os.Stderr
	return wait.Output(t, waitTimeout, programtest.StartCommand(t, cmd).Log, `\Ahttp://\S+/`)
}
