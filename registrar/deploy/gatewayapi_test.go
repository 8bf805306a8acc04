package deploy_test

import (
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/kube/gatewayapi"
	"github.com/portolan-mesh/portolan/scripts/harness/apiservertest"
	"github.com/portolan-mesh/portolan/scripts/harness/page"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// The commands of docs/reference/routes.md install exactly the CRDs that the mesh reads, from either channel. The experimental CRDs
// replace the standard CRDs and keep the routes, even after an installation that had Gateway API's policy against that.
func TestGatewayCRDsOfPage(t *testing.T) {
	t.Parallel()
	u := newHelmUser(t)
	const routes = "docs/reference/routes.md"
	standard, experimental := readCRDScript(t, routes, "### Standard channel"), readCRDScript(t, routes, "### Experimental channel")
	u.run(t, experimental)
	wantGatewayCRDs(t, u, apiservertest.Experimental)
	u.run(t, "kubectl delete crd --all")

	u.run(t, standard)
	wantGatewayCRDs(t, u, apiservertest.Standard)
	// Without the separator, kubectl 1.31 reads the text as JSON.
	const route = "---\n{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: %s}, spec: {rules: [{%s}]}}"
	u.server.Apply(t, fmt.Sprintf(route, "kept", ""))
	applyRetry := "kubectl create -f - <<< '" + fmt.Sprintf(route, "retry", "retry: {attempts: 2}") + "'"
	u.wantError(t, applyRetry, `unknown field "spec.rules[0].retry"`)

	u.server.Apply(t, apiservertest.ReadGatewayCRDs(t, apiservertest.Standard, "vap_safeupgrades"))
	dryRun := strings.Replace(experimental, " apply ", " apply --dry-run=server ", 1)
	awaitOutput(t, u, dryRun, "experimental CRDs on top of standard channel CRDs")
	u.run(t, readCRDScript(t, routes, "### If the replacement is refused"))
	wait.For(t, func() string { // the API server notices the deletion asynchronously
		out, err := u.try(t, experimental)
		return describeMismatch(out, err, nil)
	})
	wantGatewayCRDs(t, u, apiservertest.Experimental)
	awaitOutput(t, u, applyRetry, "retry created")
	u.run(t, "kubectl get httproute kept")
}

// The commands of docs/guides/canary.md install the experimental CRDs from a clone, so that the next guide's retries work.
func TestGatewayCRDsOfGuide(t *testing.T) {
	t.Parallel()
	u := newHelmUser(t)
	script, err := page.Script(repo.Path("docs/guides/canary.md"), "### Without access to GitHub")
	if err != nil {
		t.Fatal(err)
	}
	// The user has an empty home directory, and must not download anything.
	modules, err := exec.CommandContext(t.Context(), "go", "env", "GOMODCACHE").Output()
	if err != nil {
		t.Fatal(err)
	}
	u.dir, u.env = repo.Path("."), append(u.env, "GOMODCACHE="+strings.TrimSpace(string(modules)), "GOPROXY=off")
	u.run(t, script)
	wantGatewayCRDs(t, u, apiservertest.Experimental)
}

// The URLs in the main path name the experimental channel of the release that go.mod requires.
func TestGatewayVersionOfGuide(t *testing.T) {
	t.Parallel()
	dir, _ := apiservertest.FindGatewayModule(t)
	for path, heading := range map[string]string{"docs/guides/canary.md": "## Install the CRDs", "docs/start/tutorial.md": "## Before you begin"} {
		if script := readCRDScript(t, path, heading); !strings.Contains(script, dir+"/config/crd/experimental/") {
			t.Errorf("%s: the commands do not install the experimental channel:\n%s", path, script)
		}
	}
}

// readCRDScript returns the commands of a section of a page, with local files in place of Gateway API's URLs.
func readCRDScript(t *testing.T, path, heading string) string {
	t.Helper()
	script, err := page.Script(repo.Path(path), heading)
	if err != nil {
		t.Fatal(err)
	}
	return apiservertest.ReplaceGatewayURLs(t, script)
}

// wantGatewayCRDs checks that the server has only the CRDs that the mesh reads, from this channel.
func wantGatewayCRDs(t *testing.T, u helmUser, channel apiservertest.Channel) {
	t.Helper()
	var want []string
	for _, resource := range gatewayapi.ListResources() {
		want = append(want, fmt.Sprintf("%s=%s", resource, channel))
	}
	slices.Sort(want)
	got := u.run(t, `kubectl get crd -o 'jsonpath={range .items[*]}{.spec.names.plural}={.metadata.annotations.gateway\.networking\.k8s\.io/channel} {end}'`)
	if !slices.Equal(strings.Fields(got), want) {
		t.Errorf("the CRDs are %s, want %s", got, want)
	}
}

// awaitOutput runs a script until it prints want, whether or not it succeeds.
func awaitOutput(t *testing.T, u helmUser, script, want string) {
	t.Helper()
	wait.For(t, func() string {
		if out, err := u.try(t, script); !strings.Contains(out, want) {
			return fmt.Sprintf("%s: got %v, want %q in:\n%s", script, err, want, out)
		}
		return ""
	})
}
