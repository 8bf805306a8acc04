package explain

import (
	"fmt"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/api/access"
)

// nearMiss is an entry that lists the caller, and that would have decided a slightly different request.
type nearMiss struct {
	entry access.RequestEntry
	// difference completes "nearly matches, but".
	difference string
	// fix is as for describeDenial.
	fix string
}

// findNearMiss returns the most specific near miss of a refused request.
func findNearMiss(decision access.Decision, call access.Call) (nearMiss, bool) {
	for _, r := range decision.Entry.Requests {
		if r.Name() == decision.Request.Name() {
			break
		}
		anyMethod := access.RequestEntry{Path: r.Path}
		switch {
		case !r.Callers.Allows(call.Caller, call.TrustDomain):
		case isSimilarSpelling(r, call):
			return describeSpelling(r, call), true
		case r.Path != "/" && isExactSpelling(anyMethod, call):
			return nearMiss{r, "the method is " + call.Method, ""}, true
		}
	}
	return nearMiss{}, false
}

// isSimilarSpelling reports whether the entry refuses the request of a caller that it does not list.
func isSimilarSpelling(r access.RequestEntry, call access.Call) bool {
	r.Callers = access.Callers{}
	e := access.Entry{Port: call.Port}.WithRequests([]access.RequestEntry{r, {Callers: access.Callers{Mesh: true}}})
	return access.Rule{e}.Decide(call).Result == access.Refused
}

// describeSpelling names the first segment that the entry does not admit.
func describeSpelling(r access.RequestEntry, call access.Call) nearMiss {
	path, _, _ := strings.Cut(call.Path, "?")
	written, sent := strings.Split(r.Path, "/"), strings.Split(path, "/")
	i := 1
	for i < len(written) && isExactSpelling(access.RequestEntry{Path: strings.Join(written[:i+1], "/")}, call) {
		i++
	}
	if i >= min(len(written), len(sent)) || written[i] != "*" || sent[i] == "" || !endsAlike(written[i+1:], sent[i+1:]) {
		return nearMiss{r, "admits only its exact spelling", "use that entry's spelling"}
	}
	return nearMiss{r, fmt.Sprintf(`"*" does not admit the segment %.100q`, sent[i]), `send only letters, digits, ._~:@+,=- and the escapes that "*" admits in that segment`}
}

// endsAlike reports whether the segments after a "*" line up, so that the "*" stands for a single segment.
func endsAlike(written, sent []string) bool {
	return len(sent) >= len(written) && slices.EqualFunc(written, sent[:len(written)], func(w, s string) bool { return w == "*" || w == s })
}
