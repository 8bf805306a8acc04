package access

import "slices"

// Call is a connection to a port of a pod, or one HTTP request on it.
type Call struct {
	// Port is the pod's own port, which may differ from a Service's port.
	Port   uint16
	Caller Caller
	// TrustDomain is the trust domain of the called pod's mesh. It completes identities such as "ns/shop/sa/checkout".
	TrustDomain string
	// Method and Path describe the request as it was sent, and Path may include the query. If Path is empty, the call is
	// the whole connection.
	Method, Path string
	// OverridesMethod is the result of the function with this name for the request.
	OverridesMethod bool
	// IsRawTCP is set if the mesh does not read the connection's requests. That is implied for a plaintext caller.
	IsRawTCP bool
}

// Result says what a rule does with a call. Admit a call only if it is Allowed, and close a connection only if it is
// Refused.
type Result uint8

// The results. The zero value refuses.
const (
	// Refused means that the rule refuses everything that the call can send.
	Refused Result = iota
	// Allowed means that the rule admits everything that the call can send.
	Allowed
	// DependsOnRequest means that the rule admits only some of a connection's requests. An entry without request entries
	// never has this result.
	DependsOnRequest
)

// Decision is the result for a call, and the entry that decides it.
type Decision struct {
	Result Result
	// Entry has a zero Origin and admits anyone if the rule has no entry for the call.
	Entry Entry
	// Request is the one of Entry.Requests that decides the request, and may be the plain entry. It is nil if Entry.Callers
	// decide, because there are no request entries, or the request is unknown or ambiguous.
	Request *RequestEntry
	// IsAmbiguous is set if the port has request entries, and a server could take the request for another one.
	IsAmbiguous bool
}

// Decide returns what the rule does with a call. A caller from another mesh also needs the port to be exported, which
// is not part of the rule.
func (r Rule) Decide(call Call) Decision {
	d := Decision{Entry: r.Find(call.Port)}
	admits := func(r RequestEntry) bool { return r.Callers.Allows(call.Caller, call.TrustDomain) }
	callers := d.Entry.Callers
	switch requests := d.Entry.Requests; {
	case len(requests) == 0 || call.IsRawTCP || call.Caller.ID == "":
	case call.Path == "":
		if slices.ContainsFunc(requests, admits) {
			d.Result = DependsOnRequest
		}
	case call.OverridesMethod && d.Entry.HasMethods() || matchWhole(AmbiguousTargets, call.Path):
		d.IsAmbiguous = true
	default:
		// The first entry that admits the exact spelling, or refuses a similar one, decides.
		i := slices.IndexFunc(requests, func(r RequestEntry) bool {
			if admits(r) {
				return r.Path == "" || r.ExactPatterns().match(call.Method, call.Path)
			}
			return r.Path == "" || r.LoosePatterns().match(call.Method, call.Path)
		})
		if i >= 0 {
			d.Request, callers = &requests[i], requests[i].Callers
		}
	}
	if callers.Allows(call.Caller, call.TrustDomain) {
		d.Result = Allowed
	}
	return d
}
