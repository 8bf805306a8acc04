package node

import (
	"fmt"
	"path/filepath"
	"slices"
	"testing"
)

// componentPanelTest is promtool's test of one query. The values differ, so that their sum shows which series were selected.
const componentPanelTest = `
- name: %[1]q
  interval: 1m
  input_series:
  - {series: '%[2]s{destination_namespace="shop", destination_service="fs", port="80"}', values: 0 1}
  - {series: '%[2]s{destination_namespace="shop", destination_service="fs_filer", port="80"}', values: 0 10}
  - {series: '%[2]s{destination_namespace="shop", destination_service="fs-backup", port="80"}', values: 0 100}
  promql_expr_test:
  - {expr: %[3]q, eval_time: 1m, exp_samples: [{labels: '{}', value: 11}]}`

// A server reports under its component's name. The panels of a service include its components, and no service with a longer name.
func TestDashboardOfComponents(t *testing.T) {
	panels := loadDashboards(t)["service"].Panels
	selected := variables{"namespace": shop, "service": "fs", "port": ".*", "__interval": "1m"}
	tests := []byte("tests:")
	for title, metric := range map[string]string{
		"Refused by access rules":         "portolan_access_refused_total",
		"Would be refused by the dry run": "portolan_access_would_refuse",
		"Plaintext connections":           "portolan_plaintext_connections_total",
		"Requests over a rate limit":      "portolan_rate_limited_requests_total",
	} {
		i := slices.IndexFunc(panels, func(p panel) bool { return p.Title == title })
		if i < 0 {
			t.Fatalf("no panel %q", title)
		}
		tests = fmt.Appendf(tests, componentPanelTest, title, metric, "sum("+selected.expand(panels[i].Targets[0].Expr)+")")
	}
	dir := scratchDir(t)
	writeBytes(t, filepath.Join(dir, "tests.yaml"), tests)
	runPromtool(t, dir, "test", "rules", "tests.yaml")
}
