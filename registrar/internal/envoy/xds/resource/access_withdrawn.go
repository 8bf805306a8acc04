package resource

import "slices"

// IsWithdrawn reports whether one of the pod's filters belongs to the chain of an export that the pod no longer has.
func IsWithdrawn(p Pod, name string) bool {
	s, ok := parseAccessScope(name)
	return ok && s.pod == p.ID && p.isForPeer(s) && !slices.ContainsFunc(p.Exports, func(e Export) bool {
		return e.Port == s.port && e.TrustDomain == s.clients && e.IsKube() == s.isTarget
	})
}
