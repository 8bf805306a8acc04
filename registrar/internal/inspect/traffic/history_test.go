package traffic

import (
	"math"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

type (
	results  = map[string]uint64
	failures = map[outcome.Failure]uint64
)

func newFlow() Flow { return Flow{Caller: "shop/a", Service: "shop/b", Port: "80", Protocol: "http"} }

// newCounters returns one flow's counters.
func newCounters(r results, f failures) Counters {
	return Counters{Calls: []Call{{Flow: newFlow(), Results: r, Failures: f}}}
}

func atSecond(second int) time.Time { return time.Unix(int64(second), 0) }

func isNear(a, b float64) bool { return math.Abs(a-b) < 1e-9 }

// Rates cover the last minute and the series the last five minutes, and nothing older is kept.
func TestRates(t *testing.T) {
	t.Parallel()
	var h History
	var ok, bad uint64
	for second := range 1000 {
		if ok += 9; second >= 850 {
			bad++
		}
		c := newCounters(results{"200": ok, "gRPC 14": bad}, failures{outcome.ServerError: bad})
		c.Calls[0].Durations = []Bucket{{0.010, ok / 2}, {0.020, ok + bad}, {0.020, ok + bad}}
		c.Refusals = []Refusal{{Dialed: "ghost", Count: bad}}
		h.Add("node1", atSecond(second), c)
		if n := len(h.nodes["node1"].intervals); n > SeriesLength+1 {
			t.Fatalf("%d intervals are kept", n)
		}
	}
	s := h.Flows()[0]
	if s.Total != 9150 || !isNear(s.Rate(), 10) || !isNear(s.Failed(), 0.1) || s.Failures()[0] != outcome.ServerError || s.Results()[0] != "gRPC 14" {
		t.Errorf("got %+v", s)
	}
	if p := s.Quantile(0.725); math.Abs(p-0.015) > 1e-3 { // half of the 55 % above 10 ms
		t.Errorf("quantile %v", p)
	}
	first, last := s.Series()[0], s.Series()[SeriesLength-1]
	if !isNear(first.Rate, 9) || first.FailedRate != 0 || !first.Known || !isNear(last.Rate, 10) || !isNear(last.FailedRate, 1) {
		t.Errorf("series %+v", s.Series())
	}
	if r := h.Refusals()[0]; r.Count != 150 || !isNear(r.PerSecond, 1) || !r.Measured {
		t.Errorf("refusals %+v", r)
	}
}

// What a flow gained between two samples is right when counters restart, disappear or disagree.
func TestTwoSamples(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		before, after Counters
		rate, failed  float64
		failures      []outcome.Failure
	}{
		"Envoy was replaced": {before: newCounters(results{"200": 500, "404": 1}, failures{}), after: newCounters(results{"200": 20, "404": 10}, failures{}), rate: 3},
		"a counter was dropped": {
			before: newCounters(results{"200": 500, "503": 100}, failures{outcome.ServerError: 100}), after: newCounters(results{"200": 520}, failures{}), rate: 2,
		},
		"Envoy was replaced after an outage": {
			before: newCounters(results{"200": 500, outcome.ReasonNoReadyPod: 900}, failures{outcome.NoReadyPod: 900}),
			after:  newCounters(results{"200": 20, outcome.ReasonNoReadyPod: 900}, failures{outcome.NoReadyPod: 900}), rate: 2,
		},
		"Envoy's series of an outage was dropped": {
			before: newCounters(results{"200": 500, "503": 3, outcome.ReasonNoReadyPod: 900}, failures{outcome.NoReadyPod: 903}),
			after:  newCounters(results{"200": 520, outcome.ReasonNoReadyPod: 900}, failures{outcome.NoReadyPod: 900}), rate: 2,
		},
		"the registrar's series of an outage was dropped": {
			before: newCounters(results{"200": 500, outcome.ReasonNoReadyPod: 900}, failures{outcome.NoReadyPod: 900}),
			after:  newCounters(results{"200": 520, outcome.ReasonNoReadyPod: 400}, failures{outcome.NoReadyPod: 400}), rate: 2,
		},
		"a response broke off": {
			before: Counters{Calls: []Call{}}, after: newCounters(results{"200": 20}, failures{outcome.BrokenResponse: 5}),
			rate: 2, failed: 0.25, failures: []outcome.Failure{outcome.BrokenResponse},
		},
		"the failures lag": {
			before: Counters{Calls: []Call{}}, after: newCounters(results{"503": 20}, failures{outcome.PodNotReached: 19}),
			rate: 2, failed: 1, failures: []outcome.Failure{outcome.PodNotReached},
		},
		"the calls lag": {
			before: Counters{Calls: []Call{}}, after: newCounters(results{"0": 19}, failures{outcome.NoResponse: 20}),
			rate: 2, failed: 1, failures: []outcome.Failure{outcome.NoResponse},
		},
		"a stream was canceled": {before: Counters{Calls: []Call{}}, after: newCounters(results{"gRPC 2": 10}, failures{}), rate: 1},
		"several kinds of failures": {
			before: newCounters(results{"503": 1}, failures{outcome.ServerError: 1}),
			after: newCounters(results{"404": 2, "gRPC 5": 1, "DC": 1, "503": 3, "gRPC 14": 1, "0": 2, "UF,URX": 1},
				failures{outcome.ServerError: 4, outcome.NoResponse: 2, outcome.PodNotReached: 1}),
			rate: 1, failed: 0.6, failures: []outcome.Failure{outcome.ServerError, outcome.NoResponse, outcome.PodNotReached},
		},
	} {
		var h History
		h.Add("node1", atSecond(0), tt.before)
		h.Add("node1", atSecond(10), tt.after)
		if s := h.Flows()[0]; !isNear(s.Rate(), tt.rate) || !isNear(s.Failed(), tt.failed) || !slices.Equal(s.Failures(), tt.failures) {
			t.Errorf("%s: %v per second, %v failed with %q", name, s.Rate(), s.Failed(), s.Failures())
		}
	}
}

