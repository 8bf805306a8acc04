package setting

import (
	"cmp"
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/api/access"
)

// AdmitCall returns a port's entry with the smallest change that admits a refused call. A call without a path stands for the
// requests that no entry names. ok is false if only opening other paths would admit the call, as for plaintext or an ambiguous path.
func AdmitCall(e access.Entry, call access.Call) (admitting access.Entry, ok bool) {
	e.Port = call.Port
	requests := slices.Clone(e.ListRequests())
	changed := requests[len(requests)-1]
	switch refusal := (access.Rule{e}).Decide(call); {
	case len(e.Requests) == 0:
	case refusal.Request != nil:
		if changed, ok = narrowEntry(e, *refusal.Request, call); !ok {
			return e, false
		}
	case call.Path != "" || isClosed(changed):
		return e, false
	}
	word := call.Caller.Format(call.TrustDomain)
	if call.Caller.ID == "" {
		changed.Callers.Ranges = append(slices.Clone(changed.Callers.Ranges), netip.PrefixFrom(call.Caller.Address, call.Caller.Address.BitLen()))
	} else if identity := access.Identity(word); identity.IsValid() && !strings.Contains(word, "*") { // another mesh can certify any ID
		changed.Callers.Identities = append(slices.Clone(changed.Callers.Identities), identity)
	}
	requests = slices.DeleteFunc(requests, func(r access.RequestEntry) bool { return r.Name() == changed.Name() })
	// The parser sorts the callers, and rejects a path that no entry can have.
	rule, err := access.Parse(e.WithRequests(append(requests, changed)).String(), e.Origin)
	if err != nil || len(rule) != 1 {
		return e, false
	}
	return rule[0], rule.Decide(call).Result != access.Refused
}

func isClosed(r access.RequestEntry) bool { return r.Callers.Equal(access.Callers{}) }

// narrowEntry returns an entry for only the call's request, with the callers of the entry that refuses it. That may be the
// refusing entry itself.
func narrowEntry(e access.Entry, refusing access.RequestEntry, call access.Call) (narrow access.RequestEntry, ok bool) {
	narrow = refusing
	path, _, _ := strings.Cut(call.Path, "?")
	path = strings.TrimSuffix(path, "/")
	if strings.Count(path, "/") > strings.Count(strings.TrimSuffix(refusing.Path, "/"), "/") {
		narrow.Path = path
	}
	// The port's first method would make every caller's requests ambiguous if they override their method.
	if e.HasMethods() {
		narrow.Method = cmp.Or(narrow.Method, call.Method)
		narrow.Path = cmp.Or(narrow.Path, "/")
	}
	if narrow.Name() == refusing.Name() {
		return refusing, true
	}
	// The new entry must take requests from no other entry.
	order := e.WithRequests(append(slices.Clone(e.Requests), narrow)).Requests
	for _, r := range order[slices.IndexFunc(order, func(r access.RequestEntry) bool { return r.Name() == narrow.Name() })+1:] {
		if r.Name() == refusing.Name() {
			return narrow, !strings.ContainsAny(path, "*;=")
		}
		if mayOverlap(r, narrow) {
			break
		}
	}
	return narrow, false
}

// mayOverlap reports whether a request could match both entries in some spelling.
func mayOverlap(a, b access.RequestEntry) bool {
	asGet := strings.NewReplacer(http.MethodHead, http.MethodGet)
	if a.Method != "" && b.Method != "" && asGet.Replace(a.Method) != asGet.Replace(b.Method) {
		return false
	}
	// In a similar spelling, a "*" can stand for several segments.
	first, _, _ := strings.Cut(strings.ToLower(a.Path), "*")
	second, _, _ := strings.Cut(strings.ToLower(b.Path), "*")
	return strings.HasPrefix(first, second) || strings.HasPrefix(second, first)
}
