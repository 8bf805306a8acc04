package explain

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Balancing holds the balancing annotations of the called port, as the caller's node knows them.
type Balancing struct {
	Algorithm annotation.Algorithm `json:"algorithm"`
	// SlowStart is the Service's slow start, or else the longest among its pods.
	SlowStart  time.Duration `json:"slowStart,omitempty"`
	EjectAfter uint32        `json:"ejectAfter,omitempty"`
	// RawTCP is set if Algorithm and EjectAfter have no effect.
	RawTCP bool `json:"rawTCP,omitempty"`
	// Sticky is set if the annotations ask for sticky sessions, even if they have no effect on this call.
	Sticky model.Stickiness `json:"sticky,omitzero"`
	// Starting are the pods in their slow start.
	Starting []StartingPod `json:"starting,omitempty"`
	// Ejected names the pods that Envoy has ejected for this call. Unobserved is why they are not known.
	Ejected    []string `json:"ejected,omitempty"`
	Unobserved string   `json:"unobserved,omitempty"`
	// Invalid describes the entries of the Service's annotations that are ignored.
	Invalid []string `json:"invalid,omitempty"`
}

// StartingPod is a pod in its slow start.
type StartingPod struct {
	Name string `json:"name"`
	// Percent is its current share of its full weight.
	Percent uint32 `json:"percent"`
}

// describeBalancing never fails, because a port keeps some of its pods whatever the settings are.
func describeBalancing(f Facts, t callTarget) finding {
	if f.Balancing == nil {
		return finding{}
	}
	b := *f.Balancing
	if t.selectsPods() {
		b.Unobserved = "the request selects a subset, which has its own ejections"
	}
	s, settings := finding{step: "balancing"}, []string{string(b.Algorithm)}
	if b.RawTCP {
		settings[0] = string(annotation.RoundRobin)
	}
	if b.RawTCP && (b.Algorithm == annotation.LeastRequest || b.EjectAfter > 0) {
		s.notes = append(s.notes, "the port is raw TCP, so least-request and ejection do not apply")
	}
	if s.notes = append(s.notes, b.describeStickiness()...); b.Sticky.Applies() {
		settings[0] = "sticky by " + b.Sticky.Key
	} else if b.SlowStart > 0 {
		settings = append(settings, "slow start over "+b.SlowStart.String())
	}
	if b.EjectAfter > 0 && !b.RawTCP {
		settings = append(settings, "ejection after "+status.FormatCount(int(b.EjectAfter), "consecutive failure"))
		s.notes = append(s.notes, b.describeEjected(f.Node))
	}
	var starting []string
	for _, p := range b.Starting {
		starting = append(starting, fmt.Sprintf("%s (%d%% of its weight)", p.Name, p.Percent))
	}
	if len(starting) > 0 {
		s.notes = append(s.notes, "in slow start: "+status.JoinNames(starting))
	}
	if len(b.Ejected)+len(b.Invalid) > 0 || b.Sticky.Limit != "" {
		s.result = warned
	}
	s.text, s.notes = strings.Join(settings, ", "), append(s.notes, b.Invalid...)
	return s
}

// describeStickiness returns the notes on a sticky value.
func (b Balancing) describeStickiness() (notes []string) {
	if cause, fix := b.Sticky.DescribeLimit(); cause != "" {
		notes = append(notes, cause+": "+fix)
	}
	if !b.Sticky.Applies() {
		return notes
	}
	without := "requests without it go to random pods"
	if key, _ := b.Algorithm.SessionKey(); key.SetsCookie {
		without = "the mesh sets it if a request lacks it"
	}
	notes = append(notes, "each value keeps its pod, so uneven load is expected; "+without)
	if b.SlowStart > 0 {
		notes = append(notes, "slow start does not apply to a sticky port")
	}
	return notes
}

// isEjected reports whether the caller's Envoy is known to have ejected the pod for this call.
func isEjected(f Facts, t callTarget, pod string) bool {
	return f.Balancing != nil && !t.selectsPods() && slices.Contains(f.Balancing.Ejected, pod)
}

// countAvoided returns how many of the ejected pods get no calls. Envoy calls them again if no other pod remains.
func countAvoided(ejected, assigned int) int {
	if ejected == assigned {
		return 0
	}
	return ejected
}

// formatEjected returns the suffix of a count of pods that omits this many ejected ones.
func formatEjected(count int) string {
	if count == 0 {
		return ""
	}
	return fmt.Sprintf(", %d ejected", count)
}

func (b Balancing) describeEjected(node string) string {
	switch {
	case b.Unobserved != "":
		return "cannot tell which pods are ejected: " + b.Unobserved
	case len(b.Ejected) == 0:
		return "no pod is ejected on " + node + " now"
	}
	return "ejected on " + node + " now: " + status.JoinNames(b.Ejected)
}
