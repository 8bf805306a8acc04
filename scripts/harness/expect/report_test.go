package expect

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/answer"
)

// A report is an error if any call was unexpected, and void if too many began late.
func TestReport(t *testing.T) {
	t.Parallel()
	good := answer.Call{
		Kind: "http", Asked: 8080, Due: afterSeconds(5), Begin: afterSeconds(5), End: afterSeconds(5.02),
		Pod: "old", Version: "1", Port: 8080, Outcome: answer.Answered,
	}
	late, excused, wrong := good, good, good
	late.Begin, late.End = afterSeconds(6), afterSeconds(6.01)
	excused.Asked, excused.Origin, excused.Outcome = 9090, answer.Origin{}, answer.Refused
	wrong.Kind, wrong.Asked, wrong.Port = "grpc", 9090, 9090
	tests := []struct {
		name  string
		add   []answer.Call
		void  bool
		want  string // of the error
		table string
	}{
		{name: "all expected", add: []answer.Call{excused}, table: "all    101                  1               0       0               0    20 ms"},
		{name: "one late call", add: []answer.Call{late}, table: "late calls: 1 at 03:04:10\n"},
		{name: "two late calls", add: []answer.Call{late, late}, void: true, want: "2 of 102 calls began more than 250ms late"},
		{name: "two late calls and a wrong port", add: []answer.Call{late, late, wrong}, want: "1 of 103 calls were unexpected"},
		{name: "a wrong landing", add: []answer.Call{wrong}, want: "1 of 101 calls were unexpected", table: "wrong landing grpc to port 9090 from 03:04:10.000, 20ms old:9090: the pod advertises only [8080 5432]"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			r := NewReport(newRolloutTimeline())
			for range 100 {
				r.Add(good)
			}
			for _, c := range tt.add {
				r.Add(c)
			}
			err := r.Err()
			if (err == nil) != (tt.want == "") || err != nil && !strings.Contains(err.Error(), tt.want) || IsVoid(err) != tt.void {
				t.Errorf("error %v, want %q, void %v", err, tt.want, tt.void)
			}
			if r.First().IsZero() == strings.Contains(tt.want, "unexpected") {
				t.Errorf("the first unexpected call ended at %v", r.First())
			}
			if !strings.Contains(r.String(), tt.table) {
				t.Errorf("the table has no %q:\n%s", tt.table, r)
			}
		})
	}
	if err := NewReport(newRolloutTimeline()).Err(); err == nil || IsVoid(err) {
		t.Errorf("without calls: %v, want a failure", err)
	}
}

// newCall returns a call with these times in seconds.
func newCall(due, begin, end float64) answer.Call {
	return answer.Call{Kind: "http", Due: afterSeconds(due), Begin: afterSeconds(begin), End: afterSeconds(end)}
}

// A late run is void only if a stall explains each of its failures.
func TestFailuresInLateRun(t *testing.T) {
	t.Parallel()
	late, during := newCall(5, 6, 6.01), newCall(4.9, 4.9, 6.1)
	for _, tt := range []struct {
		name   string
		failed []answer.Call
		void   bool
	}{
		{"during the stall", []answer.Call{during}, true},
		{"delayed by the stall", []answer.Call{late, newCall(5.9, 6.01, 6.5)}, true},
		{"before the stall", []answer.Call{newCall(4, 4, 4.9)}, false},
		{"after the stall", []answer.Call{newCall(6.1, 6.1, 6.2)}, false},
		{"open until long after the stall", []answer.Call{newCall(1, 1, 11)}, false},
		{"during and after the stall", []answer.Call{during, newCall(9, 9, 9.1)}, false},
	} {
		for _, verdict := range []Verdict{Reset, Failure} {
			r := NewReport(Timeline{})
			for _, c := range tt.failed {
				r.Count(c, verdict, "")
			}
			r.Count(late, Good, "")
			if err := r.Err(); err == nil || IsVoid(err) != tt.void {
				t.Errorf("%s %s: %v, want void %t", verdict, tt.name, err, tt.void)
			}
		}
	}
}

// A run in which all 100 calls failed and two began late fails, even if the stall covers all of them.
func TestAllCallsFailInLateRun(t *testing.T) {
	t.Parallel()
	r := NewReport(Timeline{})
	for _, c := range append(slices.Repeat([]answer.Call{newCall(5, 5, 6)}, 98), newCall(5, 6, 6), newCall(5, 6, 6)) {
		r.Count(c, Failure, "")
	}
	if err := r.Err(); err == nil || err.Error() != "100 of 100 calls were unexpected" {
		t.Errorf("got %v, want 100 unexpected calls", err)
	}
}

// An allowance accepts only that many failures, and neither a wrong landing nor a missed rate.
func TestErrAllowing(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		verdicts []Verdict
		delay    float64 // of the run's only good call
		want     string
	}{
		{[]Verdict{Reset, Failure}, 0, "<nil>"},
		{[]Verdict{Reset, Failure, Failure}, 0, "3 of 4 calls were unexpected"},
		{[]Verdict{WrongLanding}, 0, "1 of 2 calls were unexpected"},
		{[]Verdict{Failure}, 1, "void: 1 of 2 calls began more than 250ms late, and 1 failed"},
	} {
		r := NewReport(Timeline{})
		r.Count(newCall(5-tt.delay, 5, 5), Good, "")
		for _, verdict := range tt.verdicts {
			r.Count(newCall(9, 9, 9), verdict, "")
		}
		if got := fmt.Sprint(r.ErrAllowing(2)); !strings.HasPrefix(got, tt.want) {
			t.Errorf("%v: got %s, want %s", tt.verdicts, got, tt.want)
		}
	}
}
