package model

import (
	"slices"
	"testing"
)

// explain must agree with the calls. It may be undecided only about a call that the mesh does not carry.
func TestJudgeExplain(t *testing.T) {
	t.Parallel()
	served, denied, aborted := newCall(), newCall(), newCall()
	fail(Aborted)(&aborted)
	fail(Denied)(&denied)
	unlabeled := State{{Label, Front}: Removed}
	for _, test := range []struct {
		name  string
		state State
		calls []Call
		want  []int
	}{
		{"served", nil, []Call{served, served}, []int{0}},
		{"denied", nil, []Call{denied, denied}, []int{2}},
		{"mixed", nil, []Call{served, denied}, []int{0, 1, 2}},
		{"aborted", nil, []Call{aborted, aborted}, []int{2}},
		{"aborted in a sticky session", State{{Balancing, API}: Sticky}, []Call{aborted, aborted}, []int{2}},
		{"aborted beside a spared pod", State{{sparedPod, API}: Enabled}, []Call{aborted, aborted}, []int{0, 1, 2}},
		{"aborted by all pods of one backend", State{{Route, API}: Split, {sparedPod, API}: Enabled}, []Call{aborted, aborted}, []int{2}},
		{"served in plaintext", unlabeled, []Call{served}, []int{0, 1}},
		{"denied in plaintext", unlabeled, []Call{denied}, []int{1, 2}},
	} {
		got := slices.DeleteFunc([]int{-1, 0, 1, 2}, func(status int) bool { return test.state.JudgeExplain(test.calls, status) != "" })
		if !slices.Equal(got, test.want) {
			t.Errorf("%s: the permitted statuses are %v, want %v", test.name, got, test.want)
		}
	}
}

// A fault spares the Ready pods that started after it was set.
func TestReadStateFindsSparedPod(t *testing.T) {
	t.Parallel()
	var h History
	h.UpdatePod(API, "api-1", func(p *Pod) { p.Ready = at(1) })
	h.BeginChange(Key{Fault, "api-1"}, AbortGuest, at(2))(at(2))
	h.UpdatePod(API, "api-2", func(p *Pod) { p.Ready, p.Stopped = at(10), at(20) })
	for now, want := range map[float64]Value{5: Default, 15: Enabled, 25: Default} {
		if s := h.ReadState(at(now)); s.Get(sparedPod, API) != want || s.Get(Fault, API) != AbortGuest {
			t.Errorf("after %v seconds, the state is %v, want a fault and the spared pod %q", now, s, want)
		}
	}
}

// A series shows a limit, a sticky session, an affinity or a split that has no effect.
func TestJudgeSeries(t *testing.T) {
	t.Parallel()
	calls := slices.Repeat([]Call{newCall()}, SeriesLength)
	calls[1].Pod = "api-2"
	for _, state := range []State{{{Limit, API}: SlowGuest}, {{Balancing, API}: Sticky}, {{Affinity, API}: Enabled}, {{Route, API}: Split}} {
		if state.JudgeSeries(calls) == "" {
			t.Errorf("%v permits that two pods of one backend serve all requests", state)
		}
	}
	if got := (State{}).JudgeSeries(calls); got != "" {
		t.Errorf("without settings: %s", got)
	}
}

// check must be healthy without a problem, must name the problem that the model predicts, and must report nothing else.
func TestJudgeCheck(t *testing.T) {
	t.Parallel()
	harmless, faulty := State{{Rule, API}: OnlyMesh, {Limit, API}: Generous}, State{{Fault, API}: AbortGuest}
	for _, test := range []struct {
		state     State
		unhealthy []string
		isAgreed  bool
	}{
		{harmless, nil, true},
		{harmless, []string{"calls"}, false},
		{faulty, []string{"faults"}, true},
		{faulty, []string{"calls"}, false},
		{faulty, []string{"faults", "registry"}, false},
		{faulty, nil, false},
	} {
		if got := test.state.JudgeCheck(test.unhealthy); (got == "") != test.isAgreed {
			t.Errorf("%v with findings of %q: got %q, want agreement: %t", test.state, test.unhealthy, got, test.isAgreed)
		}
	}
}
