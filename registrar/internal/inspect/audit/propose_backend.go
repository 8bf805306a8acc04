package audit

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/routeaccess"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// inheritance is what one rule of a route passes from the proposal for its parent to a backend's port.
type inheritance struct {
	parent model.ServiceKey
	// entries are a result of routeaccess.Port.Translate.
	entries      []access.RequestEntry
	isIncomplete bool
}

// isSpecificAbout reports whether r is one of the entries, other than the last one, which covers all of the rule's requests.
func (i inheritance) isSpecificAbout(r access.RequestEntry) bool {
	return len(i.entries) > 0 && containsName(i.entries[:len(i.entries)-1], r)
}

// inherit adds the parents' entries to the draft's rule.
func (d *draft) inherit(byPort map[uint16][]inheritance) {
	var entries, parents, incomplete []string
	for _, e := range d.rule {
		if byPort[e.Port] == nil {
			entries = append(entries, e.String())
		}
	}
	for _, number := range slices.Sorted(maps.Keys(byPort)) {
		for _, from := range byPort[number] {
			if parents = append(parents, from.parent.String()); from.isIncomplete {
				incomplete = append(incomplete, from.parent.String())
			}
		}
		entries = append(entries, newBackendDraft(d, number, byPort[number]).listEntries()...)
	}
	d.Parents = sortDistinct(parents)
	if len(incomplete) > 0 {
		d.addProblem("this depends on the incomplete proposal for %s", text.JoinNames(sortDistinct(incomplete)))
	}
	d.parseRule(entries)
}

// backendDraft builds the entries for a port that routes lead to. A backend cannot tell the routed requests from direct ones,
// so a caller that a parent admits gets the parent's entries, and any other caller keeps its own.
type backendDraft struct {
	portDraft
	// own are the entries for the port's own callers.
	own       []access.RequestEntry
	inherited []inheritance
}

func newBackendDraft(d *draft, number uint16, inherited []inheritance) *backendDraft {
	b := &backendDraft{own: d.rule.Find(number).ListRequests(), inherited: inherited}
	b.portDraft = portDraft{Number: number, proposal: &d.Proposal, trustDomain: d.trustDomain}
	if i := slices.IndexFunc(d.ports, func(p portDraft) bool { return p.Number == number }); i >= 0 {
		b.portDraft = d.ports[i]
	}
	b.Entries, b.DryRun = findEntries(d.service.Rules, number)
	return b
}

func (b *backendDraft) listEntries() (entries []string) {
	var added, closed, shared []string
	for _, r := range b.listRequests() {
		name, inherited := NameEntry(b.Number, r), b.listInherited(r)
		words := append(b.listWords(func(s Seen) bool { return b.keeps(r, s) }), inherited...)
		entries = append(entries, name+"="+cmp.Or(strings.Join(sortDistinct(words), " "), "none"))
		added = append(added, inherited...)
		switch {
		case containsName(b.own, r):
		case len(inherited) == 0:
			closed = append(closed, name)
		default:
			shared = append(shared, name)
		}
	}
	seen := b.listWords(func(Seen) bool { return true })
	b.warn("port %d also admits these callers of the route's parent, which have not called it: %s",
		slices.DeleteFunc(sortDistinct(added), func(word string) bool { return slices.Contains(seen, word) }))
	if len(seen) > 0 {
		b.warn("port %d gets these entries from the route's parent, but only a dry run with these paths shows whether its own callers need them: %s",
			slices.Concat(closed, shared))
	}
	if direct := b.listWords(func(s Seen) bool { return !b.isRouted(s) && !s.isUninspected() }); len(direct) > 0 && len(shared) > 0 {
		b.proposal.addProblem("%s called port %d but not the route's parent, and may need %s; add these paths to the dry run of this service",
			text.JoinNames(direct), b.Number, text.JoinNames(shared))
	}
	return entries
}

// listRequests returns the methods and paths of the port's entries.
func (b *backendDraft) listRequests() []access.RequestEntry {
	requests := slices.Clone(b.own)
	for _, from := range b.inherited {
		for _, r := range from.entries {
			if containsName(requests, r) {
				continue
			}
			// A route's path can have any character, even one that starts another entry.
			rule, err := access.Parse("1=none; "+NameEntry(1, r)+"=none", access.Origin{})
			if err == nil && containsName(rule[0].Requests, r) {
				requests = append(requests, r)
			} else if message := fmt.Sprintf("no entry can name the path %.100q, to which a route of %s leads; write the rule by hand", r.Path, from.parent); !slices.Contains(b.proposal.Problems, message) {
				b.proposal.addProblem("%s", message)
			}
		}
	}
	return requests
}

func containsName(entries []access.RequestEntry, r access.RequestEntry) bool {
	return slices.ContainsFunc(entries, func(o access.RequestEntry) bool { return o.Name() == r.Name() })
}

// keeps reports whether one of the port's own callers stays in an entry, whatever the parents admit.
func (b *backendDraft) keeps(r access.RequestEntry, s Seen) bool {
	switch {
	case !b.admits(b.own, r, s.Caller):
		return false
	case s.isUninspected():
		return true
	case !containsName(b.own, r):
		return false
	}
	isInherited := slices.ContainsFunc(b.inherited, func(from inheritance) bool { return containsName(from.entries, r) })
	return len(b.own) > 1 || !isInherited || !b.isRouted(s)
}

// isRouted reports whether a parent admits the caller to a request that leads to this port.
func (b *backendDraft) isRouted(s Seen) bool {
	return slices.ContainsFunc(b.inherited, func(from inheritance) bool {
		return slices.ContainsFunc(from.entries, func(r access.RequestEntry) bool { return r.Callers.Allows(s.Caller, b.trustDomain) })
	})
}

// listInherited returns the callers that a parent admits to an entry. It omits the callers that the port's rule refuses now, so that
// nobody can open a service by naming it in a route, and those that its dry run refuses under a path that the parent lacks.
func (b *backendDraft) listInherited(r access.RequestEntry) (words []string) {
	for _, from := range b.inherited {
		if b.isOverridden(from, r) {
			continue
		}
		limits := b.Entries
		if !containsName(from.entries, r) && containsName(b.own, r) {
			limits = slices.Concat(limits, b.DryRun)
		}
		deciding, _ := routeaccess.FindEntry(from.entries, r)
		for _, identity := range deciding.Callers.Identities {
			caller := access.Caller{ID: string(identity)}
			if !slices.ContainsFunc(limits, func(e access.Entry) bool { return !b.admits(e.ListRequests(), r, caller) }) {
				words = append(words, caller.Format(b.trustDomain))
			}
		}
	}
	return words
}

// isOverridden reports whether another rule for the same parent has a specific entry for r, as after a rewrite. The general
// entries of from would otherwise open that path again.
func (b *backendDraft) isOverridden(from inheritance, r access.RequestEntry) bool {
	return !from.isSpecificAbout(r) && slices.ContainsFunc(b.inherited, func(o inheritance) bool { return o.parent == from.parent && o.isSpecificAbout(r) })
}

// admits reports whether the entries admit the caller to the requests of r.
func (b *backendDraft) admits(entries []access.RequestEntry, r access.RequestEntry, caller access.Caller) bool {
	deciding, _ := routeaccess.FindEntry(entries, r)
	return deciding.Callers.Allows(caller, b.trustDomain)
}
