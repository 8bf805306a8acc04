package fairshare

import (
	"cmp"
	"slices"
)

// FindLevel returns the highest limit for each of the amounts with which their sum fits into total. It is total if they fit without one.
func FindLevel(amounts []int, total int) int {
	free := total
	for i, amount := range slices.Sorted(slices.Values(amounts)) {
		if level := free / (len(amounts) - i); amount > level {
			return level
		}
		free -= amount
	}
	return total
}

// Claim is an amount that a namespace needs as a whole.
type Claim struct {
	Namespace string
	Amount    int
}

// Verdict says whether a claim fits.
type Verdict uint8

// The verdicts.
const (
	Fits Verdict = iota
	OverShare
	OverTotal
)

// Admit adds the claims that fit, and returns the verdict for each. It first fills each namespace's share in the order of claims.
// It then fills the total from all shares evenly, so that only the namespaces that use the most can lose a claim to it. A claim
// that does not fit takes nothing from other namespaces.
func (u *Usage) Admit(claims []Claim, share, total int) []Verdict {
	type candidate struct {
		index int
		// level is what the namespace holds with this claim.
		level int
	}
	var candidates []candidate
	verdicts, added := make([]Verdict, len(claims)), map[string]int{}
	for i, c := range claims {
		level := u.Held(c.Namespace) + added[c.Namespace] + c.Amount
		if level > share {
			verdicts[i] = OverShare
			continue
		}
		added[c.Namespace] += c.Amount
		candidates = append(candidates, candidate{i, level})
	}
	slices.SortStableFunc(candidates, func(a, b candidate) int { return cmp.Compare(a.level, b.level) })
	for _, candidate := range candidates {
		if c := claims[candidate.index]; u.total+c.Amount <= total {
			u.Add(c.Namespace, c.Amount)
		} else {
			verdicts[candidate.index] = OverTotal
		}
	}
	return verdicts
}
