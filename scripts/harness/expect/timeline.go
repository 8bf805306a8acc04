package expect

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/scripts/harness/answer"
)

// Span is a period during which a Ready pod advertises the same ports.
type Span struct {
	Pod, Version string
	// Default is the pod's default port, one of Ports.
	Default uint16
	Ports   []uint16
	// Reachable is the earliest time at which a caller may reach the pod. If it is zero, From minus
	// Timeline.Window is used.
	Reachable time.Time
	// From is when the pod became Ready with these ports. To is when it stopped being Ready,
	// began to terminate or got other ports; zero if none of this has happened.
	From, To time.Time
	// Gone is when a deletion that began at To had finished, or zero. A caller may reach the pod until then, even if that is later
	// than To plus Timeline.Window.
	Gone time.Time
}

// Timeline holds the spans of all pods of one service.
type Timeline struct {
	Spans []Span
	// Window is how long callers may still see the old state after a change. Callers may also see the new state up
	// to Window early, because the test can observe a change later than the mesh does. A pod is therefore required
	// to respond only from From+Window to To-Window.
	Window time.Duration
}

// Verdict is what a call shows about the mesh.
type Verdict int

const (
	// Good means that a correct pod responded on the correct port.
	Good Verdict = iota
	// Excused is an expected failure: no pod served the port, or a TCP connection was closed because its pod
	// terminated.
	Excused
	// WrongLanding means that the call reached a pod that did not serve the port at that time.
	WrongLanding
	// Reset means that a connection or stream was closed unexpectedly.
	Reset
	// Failure is any other failure while a pod served the port.
	Failure
)

// String returns the verdict as the report names it.
func (v Verdict) String() string {
	return [...]string{Good: "good", Excused: "expected failure", WrongLanding: "wrong landing", Reset: "reset", Failure: "failure"}[v]
}

// Check returns the verdict on a call, with the reason if it is neither Good nor Excused.
func (t Timeline) Check(c answer.Call) (Verdict, string) {
	if c.Pod != "" {
		if reason := t.explainWrongLanding(c); reason != "" {
			return WrongLanding, reason
		}
	}
	switch {
	case c.Outcome == answer.Answered && c.Pod == "":
		return WrongLanding, "the answer names no pod"
	case c.Outcome == answer.Answered:
		return Good, ""
	case t.endedWithPod(c), t.closedWithPort(c):
		return Excused, ""
	case c.Outcome == answer.Reset:
		return Reset, c.Error // even if no pod serves the port, which requires a clean rejection
	case c.Outcome == answer.Refused && !t.isServed(c.Asked, c.Begin, c.End):
		return Excused, ""
	}
	return Failure, c.Error
}

// explainWrongLanding returns why the pod that responded should not have received the call, or "".
func (t Timeline) explainWrongLanding(c answer.Call) string {
	if c.Asked != 0 && c.Port != c.Asked {
		return fmt.Sprintf("port %d answered", c.Port)
	}
	if c.Asked == 0 && !t.isDefault(c.Port, c.Begin, c.End) {
		return fmt.Sprintf("port %d answered, which was no pod's default", c.Port)
	}
	reason := "the pod is not one of the service"
	for _, s := range t.Spans {
		if s.Pod != c.Pod {
			continue
		}
		switch {
		case s.Version != c.Version:
			reason = fmt.Sprintf("the pod has version %q", s.Version)
		case !slices.Contains(s.Ports, c.Port):
			reason = fmt.Sprintf("the pod advertises only %v", s.Ports)
		case c.End.Before(t.reachableFrom(s)):
			reason = fmt.Sprintf("the pod began to serve the port only %v later", s.From.Sub(c.End).Round(time.Millisecond))
		case !s.To.IsZero() && c.Begin.After(t.reachableUntil(s)):
			reason = fmt.Sprintf("the pod had stopped serving the port %v before", c.Begin.Sub(s.To).Round(time.Millisecond))
		default:
			return ""
		}
	}
	return reason
}

// isEverAdvertised reports whether the call reached the requested port, and the pod advertises that port at any
// time.
func (t Timeline) isEverAdvertised(c answer.Call) bool {
	return (c.Asked == 0 || c.Asked == c.Port) && slices.ContainsFunc(t.Spans, func(s Span) bool {
		return s.Pod == c.Pod && s.Version == c.Version && slices.Contains(s.Ports, c.Port)
	})
}

// reachableFrom returns the earliest time at which a caller may reach the pod.
func (t Timeline) reachableFrom(s Span) time.Time {
	if s.Reachable.IsZero() {
		return s.From.Add(-t.Window)
	}
	return s.Reachable
}

// reachableUntil returns the latest time at which a caller may reach a pod that has stopped serving.
func (t Timeline) reachableUntil(s Span) time.Time {
	if until := s.To.Add(t.Window); until.After(s.Gone) {
		return until
	}
	return s.Gone
}

// isDefault reports whether port was the default of any pod that served between begin and end, extended by Window
// on both sides.
func (t Timeline) isDefault(port uint16, begin, end time.Time) bool {
	return slices.ContainsFunc(t.Spans, func(s Span) bool {
		return s.Default == port && !end.Before(t.reachableFrom(s)) && (s.To.IsZero() || !begin.After(t.reachableUntil(s)))
	})
}

// endedWithPod reports whether a TCP connection was closed because its pod terminated. It excludes connections
// opened after callers should have stopped using the pod.
func (t Timeline) endedWithPod(c answer.Call) bool {
	return strings.HasPrefix(c.Kind, "tcp") && c.Pod != "" && slices.ContainsFunc(t.Spans, func(s Span) bool {
		return s.Pod == c.Pod && !s.To.IsZero() && !c.End.Before(s.To) && !c.Begin.After(t.reachableUntil(s))
	})
}

// closedWithPort reports whether a TCP connection was closed just as the port's last pod terminated. The mesh may
// have accepted the connection just before it began to refuse connections.
func (t Timeline) closedWithPort(c answer.Call) bool {
	return strings.HasPrefix(c.Kind, "tcp") && c.Pod == "" && c.Outcome == answer.Reset && !t.isServed(c.Asked, c.Begin, c.End) &&
		slices.ContainsFunc(t.Spans, func(s Span) bool {
			return slices.Contains(s.Ports, c.Asked) && !s.To.IsZero() && !c.Begin.Before(s.To.Add(-t.Window)) && !c.Begin.After(t.reachableUntil(s))
		})
}

// isServed reports whether at least one pod was required to serve the port at every moment from begin to end. Port
// 0 is the default port.
func (t Timeline) isServed(port uint16, begin, end time.Time) bool {
	for !begin.After(end) {
		next := begin
		for _, s := range t.Spans {
			if (port == 0 || slices.Contains(s.Ports, port)) && !begin.Before(s.From.Add(t.Window)) {
				if s.To.IsZero() {
					return true
				}
				if until := s.To.Add(-t.Window); until.After(next) {
					next = until
				}
			}
		}
		if next.Equal(begin) {
			return false
		}
		begin = next
	}
	return true
}
