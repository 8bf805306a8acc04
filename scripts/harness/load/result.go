package load

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/scripts/harness/answer"
	"github.com/portolan-mesh/portolan/scripts/harness/expect"
)

// Result is what a load has reported.
type Result struct {
	// Tally counts the responses. It counts a successful call of `podserver call` as "200 pod:port" for every protocol,
	// and any other call by its outcome, such as "refused".
	answer.Tally

	// Name identifies the load.
	Name string
	// Calls are the calls of `podserver call`, in the order in which they finished.
	Calls []answer.Call
}

func newResult(name string) Result {
	return Result{Name: name, Answers: map[string]int{}, Callers: map[string]int{}}
}

// parseResult reads the output of `podserver get` or `podserver call`.
func parseResult(name, printed string) (Result, error) {
	r := newResult(name)
	for line := range strings.Lines(printed) {
		var got struct {
			answer.Tally
			answer.Call
		}
		switch err := json.Unmarshal([]byte(line), &got); {
		case err != nil:
			return r, fmt.Errorf("read %q: %w", line, err)
		case got.Outcome != "":
			r.addCall(got.Call)
		case got.Answers != nil:
			r.addTally(got.Tally)
		default:
			return r, fmt.Errorf("read %q: want a call or a tally", line)
		}
	}
	return r, nil
}

func (r *Result) addCall(c answer.Call) {
	response := string(c.Outcome)
	if c.Outcome == answer.Answered {
		response = fmt.Sprint(successPrefix, c.Origin)
	}
	r.Requests++
	r.Answers[response]++
	r.Calls = append(r.Calls, c)
	if !c.Held {
		r.MaxMillis = max(r.MaxMillis, c.End.Sub(c.Begin).Milliseconds())
	}
}

func (r *Result) addTally(t answer.Tally) {
	r.Requests += t.Requests
	r.MaxMillis = max(r.MaxMillis, t.MaxMillis)
	for response, count := range t.Answers {
		r.Answers[response] += count
	}
	for caller, count := range t.Callers {
		r.Callers[caller] += count
	}
}

// ListFailed returns the elements of Calls that did not succeed.
func (r Result) ListFailed() []answer.Call {
	return slices.DeleteFunc(slices.Clone(r.Calls), func(c answer.Call) bool { return c.Outcome == answer.Answered })
}

// Check fails the test unless the result is as wanted.
func (r Result) Check(tb testing.TB, want Want) {
	tb.Helper()
	problems := want.listProblems(r.Tally)
	if len(problems) == 0 {
		return
	}
	tb.Errorf("%s:\n%s", r.Name, strings.Join(append(problems, describeFailures(r.ListFailed())...), "\n"))
}

// describeFailures returns one line for each kind of call and outcome. The times show whether all kinds failed together.
func describeFailures(failed []answer.Call) (lines []string) {
	const clock = "15:04:05.000"
	groups := map[string][]answer.Call{}
	slices.SortStableFunc(failed, func(a, b answer.Call) int { return a.Begin.Compare(b.Begin) })
	for _, c := range failed {
		key := fmt.Sprintf("%s calls to port %d %s", c.Kind, c.Asked, c.Outcome)
		groups[key] = append(groups[key], c)
	}
	for _, key := range slices.Sorted(maps.Keys(groups)) {
		calls := groups[key]
		first, last := calls[0], calls[len(calls)-1]
		lines = append(lines, fmt.Sprintf("%s: %d began from %s to %s, the first after %s: %s: %s", key, len(calls),
			first.Begin.Format(clock), last.Begin.Format(clock), first.End.Sub(first.Begin).Round(time.Millisecond), first.Origin, first.Error))
	}
	return lines
}

// Report judges each call by the pods that served at its time. Use it with Want.AnyFailure, if pods or ports change
// so that some calls must fail.
func (r Result) Report(servers expect.Timeline) *expect.Report {
	report := expect.NewReport(servers)
	for _, c := range r.Calls {
		report.Add(c)
	}
	return report
}

// String summarizes the result in one line.
func (r Result) String() string {
	succeeded := 0
	for response, count := range r.Answers {
		if _, ok := parseServer(response); ok {
			succeeded += count
		}
	}
	return fmt.Sprintf("%d calls, %d failed, the slowest in %d ms", r.Requests, r.Requests-succeeded, r.MaxMillis)
}
