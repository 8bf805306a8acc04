package annotation

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/port"
)

// MaxRate is the highest rate limit, in requests per second.
const MaxRate = 1_000_000

// The values of RateLimit.Caller that are not identities.
const (
	// AllCallers limits the requests of all callers together.
	AllCallers access.Identity = ""
	// EachCaller limits every identity that no entry names.
	EachCaller access.Identity = "each"
)

const wordDryRun = "dry-run"

// RateLimit is one entry of KeyRateLimit, such as "8080 each=50".
type RateLimit struct {
	Port uint16 `json:"port"`
	// Caller is AllCallers, EachCaller, or one identity without a wildcard.
	Caller access.Identity `json:"caller,omitempty"`
	// Rate is the number of requests per second for one pod, and also the size of a burst.
	Rate   uint32        `json:"rate"`
	DryRun bool          `json:"dryRun,omitempty"`
	Origin access.Origin `json:"origin,omitzero"`
}

// String returns the entry as it is written in the annotation.
func (l RateLimit) String() string {
	text := strings.TrimSpace(fmt.Sprint(l.Port, " ", l.Caller)) + fmt.Sprint("=", l.Rate)
	if l.DryRun {
		text += " " + wordDryRun
	}
	return text
}

func (l RateLimit) compare(other RateLimit) int {
	return cmp.Or(cmp.Compare(l.Port, other.Port), cmp.Compare(l.Caller, other.Caller), cmp.Compare(strconv.FormatBool(l.DryRun), strconv.FormatBool(other.DryRun)))
}

// RateLimits are the entries of one annotation or one pod, sorted by port and caller.
type RateLimits []RateLimit

// String returns the entries as they are written in the annotation.
func (ls RateLimits) String() string { return joinEntries(ls) }

// Enforced returns the entries by which a port refuses requests.
func (ls RateLimits) Enforced(number uint16) RateLimits {
	return ls.filter(func(l RateLimit) bool { return l.Port == number && !l.DryRun })
}

// Tried returns the entries that a port's dry run evaluates. These are its dry-run entries, followed by the enforced
// entries that they do not replace. The result is empty if the port has no dry run.
func (ls RateLimits) Tried(number uint16) RateLimits {
	tried := ls.filter(func(l RateLimit) bool { return l.Port == number && l.DryRun })
	if len(tried) == 0 {
		return nil
	}
	return append(tried, ls.Enforced(number).filter(func(l RateLimit) bool { return tried.Find(l.Caller) == nil })...)
}

// Find returns the first entry with this value of Caller, or nil.
func (ls RateLimits) Find(caller access.Identity) *RateLimit {
	if i := slices.IndexFunc(ls, func(l RateLimit) bool { return l.Caller == caller }); i >= 0 {
		return &ls[i]
	}
	return nil
}

// ForCaller returns which of a port's Enforced or Tried entries apply to a SPIFFE ID: its own entry or else the entry for
// EachCaller, and then the total. trustDomain is this mesh's trust domain.
func (ls RateLimits) ForCaller(id, trustDomain string) RateLimits {
	own := ls.filter(func(l RateLimit) bool {
		expanded, _ := l.Caller.Expand(trustDomain)
		return l.HasIdentity() && expanded == id
	})
	own = append(own, ls.filter(func(l RateLimit) bool { return l.Caller == EachCaller })...)
	return append(own[:min(len(own), 1)], ls.filter(func(l RateLimit) bool { return l.Caller == AllCallers })...)
}

// HasIdentity reports whether the entry names one caller.
func (l RateLimit) HasIdentity() bool { return l.Caller != AllCallers && l.Caller != EachCaller }

func (ls RateLimits) filter(keep func(RateLimit) bool) (kept RateLimits) {
	for _, l := range ls {
		if keep(l) {
			kept = append(kept, l)
		}
	}
	return kept
}

// CutRateLimitKey returns the service that a Namespace's key for rate limits applies to. ok is false for every other key.
func CutRateLimitKey(key string) (service string, ok bool) { return CutKey(key, KeyRateLimitPrefix) }

