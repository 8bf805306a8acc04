package audit

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/api/access"
)

// AmbiguousRequests is the Trial.Entry of the requests that pass only if every entry admits their caller.
const AmbiguousRequests = "ambiguous requests"

// Trial counts a caller's admitted requests that one entry of a dry run has decided since the dry run last changed. An
// open stream counts as one request.
type Trial struct {
	// Entry is a result of NameEntry, or AmbiguousRequests.
	Entry          string `json:"entry"`
	WouldPass      uint64 `json:"wouldPass"`
	WouldBeRefused uint64 `json:"wouldBeRefused"`
}

// NameEntry returns an entry without its callers, as in "8080 POST /orders" or "8080".
func NameEntry(port uint16, r access.RequestEntry) string {
	name, _, _ := strings.Cut(r.Format(port), "=")
	return name
}

func hasRequests(e access.Entry) bool { return len(e.Requests) > 0 }

func mergeTrials(parts []Trial) []Trial {
	if len(parts) == 0 {
		return nil
	}
	return combineEqual(parts, func(a, b Trial) int { return cmp.Compare(a.Entry, b.Entry) }, func(t *Trial, part Trial) {
		*t = Trial{part.Entry, t.WouldPass + part.WouldPass, t.WouldBeRefused + part.WouldBeRefused}
	})
}

// CountTrialRefusals returns the number of the caller's requests that a dry run with request entries has refused.
func (s Seen) CountTrialRefusals() (n uint64) {
	for _, t := range s.Trials {
		n += t.WouldBeRefused
	}
	return n
}

func (s Seen) hasTrial(entry string) bool {
	return slices.ContainsFunc(s.Trials, func(t Trial) bool { return t.Entry == entry })
}

// isUninspected reports whether the caller got through in a way that hides its requests from the mesh.
func (s Seen) isUninspected() bool { return s.IsPlaintext() || s.RawTCP || len(s.PlaintextFrom) > 0 }

// judgeCaller sets the caller's Verdict and AdmittedBy.
func (p Port) judgeCaller(s *Seen, rules []Rules, trustDomain string) {
	call := access.Call{Port: p.Number, Caller: s.Caller, TrustDomain: trustDomain, IsRawTCP: p.IsTCP}
	s.Verdict = DecideVerdict(rules, call)
	if s.Verdict == Refused {
		s.LacksEntry = slices.ContainsFunc(rules, func(r Rules) bool { return r.lacksEntry(r.Rule, call) })
		return
	}
	if s.CountTrialRefusals() > 0 {
		s.Verdict = WouldBeRefused
	}
	for _, e := range p.Entries {
		if (access.Rule{e}).Decide(call).Result != access.DependsOnRequest {
			continue
		}
		for _, r := range e.Requests {
			if r.Callers.Allows(s.Caller, trustDomain) {
				s.AdmittedBy = append(s.AdmittedBy, NameEntry(p.Number, r))
			}
		}
	}
	s.AdmittedBy = sortDistinct(s.AdmittedBy)
}

// describeRequests returns the lines below a caller that say how the rule and the dry run treat its requests.
func (p Port) describeRequests(s Seen) (lines []string) {
	if len(s.AdmittedBy) > 0 {
		lines = append(lines, "admitted by the entries for "+strings.Join(s.AdmittedBy, ", "))
	}
	isNew := func(e access.Entry) bool { return hasRequests(e) && !containsEntry(p.Entries, e) }
	if !slices.ContainsFunc(p.DryRun, isNew) || s.IsPlaintext() || !s.GotThrough() || s.Verdict == Refused {
		return lines
	}
	for _, t := range s.Trials {
		lines = append(lines, fmt.Sprintf("dry run of %s: %d would pass, %d would be refused", t.Entry, t.WouldPass, t.WouldBeRefused))
	}
	switch {
	case s.RawTCP:
		lines = append(lines, "dry run: raw TCP is not inspected")
	case len(s.Trials) == 0:
		lines = append(lines, "dry run: no request counted since it changed")
	}
	return lines
}
