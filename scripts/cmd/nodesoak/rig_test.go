package main

import (
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/scripts/harness/answer"
	"github.com/portolan-mesh/portolan/scripts/harness/expect"
)

// An unexpected call is attributed to the step that was current when the call finished.
func TestFindStepAt(t *testing.T) {
	begin := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	begins := []time.Time{begin, begin.Add(time.Second), begin.Add(3 * time.Second)}
	for after, want := range map[time.Duration]int{-time.Second: 0, 0: 0, time.Second: 1, 2 * time.Second: 1, time.Minute: 2} {
		if got := findStepAt(begins, begin.Add(after)); got != want {
			t.Errorf("%v after the first step: step %d, want %d", after, got, want)
		}
	}
}

// Running processes continue to write to their truncated logs.
func TestTruncateLogs(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "envoy.log")
	log, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	for _, line := range []string{"old", "new"} {
		if err := truncateLogs(dir); err != nil {
			t.Fatal(err)
		}
		if _, err := log.WriteString(line); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := os.ReadFile(path); err != nil || string(got) != "new" {
		t.Errorf("the log is %q (%v), want only the new line", got, err)
	}
}

// Lateness ends a run only if a call failed or none was made, and never hides another caller's failure.
func TestJudgeReports(t *testing.T) {
	t.Parallel()
	newReport := func(delay time.Duration, verdict expect.Verdict) *expect.Report {
		report, due := expect.NewReport(expect.Timeline{}), time.Unix(1, 0)
		report.Count(answer.Call{}, expect.Good, "")
		report.Count(answer.Call{Due: due, Begin: due.Add(delay), End: due.Add(delay)}, verdict, "")
		return report
	}
	good, failed := newReport(0, expect.Good), newReport(0, expect.Failure)
	late, lateAndFailed := newReport(time.Second, expect.Good), newReport(time.Second, expect.Failure)
	for name, tt := range map[string]struct {
		a, b          *expect.Report
		fails, isVoid bool
		lateRounds    int
	}{
		"good":             {good, good, false, false, 0},
		"late":             {late, late, false, false, 1},
		"late and failed":  {good, lateAndFailed, true, true, 0},
		"no calls":         {good, expect.NewReport(expect.Timeline{}), true, false, 0},
		"failure and void": {failed, lateAndFailed, true, false, 0},
	} {
		r := rig{log: io.Discard}
		err := r.judgeReports(map[string]*expect.Report{"a": tt.a, "b": tt.b}, time.Time.String)
		if (err != nil) != tt.fails || expect.IsVoid(err) != tt.isVoid || r.lateRounds != tt.lateRounds {
			t.Errorf("%s: got %v and %d late rounds", name, err, r.lateRounds)
		}
	}
}
