package expect

import (
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/scripts/harness/answer"
)

// afterSeconds returns the time at an offset from the start of the test timeline.
func afterSeconds(seconds float64) time.Time {
	return time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC).Add(time.Duration(seconds * float64(time.Second)))
}

// newRolloutTimeline returns a service with three successive pods. Pod "new" replaces "old", adds port 9090 and
// makes it the default. Pod "last" removes that port again. The window is one second.
func newRolloutTimeline() Timeline {
	return Timeline{Window: time.Second, Spans: []Span{
		{Pod: "old", Version: "1", Default: 8080, Ports: []uint16{8080, 5432}, From: afterSeconds(0), To: afterSeconds(20)},
		{Pod: "new", Version: "2", Default: 9090, Ports: []uint16{8080, 9090, 5432}, From: afterSeconds(10), To: afterSeconds(40)},
		{Pod: "last", Version: "1", Default: 8080, Ports: []uint16{8080, 5432}, From: afterSeconds(30)},
	}}
}

// If Span.Reachable is set, the pod may respond from that time on, but not earlier.
func TestCheckReachable(t *testing.T) {
	t.Parallel()
	timeline := newRolloutTimeline()
	timeline.Spans[1].Reachable = afterSeconds(7)
	for end, want := range map[float64]Verdict{6.9: WrongLanding, 7.1: Good} {
		call := answer.Call{Kind: "http", Asked: 9090, Begin: afterSeconds(6), End: afterSeconds(end), Pod: "new", Version: "2", Port: 9090, Outcome: answer.Answered}
		if got, reason := timeline.Check(call); got != want {
			t.Errorf("an answer at %v: %v (%s), want %v", end, got, reason, want)
		}
	}
}

// A pod may respond until its deletion has finished or the window has passed, whichever is later.
func TestCheckGone(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		gone, begin float64
		want        Verdict
	}{{23, 22.9, Good}, {23, 23.1, WrongLanding}, {20.1, 20.9, Good}, {20.1, 21.1, WrongLanding}} {
		timeline := newRolloutTimeline()
		timeline.Spans[0].Gone = afterSeconds(tt.gone)
		call := answer.Call{Kind: "http", Begin: afterSeconds(tt.begin), End: afterSeconds(24), Pod: "old", Version: "1", Port: 8080, Outcome: answer.Answered}
		if got, reason := timeline.Check(call); got != tt.want {
			t.Errorf("%+v: got %v (%s)", tt, got, reason)
		}
	}
}

// For every moment of a rollout, a call's verdict follows from the pods that served the port.
func TestCheck(t *testing.T) {
	t.Parallel()
	from := func(pod, version string, port uint16) answer.Origin {
		return answer.Origin{Pod: pod, Version: version, Port: port}
	}
	tests := []struct {
		name    string
		kind    string
		asked   uint16
		begin   float64
		took    float64
		from    answer.Origin
		outcome answer.Outcome
		want    Verdict
		reason  string
	}{
		{name: "its port", asked: 8080, begin: 5, from: from("old", "1", 8080), want: Good},
		{name: "another port", asked: 9090, begin: 15, from: from("new", "2", 8080), want: WrongLanding, reason: "port 8080 answered"},
		{name: "a pod that listens without advertising", asked: 9090, begin: 15, from: from("old", "1", 9090), want: WrongLanding, reason: "advertises only [8080 5432]"},
		{name: "another service", asked: 8080, begin: 5, from: from("ledger", "1", 8080), want: WrongLanding, reason: "not one of the service"},
		{name: "another version", asked: 8080, begin: 5, from: from("old", "2", 8080), want: WrongLanding, reason: `has version "1"`},
		{name: "nobody", asked: 8080, begin: 5, want: WrongLanding, reason: "names no pod"},

		{name: "seen Ready a little late", asked: 9090, begin: 9.2, from: from("new", "2", 9090), want: Good},
		{name: "before it was Ready", asked: 9090, begin: 7, from: from("new", "2", 9090), want: WrongLanding, reason: "only 3s later"},
		{name: "just after its end began", asked: 8080, begin: 20.9, from: from("old", "1", 8080), want: Good},
		{name: "long after its end began", asked: 8080, begin: 22.5, from: from("old", "1", 8080), want: WrongLanding, reason: "2.5s before"},
		{name: "begun in time, finished later", asked: 8080, begin: 20.9, took: 5, from: from("old", "1", 8080), want: Good},

		{name: "the default of the old pods", begin: 5, from: from("old", "1", 8080), want: Good},
		{name: "either default while both run", begin: 15, from: from("new", "2", 9090), want: Good},
		{name: "the old default on a new pod while both run", begin: 15, from: from("new", "2", 8080), want: Good},
		{name: "the old default once it is nobody's", begin: 25, from: from("new", "2", 8080), want: WrongLanding, reason: "was no pod's default"},
		{name: "the new default before anybody has it", begin: 5, from: from("old", "1", 9090), want: WrongLanding, reason: "was no pod's default"},

		{name: "refused while no pod has the port", asked: 9090, begin: 5, outcome: answer.Refused, want: Excused},
		{name: "refused just after the first has it", asked: 9090, begin: 10.9, outcome: answer.Refused, want: Excused},
		{name: "refused while a pod has it", asked: 9090, begin: 12, outcome: answer.Refused, want: Failure},
		{name: "refused as the last one ends", asked: 9090, begin: 38.9, took: 0.2, outcome: answer.Refused, want: Excused},
		{name: "refused while one pod replaces another", asked: 8080, begin: 18.9, took: 0.2, outcome: answer.Refused, want: Failure},
		{name: "refused without a port", begin: 5, outcome: answer.Refused, want: Failure},
		{name: "reset while no pod has the port", asked: 9090, begin: 5, outcome: answer.Reset, want: Reset},
		{name: "a time-out while no pod has the port", asked: 9090, begin: 5, outcome: answer.Failed, want: Failure},

		{name: "a connection that ends with its pod", kind: "tcp held", asked: 5432, begin: 5, took: 16, from: from("old", "1", 5432), outcome: answer.Reset, want: Excused},
		{name: "a connection that ends before its pod", kind: "tcp held", asked: 5432, begin: 5, took: 10, from: from("old", "1", 5432), outcome: answer.Reset, want: Reset},
		{name: "a connection that is closed as the last pod ends", kind: "tcp", asked: 9090, begin: 40.1, outcome: answer.Reset, want: Excused},
		{name: "a connection that is closed long after the last pod", kind: "tcp", asked: 9090, begin: 41.1, outcome: answer.Reset, want: Reset},
		{name: "a connection that is closed while another pod serves", kind: "tcp", asked: 8080, begin: 20.1, outcome: answer.Reset, want: Reset},
		{name: "a stream that ends with its pod", kind: "grpc stream", asked: 8080, begin: 5, took: 16, from: from("old", "1", 8080), outcome: answer.Reset, want: Reset},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			call := answer.Call{Kind: tt.kind, Asked: tt.asked, Begin: afterSeconds(tt.begin), End: afterSeconds(tt.begin + tt.took), Origin: tt.from, Outcome: tt.outcome}
			if call.Outcome == "" {
				call.Outcome = answer.Answered
			}
			got, reason := newRolloutTimeline().Check(call)
			if got != tt.want || !strings.Contains(reason, tt.reason) {
				t.Errorf("got %v (%s), want %v (%s)", got, reason, tt.want, tt.reason)
			}
		})
	}
}
