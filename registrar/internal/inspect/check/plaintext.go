package check

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
)

// checkPlaintext counts plaintext connections. It never fails.
func checkPlaintext(f NodeFacts) *Result { return new(describePlaintext(f.Plaintext, f.Uncounted)) }

// describePlaintext lists the ports that got plaintext connections, starting with the most admitted connections. uncounted
// names the pods whose counters cannot be read.
func describePlaintext(counts []status.PlaintextCount, uncounted []string) Result {
	out := Result{Plaintext: status.SumPlaintext(counts), Uncounted: sortDistinct(uncounted)}
	slices.SortStableFunc(out.Plaintext, func(a, b status.PlaintextCount) int { return cmp.Compare(b.Admitted, a.Admitted) })
	if len(uncounted) > 0 {
		out.Notes = append(out.Notes, Finding{Cause: "not counted for " + text.JoinNames(out.Uncounted), Fix: "if this persists, check the registrar's log"}.toNote())
	}
	var admitted, refused, open uint64
	for _, c := range out.Plaintext {
		admitted, refused, open = admitted+c.Admitted, refused+c.Refused, open+c.Open
		out.Notes = append(out.Notes, status.Note{Text: fmt.Sprintf("%s %s: %d admitted, %d refused", c.Service, c.FormatPort(), c.Admitted, c.Refused) + formatOpen(c.Open)})
	}
	out.Notes = limitNotes(out.Notes)
	out.Found = fmt.Sprintf("%s from outside the mesh admitted, %d refused", text.FormatCount(int(admitted), "connection"), refused) + formatOpen(open)
	return out
}

func formatOpen(count uint64) string {
	if count == 0 {
		return ""
	}
	return fmt.Sprintf(", %d open now", count)
}

func mergePlaintext(results []Result, _ int) Result {
	var all Result
	for _, r := range results {
		all.Plaintext, all.Uncounted = append(all.Plaintext, r.Plaintext...), append(all.Uncounted, r.Uncounted...)
	}
	return describePlaintext(all.Plaintext, all.Uncounted)
}
