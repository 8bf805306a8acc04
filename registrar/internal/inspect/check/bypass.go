package check

import "github.com/portolan-mesh/portolan/registrar/internal/inspect/status"

// BypassesName is the name of the check for connections that are older than the label. A node reports it only if it has
// a warning.
const BypassesName = "open connections"

func checkBypasses(r status.BypassReport) []Result {
	if warnings := r.ListWarnings(); len(warnings) > 0 {
		return []Result{{Name: BypassesName, Warnings: limitLines(warnings)}}
	}
	return nil
}
