package check

import (
	"context"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/gatewaycrd"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
)

// checkGatewayAPI reports what the installed CRDs keep from the mesh. The CRDs are optional, so a user who may not read
// them gets no warning.
func checkGatewayAPI(ctx context.Context, f ClusterFacts) *Result {
	report, err := gatewaycrd.Inspect(ctx, f.API)
	out := &Result{Warnings: listFindings(report.Warnings...)}
	for _, message := range report.Notes {
		out.Notes = append(out.Notes, status.Note{Text: message})
	}
	switch {
	case len(out.Warnings) > 0:
	case err != nil:
		out.Found = foundUntested + "Gateway API's CRDs or routes cannot be listed: " + text.OneLine(err.Error())
		out.Untested = true
	case len(report.Releases) == 0:
		return nil
	default:
		out.Found = joinDistinct(report.Releases)
	}
	return out
}
