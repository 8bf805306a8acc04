package access

// Call is a connection to a port of a pod. Use field names in literals, because later versions may add details of the
// request. Leaving those empty will still mean the whole connection.
type Call struct {
	// Port is the pod's own port, which may differ from a Service's port.
	Port   uint16
	Caller Caller
	// TrustDomain is the trust domain of the called pod's mesh. It completes identities such as "ns/shop/sa/checkout".
	TrustDomain string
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
	// DependsOnRequest means that the rule admits only some of the call's requests. It is reserved for entries that
	// match requests. An entry for a whole port never has this result.
	DependsOnRequest
)

// Decision is the result for a call, and the entry that decides it.
type Decision struct {
	Result Result
	// Entry has a zero Origin and admits anyone if the rule has no entry for the call.
	Entry Entry
}

// Decide returns what the rule does with a call. A caller from another mesh also needs the port to be exported, which
// is not part of the rule.
func (r Rule) Decide(call Call) Decision {
	entry := r.Find(call.Port)
	if entry.Callers.Allows(call.Caller, call.TrustDomain) {
		return Decision{Result: Allowed, Entry: entry}
	}
	return Decision{Result: Refused, Entry: entry}
}
