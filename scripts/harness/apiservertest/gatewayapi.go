package apiservertest

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/portolan-mesh/portolan/scripts/harness/repo"
)

const gatewayGroup = "gateway.networking.k8s.io"

// InstallGatewayAPI applies the CRDs from ReadGatewayCRDs, and waits until they are served.
func (s *Server) InstallGatewayAPI(tb testing.TB, resources ...string) {
	tb.Helper()
	crds := ReadGatewayCRDs(tb, resources...)
	s.Apply(tb, crds)
	for _, crd := range decodeManifests(tb, crds) {
		kind, _, _ := unstructured.NestedString(crd.Object, "spec", "names", "kind")
		s.awaitResource(tb, gatewayGroup+"/v1", kind)
	}
}

// ReadGatewayCRDs returns the YAML text of Gateway API's standard CRDs, in the version that go.mod requires. Resources are plural
// names such as "gateways". The default is httproutes, grpcroutes and referencegrants.
func ReadGatewayCRDs(tb testing.TB, resources ...string) string {
	tb.Helper()
	module, _ := FindGatewayModule(tb)
	if len(resources) == 0 {
		resources = []string{"httproutes", "grpcroutes", "referencegrants"}
	}
	var crds []string
	for _, resource := range resources {
		crd, err := os.ReadFile(filepath.Join(module, "config/crd/standard", gatewayGroup+"_"+resource+".yaml"))
		if err != nil {
			tb.Fatal(err)
		}
		crds = append(crds, string(crd))
	}
	return strings.Join(crds, "\n---\n")
}

// FindGatewayModule returns the directory and the version of the Gateway API module that go.mod requires.
func FindGatewayModule(tb testing.TB) (dir, version string) {
	tb.Helper()
	cmd := exec.CommandContext(tb.Context(), "go", "list", "-m", "-f", "{{.Version}} {{.Dir}}", "sigs.k8s.io/gateway-api")
	cmd.Dir, cmd.Stderr = repo.Path("."), os.Stderr
	out, err := cmd.Output()
	version, dir, _ = strings.Cut(strings.TrimSpace(string(out)), " ")
	if err != nil || dir == "" {
		tb.Fatalf("find the module sigs.k8s.io/gateway-api: %v: run go mod download", err)
	}
	return dir, version
}

// ReplaceGatewayURLs lets a page's commands run without the internet. It replaces the URL of the Gateway API release that go.mod
// requires with the module's directory, which has the same files. The test fails if the commands have any other URL.
func ReplaceGatewayURLs(tb testing.TB, script string) string {
	tb.Helper()
	dir, version := FindGatewayModule(tb)
	script = strings.ReplaceAll(script, "https://raw.githubusercontent.com/kubernetes-sigs/gateway-api/"+version+"/", dir+"/")
	if strings.Contains(script, "://") {
		tb.Fatalf("the page names a file that is not in Gateway API %s, the release in go.mod:\n%s", version, script)
	}
	return script
}
