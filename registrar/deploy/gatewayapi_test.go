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

// The commands of docs/reference/routes.md install exactly the CRDs that the mesh reads. They replace the experimental CRDs,
// which retries needed before v1.7, and keep a route's retries.
func TestGatewayCRDsOfPage(t *testing.T) {
	t.Parallel()
	u := newHelmUser(t)
	script := readCRDScript(t, "docs/reference/routes.md", "## Install the CRDs")
	u.run(t, strings.Replace(script, "/standard/", "/experimental/", 1))
	wantGatewayCRDs(t, u, "experimental")
	// Without the separator, kubectl 1.31 reads the text as JSON.
	const route = "---\n{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {name: kept}, spec: {rules: [{retry: {attempts: 2}}]}}"
	awaitOutput(t, u, "kubectl create -f - <<< '"+route+"'", "kept created")

	u.run(t, script)
	wantGatewayCRDs(t, u, "standard")
	awaitOutput(t, u, "kubectl get httproute kept -o 'jsonpath={.spec.rules[0].retry}'", `{"attempts":2}`)
}

// The commands of docs/guides/canary.md install the CRDs from a clone.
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
	wantGatewayCRDs(t, u, "standard")
}

// The URLs in the main path name the standard channel of the release that go.mod requires.
func TestGatewayVersionOfGuide(t *testing.T) {
	t.Parallel()
	dir, _ := apiservertest.FindGatewayModule(t)
	for path, heading := range map[string]string{"docs/guides/canary.md": "## Install the CRDs", "docs/start/tutorial.md": "## Before you begin"} {
		if script := readCRDScript(t, path, heading); !strings.Contains(script, dir+"/config/crd/standard/") {
			t.Errorf("%s: the commands do not install the standard channel:\n%s", path, script)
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
func wantGatewayCRDs(t *testing.T, u helmUser, channel string) {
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
