package wire_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resourcetest"
)

// formatEntries returns a rule with the entry plain and n more. The format of those gets a number.
func formatEntries(plain, format string, n int) string {
	entries := []string{plain}
	for i := range n {
		entries = append(entries, fmt.Sprintf(format, i+1))
	}
	return strings.Join(entries, "; ")
}

// For each shape of a large rule, Envoy's heap grows by at most the estimate, even after a request for each entry in each
// chain. The estimate is close for rules that people write, and at most five times too high for others.
func TestWireAccessMemory(t *testing.T) {
	t.Parallel()
	m := newPathMesh(t)
	m.servePaths(8080)
	clients := append(m.listLiteralClients(ownID(cliPath), 8080), m.listLiteralClients(peerID(cliPath), 8080)...)
	callEntries := func(rule access.Rule) {
		for _, r := range rule.Find(8080).ListRequests() {
			for _, c := range clients {
				c.send(literalRequest{method: "GET", target: strings.ReplaceAll(r.Path, "*", "J%C3%BCrgen%40x") + "/"})
			}
		}
	}
	callEntries(nil) // opens the connections
	const method = "8080 /shop.v1.Payments/GetPayment%d="
	methods := formatEntries("8080=none", method+"operators", 64)
	for _, c := range []struct {
		name, rule, dryRun string
		maxRatio           float64
	}{
		{"gRPC methods", methods, "", 1.5},
		{"dry run", "8080=mesh", methods, 1.5},
		{"open methods", formatEntries("8080=none", method+"mesh", 64), "", 1.5},
		{"closed methods", formatEntries("8080=mesh", method+"none", 64), "", 1.5},
		{"open IDs", formatEntries("8080=none", "8080 /users%d/*/orders=mesh", 64), "", 2},
		{"listed IDs", formatEntries("8080=none", "8080 /users%d/*/orders=operators", 64), "", 2},
		{"short paths", formatEntries("8080=none", "8080 GET /%d=operators", 64), "", 5},
		{"long segments", formatEntries("8080=none", "8080 /%d"+strings.Repeat("k", 190)+"=operators", 8), "", 5},
		{"wildcards", formatEntries("8080=none", "8080 /%d"+strings.Repeat("/*", 95)+"=operators", 8), "", 5},
		{"callers of paths", formatEntries("8080=none", "8080 /%d="+listCallers("ns/n%d/sa/*", 256), 8), "", 5},
		{"identities", formatEntries("8080=mesh", "%d="+listCallers("ns/n%d/sa/a", 256), 8), "", 5},
		{"namespaces", formatEntries("8080=mesh", "%d="+listCallers("ns/n%d/sa/*", 256), 8), "", 5},
		{"long names", "*=" + listCallers("ns/n%d/sa/"+strings.Repeat("a", 100), 256), "", 5},
	} {
		m.server.spec.DryRun = nil
		m.setRule()
		before := m.readHeap()
		m.server.spec.DryRun = resourcetest.ParseRule(t, formatPathRule(c.dryRun))
		rule := resourcetest.ParseRule(t, formatPathRule(c.rule))
		m.setRule(formatPathRule(c.rule))
		callEntries(access.Merge(m.server.spec.DryRun, rule))
		estimate := resource.EstimateAccessMemory(m.server.spec, rule, resource.OwnMesh) + resource.EstimateAccessMemory(m.server.spec, rule, resource.Peers)
		got := m.readHeap() - before
		t.Logf("%s: %d KiB, estimated %d KiB", c.name, got>>10, estimate>>10)
		if got > estimate || float64(estimate) > float64(got)*c.maxRatio {
			t.Errorf("%s: the estimate must be between 1 and %g times the heap", c.name, c.maxRatio)
		}
	}
}
