package explain

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/setting"
)

// PortAccess is the part of a pod's access rule that decides the call.
type PortAccess struct {
	Entry access.Entry `json:"entry"`
	// DryRun is the entry of the pod's dry run, or nil if it has none.
	DryRun *access.Entry `json:"dryRun,omitempty"`
	// IsTCP is set if the pod declares the port as tcp, so that request entries cannot apply.
	IsTCP bool `json:"isTCP,omitempty"`
	// Problem is why the pod's node may enforce a different rule.
	Problem string `json:"problem,omitempty"`
	// Refusal is status.Access.HostnameRefusal, if the call is for a mesh hostname.
	Refusal string `json:"refusal,omitempty"`
	// Service and Source are as in status.Access.
	Service string              `json:"service,omitempty"`
	Source  *setting.RuleSource `json:"source,omitempty"`
	// Invalid describes a mistake in the pod's current access annotations, which are then not in force.
	Invalid string `json:"invalid,omitempty"`
	// Limits is nil if the port has no settings.
	Limits *PortLimits `json:"limits,omitempty"`
}

// hasRequests reports whether the rule is known to have request entries for the port.
func (a *PortAccess) hasRequests() bool { return a != nil && len(a.Entry.Requests) > 0 }

// Target is a pod of this mesh that gets the call.
type Target struct {
	// Pod is namespace/name.
	Pod, Node string
}

// describeCall returns the call that an endpoint's access rule decides.
func (c Caller) describeCall(e endpoint) access.Call {
	return access.Call{Port: e.address.Port(), Caller: c.identifyAt(e), TrustDomain: c.trustDomain()}
}

// identifyAt returns the caller as an endpoint sees it, or the zero value for plaintext from an unknown address.
func (c Caller) identifyAt(e endpoint) access.Caller {
	if e.transport != Plaintext {
		return access.Caller{ID: c.SPIFFE}
	}
	i := slices.IndexFunc(c.Addresses, func(a netip.Addr) bool { return a.Is4() == e.address.Addr().Is4() })
	if i < 0 || e.Pod == c.Pod { // kube-proxy masquerades a connection that returns to its own pod
		return access.Caller{}
	}
	return access.Caller{Address: c.Addresses[i]}
}

// ListCalledPods returns the pods of this mesh that get the call.
func (f Facts) ListCalledPods() []Target {
	var out []Target
	for _, d := range newCallTarget(f).listDestinations() {
		out = append(out, d.Target)
	}
	return out
}

// ListUnknownRules returns the pods that get the call, and whose access rule is not known yet, or whose limits are only predicted.
func (f Facts) ListUnknownRules() []Target {
	var out []Target
	for _, d := range newCallTarget(f).listDestinations() {
		if *d.rule == nil || (*d.rule).getLimits().IsPredicted {
			out = append(out, d.Target)
		}
	}
	return out
}

// SetRule records what the annotations of another node's pod say about the call.
func (f *Facts) SetRule(pod Target, a status.Access) {
	for _, d := range newCallTarget(*f).listDestinations() {
		if d.Target == pod {
			d.setRule(f.Caller.describeCall(d), status.Attachment{Access: a})
			if limits := (*d.rule).Limits; limits != nil {
				limits.IsPredicted = true
			}
		}
	}
}

// LearnRules records the access rules of a node's pods. attachments must be all of the node's attachments, because a
// pod without one has no rule.
func (f *Facts) LearnRules(node string, attachments []status.Attachment) {
	rules := map[string]status.Attachment{}
	for _, a := range attachments {
		// The previous sandbox of a pod may still be leaving.
		if _, seen := rules[a.Namespace+"/"+a.Pod]; !seen || a.State == status.Attached {
			rules[a.Namespace+"/"+a.Pod] = a
		}
	}
	for _, d := range newCallTarget(*f).listDestinations() {
		if d.Node == node {
			d.setRule(f.Caller.describeCall(d), rules[d.Pod])
		}
	}
}

func (d endpoint) setRule(call access.Call, pod status.Attachment) {
	a := pod.Access
	rule := &PortAccess{Entry: a.Rule.Decide(call).Entry, Problem: a.Problem.String(), Service: a.Service, Source: a.Source, Limits: selectLimits(a, call.Port)}
	rule.IsTCP = pod.FindProtocol(call.Port) == tcp
	if i := slices.IndexFunc(pod.Problems, func(p status.Problem) bool { return p.Reason == model.ReasonInvalidAccess }); i >= 0 {
		rule.Invalid = pod.Problems[i].Message.String()
	}
	if d.byHostname {
		rule.Refusal = a.HostnameRefusal
	}
	if len(a.DryRun) > 0 {
		rule.DryRun = new(a.DryRun.Decide(call).Entry)
	}
	*d.rule = rule
}

// trustDomain returns this mesh's trust domain, or "" for a caller without an identity.
func (c Caller) trustDomain() string {
	domain, _, _ := strings.Cut(strings.TrimPrefix(c.SPIFFE, "spiffe://"), "/")
	return domain
}
