package main

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/portolan-mesh/portolan/scripts/cmd/soak/internal/model"
)

// maxPrinted is the number of failures that the log shows in each round. The trace has all of them.
const maxPrinted = 10

// report counts what a run has done, and what has gone wrong.
type report struct {
	// log gets the progress and the failures, and trace also gets every change of a setting or a pod.
	log, trace io.Writer

	mu                sync.Mutex
	changes, names    int            // guarded by mu
	failures, printed int            // guarded by mu
	results           map[string]int // guarded by mu
	verdicts          map[string]int // guarded by mu
	disruptions       map[string]int // guarded by mu
}

func newReport(log, trace io.Writer) *report {
	return &report{log: io.MultiWriter(log, trace), trace: trace, results: map[string]int{}, verdicts: map[string]int{}, disruptions: map[string]int{}}
}

func writeLine(w io.Writer, format string, args ...any) {
	fmt.Fprintf(w, "%s %s\n", time.Now().Format(model.TimeLayout), fmt.Sprintf(format, args...))
}

func (r *report) logf(format string, args ...any)   { writeLine(r.log, format, args...) }
func (r *report) tracef(format string, args ...any) { writeLine(r.trace, format, args...) }

func (r *report) failf(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.failures++
	w := r.trace
	if r.printed++; r.printed <= maxPrinted {
		w = r.log
	}
	writeLine(w, "FAIL "+format, args...)
}

func (r *report) countFailures() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.failures
}

func (r *report) beginRound(title, disruption string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.printed = 0
	if disruption != "" {
		r.disruptions[disruption]++
		title += ": " + disruption
	}
	r.logf("%s", title)
}

func (r *report) countChange(change string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.changes++
	r.tracef("change %s", change)
}

func (r *report) countNames(names int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.names += names
}

func (r *report) countResult(result model.Result) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.results[string(result)]++
}

func (r *report) countVerdict(verdict string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.verdicts[verdict]++
	r.tracef("%s", verdict)
}

// formatTable returns the counts as a Markdown table.
func (r *report) formatTable() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return fmt.Sprintf("| Count | Result |\n|---|---|\n| Failures | %d |\n| Changes | %d |\n| Names that came and went | %d |\n"+
		"| Disruptions | %s |\n| Calls | %s |\n| Verdicts | %s |\n",
		r.failures, r.changes, r.names, formatCounts(r.disruptions), formatCounts(r.results), formatCounts(r.verdicts))
}

// formatCounts lists counts, the highest first.
func formatCounts(counts map[string]int) string {
	names := slices.Sorted(maps.Keys(counts))
	slices.SortStableFunc(names, func(a, b string) int { return counts[b] - counts[a] })
	for i, name := range names {
		names[i] = fmt.Sprintf("%s: %d", name, counts[name])
	}
	return strings.Join(names, "; ")
}