// ResolveRateLimits returns a pod's valid rate limits, and the errors of the entries that it ignores. tcpPorts are the
// ports that the pod declares as raw TCP.
//
// For each port, the Namespace's key for the pod's component comes first, then that for its service, and then the pod's key.
// A key's dry-run entries alone leave the next key's enforced entries in force. An invalid entry does not remove any of s.LastLimits.
func ResolveRateLimits(s AccessSource, tcpPorts []uint16) (valid RateLimits, invalid Errors) {
	read := func(annotations map[string]string, origin access.Origin) {
		value, ok := annotations[origin.Key]
		if !ok {
			return
		}
		limits, ignored, errs := parseRateLimits(value, origin, tcpPorts)
		invalid = append(invalid, errs...)
		for _, last := range s.LastLimits {
			isMissing := last.Origin == origin && !last.DryRun && limits.Enforced(last.Port).Find(last.Caller) == nil
			if isMissing && len(limits) < MaxLimitEntries && !slices.Contains(tcpPorts, last.Port) && mayBeForPort(ignored, last.Port) {
				limits = append(limits, last)
			}
		}
		valid = append(valid, limits.filter(func(l RateLimit) bool {
			return len(valid.Enforced(l.Port)) == 0 && (!l.DryRun || len(valid.Tried(l.Port)) == 0)
		})...)
	}
	components, _ := SplitNames(s.Names)
	for _, name := range append(components, s.selectNames(KeyRateLimitPrefix)...) {
		read(s.Namespace, access.Origin{Key: FormatKey(KeyRateLimitPrefix, name), OnNamespace: true})
	}
	read(s.Pod, access.Origin{Key: KeyRateLimit})
	slices.SortFunc(valid, RateLimit.compare)
	return valid, invalid[:min(len(invalid), maxErrors)]
}

// mayBeForPort reports whether one of the invalid entries contains a port's number, or does not start with any port.
func mayBeForPort(entries []string, number uint16) bool {
	return slices.ContainsFunc(entries, func(text string) bool {
		target, _, _ := strings.Cut(text, "=")
		first, _, _ := strings.Cut(target, " ")
		_, err := port.ParseNumber(first)
		numbers := strings.FieldsFunc(text, func(r rune) bool { return !strings.ContainsRune(digits, r) })
		return err != nil || slices.Contains(numbers, strconv.Itoa(int(number)))
	})
}

// ParseRateLimits reads the value of one key. It returns the valid entries even if others are invalid.
func ParseRateLimits(value string, origin access.Origin, tcpPorts []uint16) (valid RateLimits, invalid Errors) {
	valid, _, invalid = parseRateLimits(value, origin, tcpPorts)
	return valid, invalid
}

// parseRateLimits is like ParseRateLimits, and also returns the result of entryList.read.
func parseRateLimits(value string, origin access.Origin, tcpPorts []uint16) (valid RateLimits, ignored []string, invalid Errors) {
	p := &parser{annotations: map[string]string{origin.Key: value}}
	ignored = entryList[RateLimit]{
		parse:     func(text string) (RateLimit, *access.SyntaxError) { return parseRateLimit(text, tcpPorts) },
		continues: continuesRateLimit,
		add: func(text string, l RateLimit) *access.SyntaxError {
			if slices.ContainsFunc(valid, func(other RateLimit) bool { return l.compare(other) == 0 }) {
				return &access.SyntaxError{Text: text, Problem: "repeats an entry", Fix: "list each port and caller once"}
			}
			l.Origin = origin
			valid = append(valid, l)
			return nil
		},
	}.read(p, origin.Key)
	slices.SortFunc(valid, RateLimit.compare)
	return valid, ignored, p.errs
}

// continuesRateLimit also finds "dry-run" after a semicolon or a line break, which would leave the entry before it enforced.
func continuesRateLimit(_, gap, piece string) bool {
	return isBareAfterComma(gap, piece) || !strings.ContainsAny(piece, digits) && mentionsDryRun(piece)
}

// mentionsDryRun reports whether text contains wordDryRun in any spelling.
func mentionsDryRun(text string) bool { return strings.Contains(lowerASCII(text), "dry") }

func parseRateLimit(text string, tcpPorts []uint16) (l RateLimit, err *access.SyntaxError) {
	target, rate, _ := strings.Cut(text, "=")
	number, caller, hasCaller := strings.Cut(target, " ")
	rate, l.DryRun = strings.CutSuffix(lowerASCII(rate), " "+wordDryRun)
	if number == "" || strings.Contains(caller, " ") || rate == "" || strings.Contains(rate, "=") || mentionsDryRun(rate) {
		return l, &access.SyntaxError{Text: text, Problem: "not an entry", Fix: `write "80=500; 80 each=50 dry-run"`}
	}
	if l.Port, err = parseHTTPPort(number, tcpPorts); err != nil {
		return l, err
	}
	if l.Rate = parseInRange(rate, 1, MaxRate); l.Rate == 0 {
		return l, &access.SyntaxError{Text: text, Problem: "invalid rate", Fix: fmt.Sprintf("write 1-%d requests per second, in digits only", MaxRate)}
	}
	l.Caller = parseIdentity(caller)
	if hasCaller && l.Caller != EachCaller && (!l.Caller.IsValid() || strings.HasSuffix(caller, "*")) {
		return l, &access.SyntaxError{Text: caller, Problem: "not one caller", Fix: `write ns/<namespace>/sa/<name> or "each"`}
	}
	return l, nil
}
