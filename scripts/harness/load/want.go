package load

import (
	"fmt"
	"maps"
	"math"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/answer"
)

// Unlimited is a value of Want.Failures that accepts any number.
const Unlimited = math.MaxInt

// successPrefix precedes pod:port in a successful response of a tally.
const successPrefix = "200 "

// Want is what a load's result must be. The zero value requires at least one call, and a successful response from a pod
// to every call.
type Want struct {
	// From lists the servers as patterns of path.Match for pod:port, such as "payments-*:8080". Each successful response
	// must match a pattern, and each pattern must match a response. If From is empty, any pod may respond.
	From []string
	// MinCalls raises the minimum number of calls.
	MinCalls int
	// Failures is the highest accepted count of each failure, by its key in Result.Answers, such as "503" or "refused".
	Failures map[string]int
	// AnyFailure accepts all failures, for a test that causes an outage or that judges the calls itself.
	AnyFailure bool
}

// Check fails the test unless the tally of a `podserver get` that ran in the foreground is as wanted.
func Check(tb testing.TB, name string, tally answer.Tally, want Want) {
	tb.Helper()
	Result{Name: name, Tally: tally}.Check(tb, want)
}

// listProblems describes each way in which a tally differs from what is wanted.
func (w Want) listProblems(tally answer.Tally) (problems []string) {
	if least := max(w.MinCalls, 1); tally.Requests < least {
		problems = append(problems, fmt.Sprintf("made %d calls, want at least %d", tally.Requests, least))
	}
	var servers []string
	for _, response := range slices.Sorted(maps.Keys(tally.Answers)) {
		count := tally.Answers[response]
		got := fmt.Sprintf("%d of %d calls got %q", count, tally.Requests, response)
		server, ok := parseServer(response)
		if !ok {
			if !w.AnyFailure && count > w.Failures[response] {
				problems = append(problems, fmt.Sprintf("%s, want at most %d", got, w.Failures[response]))
			}
			continue
		}
		servers = append(servers, server)
		if len(w.From) > 0 && !slices.ContainsFunc(w.From, func(pattern string) bool { return matchServer(pattern, server) }) {
			problems = append(problems, fmt.Sprintf("%s, want responses only from %q", got, w.From))
		}
	}
	for _, pattern := range w.From {
		if !slices.ContainsFunc(servers, func(server string) bool { return matchServer(pattern, server) }) {
			problems = append(problems, fmt.Sprintf("no response came from %q", pattern))
		}
	}
	return problems
}

// parseServer returns pod:port if the response is a pod's success.
func parseServer(response string) (server string, ok bool) {
	server, ok = strings.CutPrefix(response, successPrefix)
	return server, ok && server != ""
}

func matchServer(pattern, server string) bool {
	ok, _ := path.Match(pattern, server) // an invalid pattern matches no response, which fails the test
	return ok
}
