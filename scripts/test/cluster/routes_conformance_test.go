package cluster

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

const (
	// meshConformanceTests is the number of tests for meshes in the suite that scripts/tools/conformance pins.
	meshConformanceTests = 23
	// echoImage is the image that the suite's manifests name.
	echoImage = "registry.k8s.io/gateway-api/conformance/echo-advanced:v0.1.0"
	// conformanceFeatures are the features that the mesh tests need beyond the profiles' core features.
	conformanceFeatures = "MeshClusterIPMatching,MeshConsumerRoute,MeshHTTPRouteRewritePath,MeshHTTPRouteSchemeRedirect," +
		"MeshHTTPRouteRedirectPort,MeshHTTPRouteRedirectPath,MeshHTTPRouteBackendRequestHeaderModification," +
		"MeshHTTPRouteQueryParamMatching,MeshHTTPRouteNamedRouteRule,HTTPRouteParentRefPort,HTTPRouteResponseHeaderModification," +
		"HTTPRoute303RedirectStatusCode,HTTPRoute307RedirectStatusCode,HTTPRoute308RedirectStatusCode"
)

// Every mesh test of Gateway API's conformance suite runs and passes, with the suite's own manifests and timeouts. The
// suite's exit code does not show this, because the suite skips a test whose features are not declared.
func TestConformance(t *testing.T) {
	c := newScenario(t)
	c.loadEchoImage(t)
	dir := filepath.Join(c.lab.Root, "bin/conformance")
	reportFile, logFile := filepath.Join(dir, "report.yaml"), filepath.Join(dir, "suite.log")
	if err := os.RemoveAll(dir); err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(dir, 0o750); err != nil {
		t.Fatal(err)
	}
	log, err := c.runConformanceSuite(t, reportFile)
	if err != nil {
		t.Errorf("the suite has failed: %v: see %s", err, logFile)
	}
	if err := os.WriteFile(logFile, log, 0o600); err != nil {
		t.Fatal(err)
	}
	var summary strings.Builder
	passed := 0
	for _, result := range regexp.MustCompile(`(?m)^ *--- (\w+): TestConformance/(Mesh\S+) \(.*`).FindAllStringSubmatch(string(log), -1) {
		switch outcome, name := result[1], result[2]; {
		case outcome != "PASS":
			t.Errorf("%s: %s", outcome, name)
		case !strings.Contains(name, "/"):
			passed++
			fmt.Fprintln(&summary, outcome, name)
		}
	}
	report, err := os.ReadFile(reportFile)
	if err != nil {
		t.Error(err)
	}
	t.Logf("%s:\n%s\n%s%d of %d mesh tests passed", reportFile, report, &summary, passed, meshConformanceTests)
	if passed != meshConformanceTests {
		t.Fail()
	}
}

// runConformanceSuite runs the suite, which writes its report to reportFile, and returns its output.
func (c *cluster) runConformanceSuite(t *testing.T, reportFile string) ([]byte, error) {
	t.Helper()
	const home = "https://github.com/portolan-mesh/portolan"
	version, err := c.lab.Command(t.Context(), filepath.Join(c.lab.Root, "scripts/release/version.sh")).Output()
	if err != nil {
		t.Fatal(err)
	}
	return c.lab.Command(t.Context(), filepath.Join(c.lab.Root, "bin/lab/conformance"), "-test.v",
		"--kubeconfig="+filepath.Join(c.lab.Dir, "kubeconfig"), "--namespace-labels=aether.io/services=true",
		"--conformance-profiles=MESH-HTTP,MESH-GRPC", "--supported-features="+conformanceFeatures, "--report-output="+reportFile,
		"--organization=portolan-mesh", "--project=portolan", "--url="+home, "--contact="+home+"/issues",
		"--version="+strings.TrimSpace(string(version))).CombinedOutput()
}

// loadEchoImage loads the suite's image on the nodes. Like the original, it has Istio's echo server and client, and a
// certificate for the server's TLS port.
func (c *cluster) loadEchoImage(t *testing.T) {
	t.Helper()
	dir, bin := t.TempDir(), filepath.Join(c.lab.Root, "bin/lab")
	certificate, key := filepath.Join(dir, "cert.crt"), filepath.Join(dir, "cert.key")
	for _, command := range [][]string{
		{"openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-subj", "/CN=echo", "-keyout", key, "-out", certificate},
		{c.lab.Script(), "load", echoImage, "-add", "/cert.crt=" + certificate, "-add", "/cert.key=" + key, filepath.Join(bin, "server"), filepath.Join(bin, "client")},
	} {
		if err := c.lab.Run(t.Context(), command...); err != nil {
			t.Fatal(err)
		}
	}
}
