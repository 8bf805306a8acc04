package reference

import (
	"go/ast"
	"go/types"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/repo"
)

// metricName matches a string literal that is the name of a metric.
var metricName = regexp.MustCompile(`"(portolan_[a-z0-9_]+)"`)

// metric is the definition of a metric.
type metric struct {
	kind, help string
	labels     []string
}

// renderMetrics returns the page of metrics. The metrics of calls have other pages, which must name them.
func renderMetrics(t *testing.T, page string) string {
	t.Helper()
	callPackages := []string{"registrar/internal/envoy/mirrorloss", "registrar/internal/inspect/audit/collect", "registrar/internal/pod/outside"}
	callPages := readText(t, repo.Path("docs/reference/traffic-metrics.md")) + readText(t, repo.Path("docs/reference/outside-calls.md"))
	metrics := list{}
	for _, file := range findMetricFiles(t) {
		s := parseSource(t, file)
		ast.PreorderStack(s.file, nil, func(node ast.Node, parents []ast.Node) bool {
			literal, ok := node.(*ast.BasicLit)
			if !ok || metricName.FindString(literal.Value) != literal.Value {
				return true
			}
			name := s.evaluateString(t, literal)
			if !slices.Contains(callPackages, path.Dir(file)) {
				m, short := parseMetric(t, s, name, parents), strings.TrimPrefix(name, "portolan_")
				metrics[short] = []string{"`" + short + "`", m.kind, strings.Join(m.labels, ", "), m.help}
			} else if !strings.Contains(callPages, "`"+name+"`") {
				t.Errorf("%s defines %s, which no page describes", file, name)
			}
			return true
		})
	}
	return metrics.fillPage(t, page, "Metric", "Type", "Labels", "Description")
}

// findMetricFiles returns the registrar's source files that define metrics.
func findMetricFiles(t *testing.T) []string {
	t.Helper()
	// These packages rename Envoy's statistics, read traffic metrics, and name BPF objects and nftables tables. The first also
	// defines one metric.
	skipped := []string{"registrar/internal/envoy/metrics", "registrar/internal/inspect/traffic", "registrar/internal/host/destinations", "registrar/internal/pod/inbound"}
	files := []string{"registrar/internal/envoy/metrics/page.go"}
	for _, file := range listSources(t) {
		if !slices.Contains(skipped, path.Dir(file)) && metricName.MatchString(readText(t, repo.Path(file))) {
			files = append(files, file)
		}
	}
	return files
}

// parseMetric reads the definition around a metric's name: either a literal such as prometheus.GaugeOpts in a constructor's
// arguments, or a call whose arguments start with the name and the help. parents ends with the node that contains the name.
func parseMetric(t *testing.T, s source, name string, parents []ast.Node) metric {
	t.Helper()
	var fields map[string]ast.Expr
	for _, parent := range slices.Backward(parents) {
		if options, ok := parent.(*ast.CompositeLit); ok {
			fields = indexFields(options)
		}
		call, ok := parent.(*ast.CallExpr)
		if !ok {
			continue
		}
		m := metric{kind: inferMetricType(types.ExprString(call.Fun), name)}
		if fields["Help"] != nil {
			m.help, m.labels = s.evaluateString(t, fields["Help"]), listLabels(t, s, append([]ast.Expr{fields["ConstLabels"]}, call.Args[1:]...))
		} else if len(call.Args) > 1 {
			m.help, m.labels = s.evaluateString(t, call.Args[1]), listLabels(t, s, call.Args[2:])
		}
		if m.kind != "" && m.help != "" {
			return m
		}
		break
	}
	t.Fatalf("%s: %s needs a help, and a constructor whose name contains its type or ends in Desc", s.path, name)
	return metric{}
}

// inferMetricType returns the type that a constructor's name contains. A prometheus.Desc has no type, so the naming convention
// for counters decides.
func inferMetricType(constructor, name string) string {
	kind := regexp.MustCompile(`counter|gauge|histogram|summary|desc$`).FindString(strings.ToLower(constructor))
	switch {
	case kind != "desc":
		return kind
	case strings.HasSuffix(name, "_total"):
		return "counter"
	default:
		return "gauge"
	}
}

// listLabels returns the label names in a constructor's remaining arguments, as code spans.
func listLabels(t *testing.T, s source, args []ast.Expr) (labels []string) {
	t.Helper()
	for _, arg := range args {
		switch e := arg.(type) {
		case nil, *ast.FuncLit:
			continue
		case *ast.CompositeLit:
			labels = append(labels, listLabels(t, s, e.Elts)...)
		case *ast.KeyValueExpr:
			labels = append(labels, "`"+s.evaluateString(t, e.Key)+"`")
		default:
			if types.ExprString(e) != "nil" {
				labels = append(labels, "`"+s.evaluateString(t, e)+"`")
			}
		}
	}
	return labels
}
