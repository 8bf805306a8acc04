// Package rulebudget divides Envoy's memory for access rules and rate limits among the namespaces of a node's pods.
//
// The result depends only on the current pods. Enforced rules are admitted first, then rate limits, and dry runs get what is left, so
// nothing else displaces an enforced rule. A namespace's share goes to its oldest pods, and the total to the namespaces that use the least.
package rulebudget

import (
	"cmp"
	"maps"
	"slices"
	"sync"

	"github.com/portolan-mesh/portolan/registrar/internal/fairshare"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Resource is the name under which an excess is reported.
const Resource model.SharedResource = "access-rules"

// The limits, in bytes of Envoy's heap on one node.
const (
	// Allowance is what every pod may use without being counted, so that ordinary rules are never refused.
	Allowance = 256 << 10
	// Share is the limit for the pods of one namespace.
	Share = 48 << 20
	// Total is the limit for all pods. Even if three namespaces use their whole share, a fourth can use its own.
	Total = 4 * Share
)

// Budget holds the claims of a node's pods. It is safe for concurrent use.
type Budget struct {
	mode model.ShareMode

	mu     sync.Mutex
	claims map[model.AttachmentKey]Claim
	// refusals has the claims that do not fit, even if the mode refuses nothing.
	refusals map[model.AttachmentKey]Refusal
}

// New returns a budget without claims.
func New(mode model.ShareMode) *Budget {
	return &Budget{mode: mode, claims: map[model.AttachmentKey]Claim{}}
}

// Set adds or replaces a pod's claim. It returns the other pods that lose or regain a part of their claim.
func (b *Budget) Set(c Claim) (changed []model.AttachmentKey) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.claims[c.Key] = c
	if !c.isCounted() {
		delete(b.claims, c.Key)
	}
	former := b.refusals
	b.refusals = divide(b.claims)
	for key := range b.claims {
		if key != c.Key && b.mode.IsEnforced() && former[key].Part != b.refusals[key].Part {
			changed = append(changed, key)
		}
	}
	return changed
}

// Remove removes a pod's claim. Its result is as for Set.
func (b *Budget) Remove(key model.AttachmentKey) []model.AttachmentKey { return b.Set(Claim{Key: key}) }

// Find returns what a pod must do without. That is nothing unless shares are enforced.
func (b *Budget) Find(key model.AttachmentKey) Refusal {
	if !b.mode.IsEnforced() {
		return Refusal{}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.refusals[key]
}

// ExplainRefusedRule returns why the pod's rule is refused, and the fix. It returns "" if the rule fits. If the pod has no
// claim yet, it predicts the result without the pod's exports.
func (b *Budget) ExplainRefusedRule(pod model.Pod) string {
	if !b.mode.IsEnforced() {
		return ""
	}
	b.mu.Lock()
	claims := maps.Clone(b.claims)
	b.mu.Unlock()
	if _, ok := claims[pod.Key]; !ok {
		claims[pod.Key] = EstimateClaim(pod, nil)
	}
	if r := divide(claims)[pod.Key]; r.Part == Rule {
		return r.String()
	}
	return ""
}

// ExplainRefusedDryRun returns why Envoy has the pod's rule but not its dry run, and the fix. Otherwise it returns "".
func (b *Budget) ExplainRefusedDryRun(key model.AttachmentKey) string {
	if r := b.Find(key); r.Part == DryRun {
		return "the pod's requests are not counted for the paths and rate limits of its dry runs, because " + r.String()
	}
	return ""
}

// ExplainRefusedLimits returns why Envoy does not apply a pod's rate limits and faults, and the fix. It returns "" if the pod
// has none, or if they fit.
func (b *Budget) ExplainRefusedLimits(key model.AttachmentKey) string {
	if r := b.Find(key); r.dropsLimits {
		return "the pod's rate limits, faults and dry runs have no effect, because " + r.String()
	}
	return ""
}

// ListExcesses returns an excess for each pod whose claim does not fit.
func (b *Budget) ListExcesses() (out []model.Excess) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for key, r := range b.refusals {
		c, effect := b.claims[key], model.ShareRefused
		switch {
		case !b.mode.IsEnforced():
			effect = model.ShareWarned
		case r.Part != Rule:
			effect = model.ShareDropped
		}
		out = append(out, model.Excess{Namespace: c.Namespace, Resource: Resource, Effect: effect, Message: "pod " + c.Pod + ": " + r.String()})
	}
	slices.SortFunc(out, model.Excess.Compare)
	return out
}

// divide returns the claims that do not fit. A refused claim takes nothing, so a smaller claim of a newer pod can still fit.
func divide(claims map[model.AttachmentKey]Claim) map[model.AttachmentKey]Refusal {
	ordered := slices.SortedFunc(maps.Values(claims), func(a, b Claim) int { return cmp.Or(a.Since.Compare(b.Since), a.Key.Compare(b.Key)) })
	refusals := map[model.AttachmentKey]Refusal{}
	var usage fairshare.Usage
	for _, part := range []Part{Rule, Limits, DryRun} {
		var keys []model.AttachmentKey
		var amounts []fairshare.Claim
		for _, c := range ordered {
			if bytes := c.countBytes(part); bytes > 0 && refusals[c.Key].Part == Nothing {
				keys, amounts = append(keys, c.Key), append(amounts, fairshare.Claim{Namespace: c.Namespace, Amount: bytes})
			}
		}
		for i, verdict := range usage.Admit(amounts, Share, Total) {
			if verdict != fairshare.Fits {
				dropsLimits := part != DryRun && claims[keys[i]].countBytes(Limits) > 0
				refusals[keys[i]] = Refusal{Part: part, dropsLimits: dropsLimits, bytes: amounts[i].Amount, isNodeFull: verdict == fairshare.OverTotal}
			}
		}
	}
	return refusals
}
