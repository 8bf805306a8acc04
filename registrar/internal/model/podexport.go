package model

import (
	"fmt"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/annotation"
)

// PodExport is a port of a local pod that a peer can reach.
type PodExport struct {
	// Service is the exported name, such as payments.shop or payments.shop.svc.
	Service     string `json:"service"`
	Peer        string `json:"peer"`
	TrustDomain string `json:"trustDomain"`
	// Port is the pod's own port.
	Port uint16 `json:"port"`
	// NeedsEntry is the result of the function with this name.
	NeedsEntry bool `json:"needsEntry,omitempty"`
}

// NeedsEntry reports whether a pod refuses a peer's call unless its rule has an entry for the port. A call to an exported
// Service may have failed over, and so escaped the rule in its own mesh. The NetworkPolicies of an isolated pod cannot select
// a peer's callers, because the calls come from nodes.
func NeedsEntry(isForService, isIsolated bool) bool { return isForService || isIsolated }

// RequireEntries returns the rule that decides the calls that need an entry. It refuses every caller of the other ports.
func RequireEntries(rule access.Rule) access.Rule {
	return access.Merge(slices.DeleteFunc(slices.Clone(rule), isImplied), access.Rule{{Port: access.OtherPorts}})
}

// isImplied reports whether an entry stands for strict, which names no callers.
func isImplied(e access.Entry) bool { return e.Origin.Key == annotation.KeyStrict && !e.Origin.Narrows }

// LacksEntry reports whether the export refuses the peer, because the rule has no entry for its port.
func (e PodExport) LacksEntry(rule access.Rule) bool {
	return e.NeedsEntry && !slices.ContainsFunc(rule, func(o access.Entry) bool {
		return !isImplied(o) && (o.Port == e.Port || o.Port == access.OtherPorts)
	})
}

// HasCaller reports whether a SPIFFE ID, or a prefix of IDs, belongs to the peer.
func (e PodExport) HasCaller(id string) bool {
	return strings.HasPrefix(id, "spiffe://"+e.TrustDomain+"/")
}

// IsAdmittedBy reports whether an entry lets some identity of the peer send some request.
func (e PodExport) IsAdmittedBy(entry access.Entry) bool {
	isOfPeer := func(i access.Identity) bool { return e.HasCaller(string(i)) }
	return slices.ContainsFunc(entry.ListRequests(), func(r access.RequestEntry) bool {
		return r.Callers.AllowsEveryIdentity() || slices.ContainsFunc(r.Callers.Identities, isOfPeer)
	})
}

// SelectRefused returns the exports that lack an entry in the rule.
func SelectRefused(exports []PodExport, rule access.Rule) (refused []PodExport) {
	for _, e := range exports {
		if e.LacksEntry(rule) {
			refused = append(refused, e)
		}
	}
	return refused
}

// DescribeRefusal says why an export that lacks an entry refuses its peer.
func (e PodExport) DescribeRefusal() string {
	return fmt.Sprintf("the calls of %s to %s are refused until the access rule has an entry for port %d or *", e.Peer, e.Service, e.Port)
}
