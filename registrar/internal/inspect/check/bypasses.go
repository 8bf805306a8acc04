package check

import (
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
)

// checkBypasses warns of plaintext connections that are older than the label.
func checkBypasses(f NodeFacts) *Result {
	out := reportWarnings(listFindings(f.Status.Bypasses.ListWarnings()...)...)
	if out != nil {
		out.Bypasses = f.Status.Bypasses.Found
	}
	return out
}

// mergeBypasses replaces the nodes' findings about such connections with one for the cluster.
func mergeBypasses(results []Result, nodes int) Result {
	var all status.BypassReport
	replaced := map[string]bool{}
	for _, r := range results {
		all.Found = append(all.Found, r.Bypasses...)
		for _, f := range listFindings(status.BypassReport{Found: r.Bypasses}.ListWarnings()...) {
			replaced[f.String()] = true
		}
	}
	out := mergeFindings(results, nodes)
	out.Warnings = append(slices.DeleteFunc(out.Warnings, func(f Finding) bool { return replaced[f.String()] }), listFindings(all.ListWarnings()...)...)
	return out
}
