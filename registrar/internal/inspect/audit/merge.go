package audit

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/routeaccess"
)

// Merge combines the reports of several nodes, and prefixes their problems and warnings with the node's name. It decides
// every verdict again, because a node remembers the callers of a pod that has moved to another node.
func Merge(reports ...Report) Report {
	out := Report{DefaultUsers: map[string][]string{}}
	for _, r := range reports {
		prefix := ""
		if r.Node != "" {
			prefix = r.Node + ": "
		}
		for _, problem := range r.Problems {
			out.Problems = append(out.Problems, prefix+problem)
		}
		for _, warning := range r.Warnings {
			out.Warnings = append(out.Warnings, prefix+warning)
		}
		out.TrustDomain, out.Since = cmp.Or(out.TrustDomain, r.TrustDomain), pickLater(out.Since, r.Since)
		out.Services, out.Time = append(out.Services, r.Services...), pickLater(out.Time, r.Time)
		out.Routes = append(out.Routes, r.Routes...)
		for namespace, users := range r.DefaultUsers {
			out.DefaultUsers[namespace] = sortDistinct(append(out.DefaultUsers[namespace], users...))
		}
	}
	out.Services, out.Routes = mergeServices(out.Services, out.TrustDomain), routeaccess.Merge(out.Routes)
	return out
}

// mergeServices returns one Service for each name, with its entries and verdicts. It does not modify the parts.
func mergeServices(parts []Service, trustDomain string) []Service {
	compare := func(a, b Service) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
	}
	services := combineEqual(parts, compare, func(s *Service, part Service) {
		s.Namespace, s.Name, s.HostnameRefusal = part.Namespace, part.Name, cmp.Or(s.HostnameRefusal, part.HostnameRefusal)
		s.Since, s.NewestPod = pickLater(s.Since, part.Since), pickLater(s.NewestPod, part.NewestPod)
		s.Ports, s.Problems = append(s.Ports, part.Ports...), append(s.Problems, part.Problems...)
		s.Unlisted = append(s.Unlisted, part.Unlisted...)
		for _, r := range part.Rules {
			if !slices.ContainsFunc(s.Rules, r.Equal) {
				s.Rules = append(s.Rules, r)
			}
		}
		for _, c := range part.Keys {
			if !slices.ContainsFunc(s.Keys, c.Equal) {
				s.Keys = append(s.Keys, c)
			}
		}
	})
	for i, s := range services {
		services[i].Ports = mergePorts(s.Ports, s.Rules, trustDomain)
		if len(s.Unlisted) > 0 {
			services[i].Unlisted = mergeUnlisted(s.Unlisted)
		}
	}
	return services
}

func mergeUnlisted(parts []Unlisted) []Unlisted {
	return combineEqual(parts, func(a, b Unlisted) int { return cmp.Compare(a.Caller.ID, b.Caller.ID) }, func(u *Unlisted, part Unlisted) {
		u.Caller, u.Refused = part.Caller, u.Refused+part.Refused
	})
}

func mergePorts(parts []Port, rules []Rules, trustDomain string) []Port {
	ports := combineEqual(parts, func(a, b Port) int { return cmp.Compare(a.Number, b.Number) }, func(p *Port, part Port) {
		p.Undeclared = part.Undeclared && (p.Undeclared || p.Number == 0) // p is zero before its first part
		p.Number, p.IsTCP, p.Callers = part.Number, p.IsTCP || part.IsTCP, append(p.Callers, part.Callers...)
		p.Plaintext, p.Incomplete = p.Plaintext+part.Plaintext, p.Incomplete || part.Incomplete
		for _, l := range part.RateLimits {
			if !slices.Contains(p.RateLimits, l) {
				p.RateLimits = append(p.RateLimits, l)
			}
		}
		for _, pair := range part.Pairs {
			if !slices.Contains(p.Pairs, pair) {
				p.Pairs = append(p.Pairs, pair)
			}
		}
		if len(part.Uncarried) > 0 {
			p.Uncarried = sortDistinct(append(p.Uncarried, part.Uncarried...))
		}
	})
	for i := range ports {
		p := &ports[i]
		p.Entries, p.DryRun = findEntries(rules, p.Number)
		p.Callers = combineEqual(p.Callers, compareCallers, func(s *Seen, part Seen) {
			s.Caller, s.Pod, s.Open = part.Caller, cmp.Or(s.Pod, part.Pod), s.Open || part.Open
			s.PodJoined = pickLater(s.PodJoined, part.PodJoined)
			s.Passed, s.Refused = s.Passed+part.Passed, s.Refused+part.Refused
			s.Limited, s.WouldBeLimited = s.Limited+part.Limited, s.WouldBeLimited+part.WouldBeLimited
			s.LastPassed, s.LastRefused = pickLater(s.LastPassed, part.LastPassed), pickLater(s.LastRefused, part.LastRefused)
			s.Undated = s.Undated || part.Undated || part.Passed > 0 && part.LastPassed.IsZero() || part.Refused > 0 && part.LastRefused.IsZero()
			s.Captured, s.PlaintextFrom = s.Captured || part.Captured, append(s.PlaintextFrom, part.PlaintextFrom...)
			slices.SortFunc(s.PlaintextFrom, netip.Addr.Compare)
			s.PlaintextFrom = slices.Compact(s.PlaintextFrom)
			s.RawTCP, s.Trials = s.RawTCP || part.RawTCP, mergeTrials(append(s.Trials, part.Trials...))
		})
		for j := range p.Callers {
			p.judgeCaller(&p.Callers[j], rules, trustDomain)
		}
	}
	return ports
}

// compareCallers puts identities first, because their address is zero.
func compareCallers(a, b Seen) int {
	return cmp.Or(a.Caller.Address.Compare(b.Caller.Address), cmp.Compare(a.Caller.ID, b.Caller.ID))
}

// combineEqual returns one value for each group of equal parts, in order. add adds a part to its group's value, which
// starts as zero.
func combineEqual[T any](parts []T, compare func(a, b T) int, add func(sum *T, part T)) []T {
	out := []T{}
	for _, part := range slices.SortedStableFunc(slices.Values(parts), compare) {
		if len(out) == 0 || compare(out[len(out)-1], part) != 0 {
			out = append(out, *new(T))
		}
		add(&out[len(out)-1], part)
	}
	return out
}

func sortDistinct(names []string) []string {
	return slices.Compact(slices.Sorted(slices.Values(names)))
}

func pickLater(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
