// Package wait polls for a condition in a test. Use it only when there is no event to wait for,
// such as for the state of another process or of the kernel. It also gives deadlines to a test's blocking calls.
//
// The check runs in the calling goroutine, so it may fail the test and stays in the caller's network
// namespace. Inside a synctest bubble, the timeout and the polling interval use the bubble's clock.
package wait

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"
)

const (
	// defaultTimeout only limits how long a failing test runs, so it is generous.
	defaultTimeout = 2 * time.Minute

	conditionInterval = 5 * time.Millisecond
	checkInterval     = 20 * time.Millisecond
	maxInterval       = 200 * time.Millisecond

	// maxQuoted is how many bytes of an output a failure shows.
	maxQuoted = 8 << 10
)

// Until polls until condition returns true. After two minutes it fails the test with the description.
func Until(tb testing.TB, description string, condition func() bool) {
	tb.Helper()
	poll(tb, defaultTimeout, conditionInterval, func() string {
		if condition() {
			return ""
		}
		return "still waiting: " + description
	})
}

// For polls until check returns "". Any other result describes what is still wrong, and after two
// minutes For fails the test with the last result.
func For(tb testing.TB, check func() string) {
	tb.Helper()
	Within(tb, defaultTimeout, check)
}

// Within is like For, with the given timeout.
func Within(tb testing.TB, timeout time.Duration, check func() string) {
	tb.Helper()
	poll(tb, timeout, checkInterval, check)
}

// Output waits until the text that read returns, such as a process's log, matches a regular expression. It returns the
// match. In the expression, ^ and $ match at each line.
func Output(tb testing.TB, timeout time.Duration, read func() string, pattern string) (match string) {
	tb.Helper()
	want := regexp.MustCompile("(?m)" + pattern)
	Within(tb, timeout, func() string {
		text := read()
		if match = want.FindString(text); match == "" {
			return fmt.Sprintf("the output does not match %s; it ends with:\n%s", pattern, text[max(0, len(text)-maxQuoted):])
		}
		return ""
	})
	return match
}

// NoteRepeat records that a test repeats an action whose result it would otherwise have to report. A repeat can hide a
// fault, so scripts/tools/steps.sh lists each one in its summary, and a comment beside each caller gives the reason.
func NoteRepeat(tb testing.TB, reason string) {
	tb.Helper()
	tb.Attr("repeat", strings.Join(strings.Fields(reason), " ")) // an attribute is one line
}

func poll(tb testing.TB, timeout, interval time.Duration, check func() string) {
	tb.Helper()
	deadline := time.Now().Add(timeout)
	for {
		start := time.Now()
		problem := check()
		if problem == "" {
			return
		}
		if time.Now().After(deadline) {
			tb.Fatalf("after %v: %s", timeout, problem)
		}
		// Sleep longer after a slow check, such as a kubectl command, to leave CPU for the system under test.
		time.Sleep(min(max(interval, time.Since(start)), maxInterval))
	}
}
