package rulebudget

import (
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

type claimKey struct {
	pod      model.AttachmentKey
	audience resource.Audience
}

// Claim is the memory that a pod's filters for one audience need.
type Claim struct {
	Audience       resource.Audience
	Namespace, Pod string
	// Since is stored with the attachment, so a restart keeps the order.
	Since time.Time
	// Rule is the number of bytes for the enforced rule, and DryRun is what the dry runs of the rule and of the rate limits add.
	Rule, DryRun int
	// Limits is the number of bytes for the enforced rate limits and the faults.
	Limits int
}

// EstimateClaims returns the claims of a pod whose ports other meshes can call through these exports, indexed by audience.
func EstimateClaims(pod model.Pod, exports []resource.Export) (claims []Claim) {
	chains := resource.Pod{
		Identity: pod.Identity, Ports: pod.Ports, Exports: exports, DryRun: pod.Access.DryRun, Limits: pod.Access.Limits, Faults: pod.Access.Faults,
	}
	if s := pod.Services; s.HasListeners() {
		chains.ServicesName, chains.Marked, chains.OnlyMarked = s.ReportedName(), s.Marked, s.OnlyMarked
	}
	enforced := removeDryRuns(chains)
	for _, a := range []resource.Audience{resource.OwnMesh, resource.Peers} {
		c := Claim{Audience: a, Namespace: pod.Namespace, Pod: pod.Name, Since: pod.Since}
		c.Rule, c.Limits = resource.EstimateAccessMemory(enforced, pod.Access.Rule, a), resource.EstimateLimitMemory(enforced, a)
		c.DryRun = resource.EstimateLimitMemory(chains, a) - c.Limits
		if len(chains.DryRun) > 0 {
			c.DryRun += resource.EstimateAccessMemory(chains, pod.Access.Rule, a) - c.Rule
		}
		claims = append(claims, c)
	}
	return claims
}

func removeDryRuns(p resource.Pod) resource.Pod {
	p.DryRun, p.Limits = nil, slices.DeleteFunc(slices.Clone(p.Limits), func(l annotation.RateLimit) bool { return l.DryRun })
	return p
}

func (c Claim) isCounted() bool { return c.Rule+c.DryRun > Allowance || c.Limits > Allowance }

// countBytes returns what a part of the claim takes from the budget.
func (c Claim) countBytes(part Part) int {
	switch {
	case part == DryRun:
		return c.DryRun
	case part == Limits && c.Limits > Allowance:
		return c.Limits
	case part == Rule && c.Rule > Allowance:
		return c.Rule
	}
	return 0
}

// ApplyTo returns the parameters and the rule for the access filters of the claim, without the refused part.
//
// A refused rule is replaced by a small rule that admits only calls that the refused rule admits too. Keeping the pod's
// previous rule would not fail closed, because the new rule may refuse more.
func (r Refusal) ApplyTo(p resource.Pod, rule access.Rule) (resource.Pod, access.Rule) {
	if r.Part != Nothing {
		p = removeDryRuns(p)
	}
	if r.dropsLimits {
		p.Limits, p.Faults = nil, nil
	}
	if r.Part != Rule {
		return p, rule
	}
	rule = slices.Clone(rule)
	for i := range rule {
		rule[i].Requests = nil // leaves the callers that all of the port's entries admit
	}
	if resource.EstimateAccessMemory(p, rule, r.audience) > Allowance {
		for i := range rule {
			rule[i].Callers.Identities = nil
		}
	}
	return p, rule
}
