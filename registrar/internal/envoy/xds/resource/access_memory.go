package resource

import (
	xdsmatcherv3 "github.com/cncf/xds/go/xds/type/matcher/v3"
	httprbacv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/rbac/v3"
	"google.golang.org/protobuf/proto"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
)

// The bytes of Envoy's heap for the parts of an access filter. TestWireAccessMemory compares them with a real Envoy.
const (
	// heapPerMatcherByte and heapPerSelectorByte apply to each serialized byte of a filter for HTTP and for raw TCP.
	heapPerMatcherByte  = 12
	heapPerSelectorByte = 24
	// A regular expression needs about half of its amount when it is compiled, and the rest for the states that
	// requests add to its cache.
	heapPerRegex     = 10 << 10
	heapPerRegexByte = 56
)

// EstimateAccessMemory returns the bytes of Envoy's heap that the rule and the pod's dry run add to the audience's filters.
// Envoy compiles a filter again for each chain that names it, so equal filters of different chains or pods share nothing.
func EstimateAccessMemory(p Pod, rule access.Rule, a Audience) int {
	if len(rule)+len(p.DryRun) == 0 {
		return 0
	}
	total, own := 0, p.Identity.TrustDomain
	for s, chains := range p.countGuardedChains(a) {
		total += chains * max(0, estimateFilter(s.buildConfig(rule, p.DryRun, own))-estimateFilter(s.buildConfig(nil, nil, own)))
	}
	return total
}

// countGuardedChains returns how many chains use each filter.
func (p Pod) countGuardedChains(a Audience) map[accessScope]int {
	chains := map[accessScope]int{}
	if a == Peers {
		for _, c := range p.listExportChains() {
			chains[c.scope]++
		}
		return chains
	}
	for _, pt := range p.Ports {
		chains[p.portScope(pt, p.Identity.TrustDomain)]++
	}
	for _, hasListener := range []bool{p.Marked, !p.OnlyMarked} {
		if hasListener && p.ServicesName != "" {
			chains[p.anyPortScope(port.HTTP)]++
			chains[p.anyPortScope(port.TCP)]++
		}
	}
	return chains
}

func estimateFilter(config proto.Message) int {
	rbac, isHTTP := config.(*httprbacv3.RBAC)
	if !isHTTP {
		return proto.Size(config) * heapPerSelectorByte
	}
	return proto.Size(rbac)*heapPerMatcherByte + estimateRegexes(rbac.GetMatcher()) + estimateRegexes(rbac.GetShadowMatcher())
}

// estimateRegexes returns the heap for the regular expressions of a matcher and of its nested matchers.
func estimateRegexes(m *xdsmatcherv3.Matcher) int {
	if m == nil {
		return 0
	}
	total := estimateRegexes(m.GetOnNoMatch().GetMatcher())
	for _, field := range m.GetMatcherList().GetMatchers() {
		total += estimatePredicates(field.GetPredicate()) + estimateRegexes(field.GetOnMatch().GetMatcher())
	}
	for _, next := range m.GetMatcherTree().GetExactMatchMap().GetMap() {
		total += estimateRegexes(next.GetMatcher())
	}
	return total
}

func estimatePredicates(predicates ...*predicate) (total int) {
	for _, p := range predicates {
		if p == nil {
			continue
		}
		if regex := p.GetSinglePredicate().GetValueMatch().GetSafeRegex(); regex != nil {
			total += heapPerRegex + len(regex.GetRegex())*heapPerRegexByte
		}
		total += estimatePredicates(p.GetNotMatcher()) + estimatePredicates(p.GetAndMatcher().GetPredicate()...) +
			estimatePredicates(p.GetOrMatcher().GetPredicate()...)
	}
	return total
}

// The bytes of Envoy's heap for the parts of a filter for rate limits and faults. TestWireLimitMemory compares them with a real Envoy.
const (
	heapPerLimitByte = 12
	// heapPerFault is for the expression that ends a fault.
	heapPerFault = 4 << 10
	// HeapPerLimitedCaller is for one bucket of an entry for each caller, with a SPIFFE ID of up to 150 bytes.
	HeapPerLimitedCaller = 1024
)

// EstimateLimitMemory is like EstimateAccessMemory, for the pod's rate limits and faults. It assumes that every entry for
// each caller tracks MaxLimitedCallers.
func EstimateLimitMemory(p Pod, a Audience) (total int) {
	for s, chains := range p.countGuardedChains(a) {
		if s.isTCP {
			continue
		}
		bytes := proto.Size(s.buildLimitConfig(p)) * heapPerLimitByte
		for _, number := range s.listLimitedPorts(p) {
			for _, entries := range []annotation.RateLimits{p.Limits.Enforced(number), p.Limits.Tried(number)} {
				if entries.Find(annotation.EachCaller) != nil {
					bytes += MaxLimitedCallers * HeapPerLimitedCaller
				}
			}
			if p.Faults.Find(number) != nil {
				bytes += heapPerFault
			}
		}
		total += chains * bytes
	}
	return total
}
