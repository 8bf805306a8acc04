package annotation

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/api/port"
)

// The limits of the balancing keys.
const (
	// MaxSlowStart is the longest slow start.
	MaxSlowStart = time.Hour
	// MaxEjectAfter is the highest number of consecutive failures.
	MaxEjectAfter = 1000
)

// Algorithm is a value of KeyLoadBalancing: one of the constants, or a sticky value that has a SessionKey.
type Algorithm string

// The algorithms.
const (
	RoundRobin   Algorithm = "round-robin"
	LeastRequest Algorithm = "least-request"
)

// The values for "off", which overrides a setting with a lower precedence.
const (
	slowStartOff time.Duration = -1
	ejectionOff                = math.MaxInt32
)

// Balancing says how callers choose among the pods of one port. The zero value sets nothing.
type Balancing struct {
	algorithm  Algorithm
	slowStart  time.Duration
	ejectAfter int32
	// sticky overrides algorithm, which remains for mesh hostnames.
	sticky Algorithm
}

// Algorithm returns the load balancing algorithm.
func (b Balancing) Algorithm() Algorithm { return cmp.Or(b.sticky, b.algorithm, RoundRobin) }

// IsSticky reports whether the algorithm has a SessionKey.
func (b Balancing) IsSticky() bool { return b.sticky != "" }

// WithoutStickiness returns the settings that apply where sticky sessions do not, as on a mesh hostname.
func (b Balancing) WithoutStickiness() Balancing {
	b.sticky = ""
	return b
}

// SlowStart returns how long after becoming Ready a pod gets its full share, or 0.
func (b Balancing) SlowStart() time.Duration { return max(b.slowStart, 0) }

// EjectAfter returns the number of consecutive failures that eject a pod, or 0 if none do.
func (b Balancing) EjectAfter() uint32 {
	if b.ejectAfter == ejectionOff {
		return 0
	}
	return uint32(b.ejectAfter)
}

// HasKey reports whether one of the balancing keys gives b a value, even if that value is the default.
func (b Balancing) HasKey(key string) bool {
	switch key {
	case KeyLoadBalancing:
		return b.algorithm != "" || b.sticky != ""
	case KeySlowStart:
		return b.slowStart != 0
	}
	return key == KeyEjectAfter && b.ejectAfter != 0
}

// Equal reports whether b and other set the same values.
func (b Balancing) Equal(other Balancing) bool { return b == other }

// NeedsHTTP reports whether b has a setting that does not apply to raw TCP.
func (b Balancing) NeedsHTTP() bool { return b.Algorithm() != RoundRobin || b.EjectAfter() > 0 }

// Or returns b, with the settings that it lacks taken from fallback.
func (b Balancing) Or(fallback Balancing) Balancing {
	if b.algorithm == "" {
		b.sticky = cmp.Or(b.sticky, fallback.sticky)
	}
	return Balancing{cmp.Or(b.algorithm, fallback.algorithm), cmp.Or(b.slowStart, fallback.slowStart), cmp.Or(b.ejectAfter, fallback.ejectAfter), b.sticky}
}

// Merge combines the settings of two pods of a port, in any order. A pod without a setting leaves it to the other pod.
// Otherwise a sticky value wins, because a pod may depend on it, and then round robin. So do the later ejection and the longer
// slow start.
func (b Balancing) Merge(other Balancing) Balancing {
	return Balancing{max(b.algorithm, other.algorithm), max(b.slowStart, other.slowStart), max(b.ejectAfter, other.ejectAfter), max(b.sticky, other.sticky)}
}

// PortBalancing holds the settings of a pod or a Service by port. The key 0 stands for all other ports.
type PortBalancing map[uint16]Balancing

// Find returns the settings of a port.
func (m PortBalancing) Find(number uint16) Balancing { return m[number].Or(m[0]) }

// IsSticky reports whether any port is sticky.
func (m PortBalancing) IsSticky() bool {
	for _, b := range m {
		if b.IsSticky() {
			return true
		}
	}
	return false
}

func balancingKeys() []string { return []string{KeyLoadBalancing, KeySlowStart, KeyEjectAfter} }

// SelectBalancing returns the annotations that ParseBalancing reads, or nil if there are none.
func SelectBalancing(annotations map[string]string) (selected map[string]string) {
	for _, key := range balancingKeys() {
		if value, ok := annotations[key]; ok {
			if selected == nil {
				selected = map[string]string{}
			}
			selected[key] = value
		}
	}
	return selected
}

// ParseBalancing reads the balancing keys of a pod or a Service. It returns the valid entries even if others are invalid.
// Parse ignores these keys, because a mistake in tuning must not keep a pod from starting.
func ParseBalancing(annotations map[string]string) (valid PortBalancing, invalid Errors) {
	return parseBalancing(annotations, func(uint16) bool { return true })
}

// ParseServiceBalancing is like ParseBalancing for a Service with these TCP ports. An entry for another port is invalid.
func ParseServiceBalancing(annotations map[string]string, ports []uint16) (valid PortBalancing, invalid Errors) {
	return parseBalancing(annotations, func(number uint16) bool { return slices.Contains(ports, number) })
}

func parseBalancing(annotations map[string]string, hasPort func(uint16) bool) (valid PortBalancing, invalid Errors) {
	p := &parser{annotations: annotations}
	for _, key := range balancingKeys() {
		if _, ok := annotations[key]; !ok {
			continue
		}
		parse := func(text string) (Balancing, string) { return parseSetting(key, text) }
		for number, b := range (portValues[Balancing]{parseValue: parse, hasPort: hasPort, noun: "value"}).read(p, key) {
			if valid == nil {
				valid = PortBalancing{}
			}
			valid[number] = valid[number].Or(b)
		}
	}
	return valid, p.errs
}

// parseSetting reads the value of one entry. If it is invalid, fix is not empty.
func parseSetting(key, value string) (b Balancing, fix string) {
	if key == KeyLoadBalancing {
		return parseAlgorithm(value) // a cookie's name keeps its case
	}
	switch value = lowerASCII(value); {
	case key == KeySlowStart && value == "off":
		b.slowStart = slowStartOff
	case key == KeySlowStart:
		var err error
		if b.slowStart, err = time.ParseDuration(value); err != nil || b.slowStart < time.Second || b.slowStart > MaxSlowStart {
			fix = `write 1s to 1h, as in "30s" or "8080=2m", or "off"`
		}
	case value == "off":
		b.ejectAfter = ejectionOff
	default:
		n, err := port.ParseNumber(value) // it rejects 0, signs and leading zeros
		if b.ejectAfter = int32(n); err != nil || n > MaxEjectAfter {
			fix = `write 1-1000 failures, as in "5" or "8080=5", or "off"`
		}
	}
	return b, fix
}
