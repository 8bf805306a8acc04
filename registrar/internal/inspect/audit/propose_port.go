package audit

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
)

// portDraft builds a proposal's entries for one port, and adds their problems and warnings to the proposal.
type portDraft struct {
	Port
	proposal    *Proposal
	trustDomain string
	// passed are the callers that got through, and that a rule can name.
	passed []Seen
}

func (d *portDraft) selectCallers() {
	for _, seen := range d.Callers {
		switch word := seen.Caller.Format(d.trustDomain); {
		case !seen.GotThrough():
		case namesOneCaller(word, seen.Caller, d.trustDomain):
			d.passed = append(d.passed, seen)
		default:
			d.proposal.addProblem("no rule can name the caller %.100q of port %d; admit its trust domain, as in spiffe://mesh-b.example/*", word, d.Number)
		}
	}
}

// listWords returns the selected callers as they are written in a rule.
func (d *portDraft) listWords(keep func(Seen) bool) (words []string) {
	for _, seen := range d.passed {
		if keep(seen) {
			words = append(words, seen.Caller.Format(d.trustDomain))
		}
	}
	return words
}

func (d *portDraft) warn(format string, names []string) {
	if len(names) > 0 {
		d.proposal.Warnings = append(d.proposal.Warnings, fmt.Sprintf(format, d.Number, text.JoinNames(names)))
	}
}

// listEntries returns the port's entries. They have the dry run's paths, or else the paths of the enforced rule.
func (d *portDraft) listEntries() []string {
	if i := slices.IndexFunc(d.DryRun, hasRequests); i >= 0 {
		d.reviewTrials(d.DryRun[i])
		return d.fillEntries(d.DryRun[i], func(r access.RequestEntry, s Seen) bool {
			return s.hasTrial(NameEntry(d.Number, r)) || s.isUninspected() || len(s.Trials) == 0 && r.Path == ""
		})
	}
	everybody := func(Seen) bool { return true }
	if i := slices.IndexFunc(d.Entries, hasRequests); i >= 0 {
		d.warn("the paths of port %d are counted only in a dry run with paths, so these callers keep every entry that admits them now: %s", d.listWords(everybody))
		return d.fillEntries(d.Entries[i], func(r access.RequestEntry, s Seen) bool { return r.Callers.Allows(s.Caller, d.trustDomain) })
	}
	if len(d.passed) == 0 {
		return nil
	}
	return d.fillEntries(access.Entry{}, func(access.RequestEntry, Seen) bool { return true })
}

// fillEntries returns the methods and paths of e, each with the callers that need it.
func (d *portDraft) fillEntries(e access.Entry, needs func(access.RequestEntry, Seen) bool) (entries []string) {
	for _, r := range e.ListRequests() {
		words := d.listWords(func(s Seen) bool { return needs(r, s) })
		entries = append(entries, NameEntry(d.Number, r)+"="+cmp.Or(strings.Join(words, " "), "none"))
	}
	return entries
}

// reviewTrials reports the callers whose needs the dry run has not shown.
func (d *portDraft) reviewTrials(tried access.Entry) {
	if slices.ContainsFunc(d.DryRun, func(e access.Entry) bool { return !e.HasSameCallers(tried) }) {
		d.proposal.addProblem("the pods have different dry runs for port %d; give them the same dry run", d.Number)
	}
	if words := d.listWords(func(s Seen) bool { return len(s.Trials) == 0 && !s.isUninspected() }); len(words) > 0 {
		d.proposal.addProblem("the dry run of port %d has counted no request of %s since it changed; wait for their next requests, or omit them with --since",
			d.Number, text.JoinNames(words))
	}
	d.warn("every entry of port %d admits these callers, because their raw TCP or plaintext is not inspected: %s; "+
		"to inspect HTTP, call through the mesh, and list the port in "+annotation.KeyPorts+"; TLS fails on a port with paths",
		d.listWords(Seen.isUninspected))
	d.warn("these callers sent ambiguous requests to port %d, which pass only if every entry admits the caller: %s",
		d.listWords(func(s Seen) bool { return s.hasTrial(AmbiguousRequests) }))
}

// compareWithEnforced reports the request entries in force that the proposed entry lacks or weakens.
func (d *portDraft) compareWithEnforced(proposed access.Entry) {
	var dropped, opened []string
	for _, enforced := range d.Entries {
		for _, r := range enforced.Requests {
			if r.Path != "" && !slices.ContainsFunc(proposed.Requests, func(o access.RequestEntry) bool { return o.Name() == r.Name() }) {
				dropped = append(dropped, NameEntry(d.Number, r))
			}
			for _, word := range d.listWords(func(s Seen) bool { return d.opens(proposed, enforced, r, s.Caller) }) {
				opened = append(opened, fmt.Sprintf("%s under %q", word, NameEntry(d.Number, r)))
			}
		}
	}
	d.warn("this drops entries of the current rule for port %d: %s", sortDistinct(dropped))
	if len(opened) > 0 {
		d.proposal.addProblem("this admits requests that the current rule refuses: %s; add the current paths to the dry run, or review the rule",
			text.JoinNames(sortDistinct(opened)))
	}
}

// opens reports whether proposed admits a request of the caller that r, which is one of enforced's entries, refuses.
func (d *portDraft) opens(proposed, enforced access.Entry, r access.RequestEntry, caller access.Caller) bool {
	return !r.Callers.Allows(caller, d.trustDomain) && slices.ContainsFunc(proposed.ListRequests(), func(o access.RequestEntry) bool {
		if !o.Callers.Allows(caller, d.trustDomain) {
			return false
		}
		call := buildSharedRequest(r, o)
		call.Port, call.Caller, call.TrustDomain = d.Number, caller, d.trustDomain
		before := access.Rule{enforced}.Decide(call)
		return before.Result == access.Refused && (before.Request == nil || before.Request.Name() == r.Name()) &&
			access.Rule{proposed}.Decide(call).Result == access.Allowed
	})
}

// buildSharedRequest returns the least specific request that both entries cover, if they overlap.
func buildSharedRequest(a, b access.RequestEntry) access.Call {
	const unlisted = "~" // stands for a method or a segment that no entry names
	call := access.Call{Method: cmp.Or(a.Method, b.Method, unlisted)}
	if b.Method == http.MethodHead && a.Method == http.MethodGet {
		call.Method = b.Method
	}
	segments := strings.Split(a.Path, "/")
	for i, segment := range strings.Split(b.Path, "/") {
		if i == len(segments) {
			segments = append(segments, segment)
		} else if segments[i] == "*" {
			segments[i] = segment
		}
	}
	call.Path = strings.ReplaceAll(strings.Join(segments, "/"), "*", unlisted) + "/"
	return call
}
