// Package fairshare divides a fixed total among namespaces. While there is room, a namespace can use any amount. When
// the total is reached, the namespace that holds the most gives way.
package fairshare

import "iter"

// Usage counts how much of a total each namespace holds. The zero value is empty. It is not safe for concurrent use.
type Usage struct {
	// held has no zeros.
	held  map[string]int
	total int
}

// Add changes what a namespace holds. amount is negative for a release.
func (u *Usage) Add(namespace string, amount int) {
	if u.held == nil {
		u.held = map[string]int{}
	}
	u.total += amount
	if u.held[namespace] += amount; u.held[namespace] == 0 {
		delete(u.held, namespace)
	}
}

// Held returns what a namespace holds.
func (u *Usage) Held(namespace string) int { return u.held[namespace] }

// Total returns what all namespaces hold.
func (u *Usage) Total() int { return u.total }

// ListHolding iterates over the namespaces that hold at least amount, in any order.
func (u *Usage) ListHolding(amount int) iter.Seq2[string, int] {
	return func(yield func(string, int) bool) {
		for namespace, held := range u.held {
			if held >= amount && !yield(namespace, held) {
				return
			}
		}
	}
}

// IsBelowEqualPart reports whether a namespace holds less than it would if limit were divided equally among it and the
// other holders. It replaces FindDonor for units that cannot be taken away, but are released soon.
func (u *Usage) IsBelowEqualPart(namespace string, limit int) bool {
	held := u.held[namespace]
	return held == 0 || held < limit/len(u.held)
}

// FindDonor returns the namespace that must give up one unit for the taker. There is none if the taker would then hold
// more than the donor, because the two would take the unit from each other forever.
func (u *Usage) FindDonor(taker string) (donor string, ok bool) {
	most := 0
	for namespace, held := range u.ListHolding(u.held[taker] + 2) {
		if held > most || held == most && namespace < donor {
			donor, most = namespace, held
		}
	}
	return donor, most > 0
}
