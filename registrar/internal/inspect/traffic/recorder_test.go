package traffic

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// A flow's record holds its latest calls: successes replace failures, idle samples change nothing, and neither a
// refusal nor the close of an old connection counts as a success.
func TestRecorder(t *testing.T) {
	t.Parallel()
	withOpen := func(c Counters, open int) Counters { c.Calls[0].Open = open; return c }
	withRefusal := func(c Counters, n uint64) Counters {
		c.Refusals = []Refusal{{Caller: "shop/a", Service: "shop/b", Port: "80", Reason: outcome.ReasonNotAllowed, Count: n}}
		return c
	}
	withLimit := func(c Counters, n uint64) Counters {
		c.Refusals = []Refusal{newFlow().buildRefusal(outcome.ReasonRateLimited, n)}
		return c
	}
	closed := func(connections, sentBytes uint64) Counters {
		c := newCounters(results{"-": connections}, failures{})
		c.Calls[0].Protocol, c.Calls[0].SentBytes = "tcp", sentBytes
		return c
	}
	withDelay := func(n uint64) Counters {
		c := newCounters(results{}, failures{})
		c.Calls[0].Delayed, c.Refusals = n, []Refusal{newFlow().buildRefusal(outcome.ReasonNoRequest, n)}
		return c
	}
	withForwarded := func(c Counters, n uint64) Counters { c.Forwarded = []Forward{{newFlow(), n}}; return c }
	unreached, unmatched := failures{outcome.PodNotReached: 2}, failures{outcome.NoMatchingRule: 2}
	for name, tt := range map[string]struct {
		samples []Counters
		want    []Recent
	}{
		"first sample":     {[]Counters{newCounters(results{"200": 3, "503": 2}, unreached)}, []Recent{{Calls: 5, Failed: 2, Failures: unreached, Undated: true}}},
		"server sends":     {[]Counters{closed(1, 0), closed(3, 4)}, []Recent{{Calls: 2}}},
		"server is silent": {[]Counters{closed(1, 4), closed(3, 4), closed(3, 4)}, []Recent{{Calls: 2, Silent: true}}},
		"bytes are late":   {[]Counters{closed(1, 4), closed(2, 4), closed(2, 8)}, []Recent{{Calls: 1}}},
		"silent but open":  {[]Counters{closed(1, 4), withOpen(closed(1, 4), 1)}, []Recent{{Calls: 1}}},
		"delayed":          {[]Counters{withDelay(1), withDelay(3), withDelay(3)}, []Recent{{Calls: 2, Delayed: 2}}},
		"failed last": {
			[]Counters{newCounters(results{"200": 3}, failures{}), newCounters(results{"200": 3, "503": 2}, unreached), newCounters(results{"200": 3, "503": 2}, unreached)},
			[]Recent{{Calls: 2, Failed: 2, Failures: unreached}},
		},
		"recovered": {[]Counters{newCounters(results{"503": 2}, unreached), newCounters(results{"200": 1, "503": 2}, unreached)}, []Recent{{Calls: 1}}},
		"refused":   {[]Counters{newCounters(results{"200": 3}, failures{}), withRefusal(newCounters(results{"200": 3, "403": 2}, failures{}), 2)}, []Recent{{Denied: 2}}},
		"limited":   {[]Counters{newCounters(results{"200": 3}, failures{}), withLimit(newCounters(results{"200": 4, "429": 2}, failures{}), 2)}, []Recent{{Calls: 1, Limited: 2}}},
		"open":      {[]Counters{newCounters(results{"UF": 2}, unreached), withOpen(newCounters(results{"UF": 2}, unreached), 1)}, []Recent{{Calls: 1}}},
		"first 404 of a route": {
			[]Counters{withForwarded(Counters{}, 1000), withForwarded(newCounters(results{"404": 2}, unmatched), 1001)},
			[]Recent{{Calls: 2, Failed: 2, Failures: unmatched, Forwarded: 1}},
		},
		"route corrected": {[]Counters{newCounters(results{"404": 2}, unmatched), withForwarded(newCounters(results{"404": 2}, unmatched), 1)}, nil},
		"Envoy was replaced": {
			[]Counters{withOpen(newCounters(nil, failures{}), 9), withOpen(newCounters(results{"UF": 2}, unreached), 3)}, []Recent{{Calls: 5, Failed: 2, Failures: unreached}},
		},
		"old connection closes": {
			[]Counters{withOpen(newCounters(nil, failures{}), 2), withOpen(newCounters(results{"UF": 2}, unreached), 2), withOpen(newCounters(results{"UF": 2, "-": 1}, unreached), 1)},
			[]Recent{{Calls: 2, Failed: 2, Failures: unreached}},
		},
	} {
		var got []Recent
		var sample Counters
		r := NewRecorder(func(context.Context) (Counters, error) { return sample, nil })
		for _, sample = range tt.samples {
			var err error
			if got, err = r.List(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		for i := range got {
			got[i].Flow, got[i].Time, got[i].Steady, got[i].Open = Flow{}, time.Time{}, Steady{}, 0
		}
		if diff := cmp.Diff(tt.want, got); diff != "" {
			t.Errorf("%s: -want +got:\n%s", name, diff)
		}
	}
}

// Periodic samples separate old successes from new failures without any use. An unreachable Envoy is an error, and a
// record expires after an hour.
func TestRecorderRun(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		var sample Counters
		var unreachable error
		set := func(c Counters, err error) {
			mu.Lock()
			defer mu.Unlock()
			sample, unreachable = c, err
		}
		r := NewRecorder(func(context.Context) (Counters, error) {
			mu.Lock()
			defer mu.Unlock()
			return sample, unreachable
		})
		go r.Run(t.Context())
		set(newCounters(results{"200": 100}, failures{}), nil)
		time.Sleep(recordInterval + time.Second)
		set(Counters{}, errors.New("no Envoy"))
		if got, err := r.List(t.Context()); err == nil {
			t.Errorf("without Envoy: %+v", got)
		}
		set(newCounters(results{"200": 100, "0": 1}, failures{outcome.NoResponse: 1}), nil)
		if got, err := r.List(t.Context()); err != nil || len(got) != 1 || got[0].Calls != 1 || got[0].Failed != 1 || !got[0].Time.Equal(time.Now()) {
			t.Errorf("after a failure: %+v, %v", got, err)
		}
		time.Sleep(recentTimeout)
		if got, err := r.List(t.Context()); err != nil || len(got) != 0 {
			t.Errorf("an hour later: %+v, %v", got, err)
		}
	})
}

// A rejected certificate marks only the sample that has it.
func TestRecorderNotesBadCertificate(t *testing.T) {
	t.Parallel()
	flow, r := Flow{Caller: "shop/a", Service: "shop/web", Port: "80", Protocol: "http"}, NewRecorder(nil)
	for i, want := range []bool{true, false} {
		failed := uint64(i + 1)
		r.addSample(time.Now(), Counters{
			Calls:    []Call{{Flow: flow, Results: map[string]uint64{"503": failed}, Failures: map[outcome.Failure]uint64{outcome.PodNotReached: failed}}},
			Refusals: []Refusal{{Caller: flow.Caller, Service: flow.Service, Port: flow.Port, Reason: outcome.ReasonOtherIdentity, Count: 1, Failed: true}},
		})
		if got := r.recent[flow]; got.Failed != 1 || got.BadCertificate != want {
			t.Errorf("sample %d: got %+v", i, got)
		}
	}
}