// A node has no rates before its second sample and from the time it is silent until it has responded twice.
// The nodes' clocks may differ, and may be stepped back.
func TestNodes(t *testing.T) {
	t.Parallel()
	var h History
	add := func(node string, second int, n uint64) {
		h.Add(node, atSecond(second), newCounters(results{"200": n}, failures{}))
	}
	type summary struct {
		Rate, LastPoint      float64
		Measured, Incomplete bool
		Nodes                int
	}
	expect := func(step string, want summary) {
		t.Helper()
		s := h.Flows()[0]
		round := func(x float64) float64 { return math.Round(x*1000) / 1000 }
		if diff := cmp.Diff(want, summary{round(s.Rate()), round(s.Series()[SeriesLength-1].Rate), s.Measured, s.Incomplete, len(s.Nodes)}); diff != "" {
			t.Errorf("%s: -want +got:\n%s", step, diff)
		}
	}
	add("node1", 1000, 100)
	add("node2", 5000, 100)
	expect("one sample", summary{Incomplete: true, Nodes: 2})
	add("node1", 1010, 110)
	add("node2", 5010, 120)
	expect("two samples", summary{Rate: 3, LastPoint: 3, Measured: true, Nodes: 2})
	h.Add("node1", atSecond(1060), Counters{})
	add("node2", 5060, 220)
	h.nodes["node1"].received = time.Now().Add(-50 * time.Second)
	expect("no response from Envoy", summary{Rate: 2, LastPoint: 2, Measured: true, Incomplete: true, Nodes: 2})
	add("node1", 1110, 210)
	h.Retain([]string{"node1"})
	expect("after the gap", summary{Incomplete: true, Nodes: 1})
	add("node1", 1115, 215)
	expect("second sample after the gap", summary{Rate: 1, LastPoint: 1, Measured: true, Nodes: 1})
	add("node1", 9000, 9000)
	expect("the reader was suspended", summary{Incomplete: true, Nodes: 1})
	add("node1", 500, 220)
	add("node1", 510, 260)
	expect("clock stepped back", summary{Rate: 4, LastPoint: 4, Measured: true, Nodes: 1})
	if s := h.Flows()[0]; s.Series()[0].Known {
		t.Errorf("a point before the first sample is known: %+v", s.Series())
	}
}

// During an upgrade, the buckets differ between nodes, and between the samples of one node.
func TestDifferentBuckets(t *testing.T) {
	t.Parallel()
	coarse := []Bucket{{0.5, 0}, {1, 10}, {5, 10}, {5, 10}}
	fine := []Bucket{{0.5, 0}, {0.7, 0}, {0.85, 10}, {1, 10}, {5, 10}, {5, 10}}
	for name, nodes := range map[string]map[string][][]Bucket{
		"old node first": {"a": {nil, coarse}, "b": {nil, fine}},
		"new node first": {"a": {nil, fine}, "b": {nil, coarse}},
		"upgrade":        {"a": {nil, coarse, fine}},
		"rollback":       {"a": {nil, fine, coarse}},
	} {
		var h History
		for node, samples := range nodes {
			for second, buckets := range samples {
				h.Add(node, atSecond(second), Counters{Calls: []Call{{Flow: newFlow(), Durations: buckets}}})
			}
		}
		if got := h.Flows()[0].Quantile(0.5); !isNear(got, 0.75) {
			t.Errorf("%s: the median is %v, want 0.75", name, got)
		}
	}
}

// The requests that a route sends to backends count toward the parent's share of failures, but give it no row.
func TestForwardedRequests(t *testing.T) {
	t.Parallel()
	var h History
	start := time.Unix(1000, 0)
	h.Add("node1", start, Counters{Calls: []Call{}, Forwarded: []Forward{{newFlow(), 1000}}})
	if got := h.Flows(); len(got) > 0 {
		t.Errorf("without its own calls, the parent has the flows %+v", got)
	}
	c := newCounters(results{"404": 4}, failures{outcome.NoMatchingRule: 4})
	c.Forwarded = []Forward{{newFlow(), 1012}}
	h.Add("node1", start.Add(time.Second), c)
	if got := h.Flows(); len(got) != 1 || got[0].Rate() != 4 || got[0].Failed() != 0.25 {
		t.Errorf("got %+v, want 4 calls, which are a quarter of the requests", got)
	}
}

// The requests that a route sends to other backends do not hide that the parent's own pods fail.
func TestForwardedRequestsBesideFailingPods(t *testing.T) {
	t.Parallel()
	var h History
	start := time.Unix(1000, 0)
	h.Add("node1", start, Counters{Calls: []Call{}})
	c := newCounters(results{"503": 4}, failures{outcome.ServerError: 4})
	c.Forwarded = []Forward{{newFlow(), 96}}
	h.Add("node1", start.Add(time.Second), c)
	if got := h.Flows(); len(got) != 1 || got[0].Failed() != 1 {
		t.Errorf("got %+v, want that all calls fail", got)
	}
}
