package deploy_test

import (
	"flag"
	"regexp"
	"strings"
	"testing"

	"k8s.io/client-go/discovery"

	"github.com/portolan-mesh/portolan/scripts/harness/repo"
)

var oldest = flag.Bool("oldest", false, "fail unless the API server has the oldest supported minor version")

// The chart and the docs promise the same oldest Kubernetes. In make test-kubernetes-oldest, the API server has that version.
func TestOldestVersion(t *testing.T) {
	t.Parallel()
	found := regexp.MustCompile(`\nkubeVersion: ">=(\d+\.\d+)\.0-0"\n`).FindStringSubmatch(readText(t, "chart/Chart.yaml"))
	if found == nil {
		t.Fatal("the chart's kubeVersion is not a minimum minor version")
	}
	promised := found[1]
	for file, want := range map[string]string{
		"README.md":                   "Kubernetes " + promised + " or later",
		"docs/guides/install.md":      "Kubernetes " + promised + " or later",
		"docs/reference/platforms.md": "| Kubernetes | " + promised + " |",
	} {
		if !strings.Contains(readText(t, repo.Path(file)), want) {
			t.Errorf("%s lacks %q, which the chart requires", file, want)
		}
	}
	info, err := discovery.NewDiscoveryClientForConfigOrDie(shared.Server(t).Admin()).ServerVersion()
	if err != nil {
		t.Fatal(err)
	}
	if *oldest && !strings.HasPrefix(info.GitVersion, "v"+promised+".") {
		t.Errorf("the API server is %s, want %s: change oldest_packages in scripts/lab/build.sh", info.GitVersion, promised)
	}
}
