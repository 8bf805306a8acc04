package access

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
)

// OtherPorts is the port of the entry "*", which applies to every port without an entry.
const OtherPorts uint16 = 0

// Origin is the annotation in which an entry is written. It is zero for the default, which admits anyone.
type Origin struct {
	// Key is the annotation's key.
	Key string `json:"key,omitempty"`
	// OnNamespace is set if the annotation is on the pod's Namespace rather than on the pod.
	OnNamespace bool `json:"onNamespace,omitempty"`
	// Narrows is set if the annotation only removes callers from an entry that another annotation has for the port.
	Narrows bool `json:"narrows,omitempty"`
}

// String describes the origin, as in "inbound.aether.io/allow on the pod".
func (o Origin) String() string {
	switch {
	case o.Key == "":
		return "the default"
	case o.OnNamespace:
		return o.Key + " on the namespace"
	}
	return o.Key + " on the pod"
}

// Entry lists the callers of one port of a pod.
type Entry struct {
	// Port is the pod's port, or OtherPorts.
	Port uint16 `json:"port"`
	// Callers may send anything to the port. If there are request entries, these are the callers that all of them admit,
	// so code that does not know about requests refuses more, and never less.
	Callers Callers `json:"callers"`
	Origin  Origin  `json:"origin,omitzero"`
	// Requests is empty unless the port has entries with a path. It then has these, the most specific first, and the port's
	// plain entry last. Set it with WithRequests.
	Requests []RequestEntry `json:"requests,omitempty"`
}

// String returns the entry as it is written in a rule. Its request entries follow it, from the least specific on.
func (e Entry) String() string {
	var entries []string
	for _, r := range slices.Backward(e.ListRequests()) {
		entries = append(entries, r.Format(e.Port))
	}
	return strings.Join(entries, "; ")
}

func formatPort(number uint16) string {
	if number == OtherPorts {
		return wildcard
	}
	return strconv.Itoa(int(number))
}

// Rule has at most one entry for each port, in ascending order, with OtherPorts last. A port to which no entry applies
// admits anyone, so the empty rule refuses nobody. Rules are shared, and must not be modified.
type Rule []Entry

// Find returns the entry that applies to a port.
func (r Rule) Find(port uint16) Entry {
	for _, e := range r {
		if e.Port == port || e.Port == OtherPorts {
			return e
		}
	}
	return Entry{Port: OtherPorts, Callers: Callers{Anyone: true}}
}

// Allows reports whether a caller may send anything to a port of the pod. trustDomain is this mesh's trust domain. A caller from
// another mesh also needs the port to be exported, which is not part of the rule.
func (r Rule) Allows(port uint16, caller Caller, trustDomain string) bool {
	return r.Decide(Call{Port: port, Caller: caller, TrustDomain: trustDomain}).Result == Allowed
}

// Restricts reports whether the rule can refuse a caller.
func (r Rule) Restricts() bool {
	return slices.ContainsFunc(r, func(e Entry) bool { return !e.Callers.Anyone })
}

// Equal reports whether both rules have the same entries, from the same origins.
func (r Rule) Equal(other Rule) bool {
	return slices.EqualFunc(r, other, func(a, b Entry) bool { return a.Port == b.Port && a.Origin == b.Origin && a.HasSameCallers(b) })
}

// String returns the rule in the form that Parse reads.
func (r Rule) String() string {
	entries := make([]string, len(r))
	for i, e := range r {
		entries[i] = e.String()
	}
	return strings.Join(entries, "; ")
}

// Merge returns the rule in which each port is decided by the first of the rules that has an entry for the port or for
// OtherPorts. Lists of callers are never combined.
func Merge(rules ...Rule) Rule {
	var merged Rule
	decided := map[uint16]bool{}
	for _, r := range rules {
		for _, e := range r {
			if !decided[e.Port] && !decided[OtherPorts] {
				merged, decided[e.Port] = append(merged, e), true
			}
		}
	}
	sortEntries(merged)
	return merged
}

func sortEntries(r Rule) {
	// The subtraction wraps OtherPorts around to the highest value.
	slices.SortFunc(r, func(a, b Entry) int { return cmp.Compare(a.Port-1, b.Port-1) })
}
