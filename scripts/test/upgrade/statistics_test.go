package upgrade

import (
	"fmt"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
)

// docs/releases/v0.2.0.md lists exactly those Envoy statistics that the first release has after some calls
// and that the current code does not have after the same calls.
func TestRemovedStatistics(t *testing.T) {
	patterns := readRemovedStatistics(t)
	var first []string
	if !t.Run("first release", func(t *testing.T) { first = listStatistics(t, callEachPort(t, "1")) }) {
		return
	}
	for _, pattern := range patterns {
		if !slices.ContainsFunc(first, func(name string) bool { return matchesAny(name, pattern) }) {
			t.Errorf("%s is listed as removed, but the first release does not have it", pattern)
		}
	}
	c := callEachPort(t, today)
	nodetest.Eventually(t, waitTimeout, func() string { // Envoy creates some statistics after a call completes
		current := listStatistics(t, c)
		var report strings.Builder
		for _, name := range first {
			if exists, listed := slices.Contains(current, name), matchesAny(name, patterns...); exists == listed {
				fmt.Fprintf(&report, "%s: exists %t, listed as removed %t\n", name, exists, listed)
			}
		}
		return report.String()
	})
}

// callEachPort starts a node of a release, and calls an HTTP, an HTTP/2, a TCP and an unserved port.
func callEachPort(t *testing.T, release string) *cluster {
	t.Helper()
	c := newCluster(t, release)
	for _, port := range []string{"8080", "9090", "7777"} {
		if _, err := c.client.Curl(t.Context(), "http://"+service+":"+port+"/"); err != nil {
			t.Fatal(err)
		}
	}
	c.checkTCP(t)
	return c
}

// listStatistics returns the names of Envoy's statistics, without the pod and worker IDs that differ between runs.
func listStatistics(t *testing.T, c *cluster) []string {
	t.Helper()
	page, err := c.EnvoyAdmin(t.Context(), "/stats")
	if err != nil {
		t.Fatal(err)
	}
	page = regexp.MustCompile(`(app\|)[^|]*|(worker_)\d+`).ReplaceAllString(page, "${1}${2}ID")
	var names []string
	for line := range strings.Lines(page) {
		name, _, _ := strings.Cut(line, ": ")
		names = append(names, name)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// readRemovedStatistics returns a pattern for each prefix and name in the page's table.
func readRemovedStatistics(t *testing.T) []string {
	t.Helper()
	page, err := os.ReadFile(repo.Path("docs/releases/v0.2.0.md"))
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(page), "### Envoy statistics removed since v0.1.0\n")
	section, _, _ = strings.Cut(section, "\n#")
	code := regexp.MustCompile("`([^`]+)`")
	var patterns []string
	for line := range strings.Lines(section) {
		cells := strings.Split(line, " | ")
		if len(cells) < 2 {
			continue
		}
		for _, prefix := range code.FindAllStringSubmatch(cells[0], -1) {
			for _, name := range code.FindAllStringSubmatch(cells[1], -1) {
				patterns = append(patterns, prefix[1]+name[1])
			}
		}
	}
	return patterns
}

func matchesAny(name string, patterns ...string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		matched, _ := path.Match(pattern, name) // a malformed pattern matches nothing, which the test reports
		return matched
	})
}
