package check

import (
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/audit"
)

// maxServedCalls limits how many served calls can outweigh the refused ones. The counters are totals, so the history of one
// caller would otherwise hide that most of the current calls are refused.
const maxServedCalls = 100

// isMostlyRefused reports whether the callers that a port has recently refused, and still refuses, may be making more calls
// than those that it has recently served. Only the server's node counts the refusals of plaintext and of raw TCP.
func isMostlyRefused(p audit.Port, now time.Time) bool {
	var refused, served uint64
	for _, c := range p.Callers {
		switch {
		case c.Verdict == audit.Refused && now.Sub(c.LastRefused) <= callWarningTimeout:
			refused += c.Refused
		case c.Verdict != audit.Refused && (c.Open || now.Sub(c.LastPassed) <= callWarningTimeout):
			served += max(c.Passed, 1) // an open connection is not counted yet
		}
	}
	return refused > min(served, maxServedCalls)
}
