package main

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/scripts/harness/footprint"
)

// A higher count is a leak, except for a few file descriptors. So is memory growth in a process that was not
// replaced.
func TestListLeaks(t *testing.T) {
	const clusters = activeClustersMetric
	before := usage{
		counts:   footprint.Counts{"descriptors of Envoy": 50, clusters: 8, requestedClustersMetric: 6},
		programs: map[string]program{"Envoy": {pid: 7, bytes: 100 << 20}},
	}
	tests := []struct {
		name                             string
		descriptors, clusters, requested int
		envoy                            program
		want                             []string
	}{
		{name: "the same", descriptors: 50, clusters: 8, envoy: program{7, 100 << 20}},
		{name: "a little more", descriptors: 60, clusters: 8, envoy: program{7, 141 << 20}},
		{name: "descriptors", descriptors: 61, clusters: 8, envoy: program{7, 100 << 20}, want: []string{"descriptors of Envoy: 61, before 50"}},
		{name: "clusters", descriptors: 50, clusters: 9, envoy: program{7, 100 << 20}, want: []string{clusters + ": 9, before 8"}},
		{name: "memory", descriptors: 50, clusters: 8, envoy: program{7, 142 << 20}, want: []string{"memory of Envoy: 142 MB, before 100 MB"}},
		{name: "a cluster for each way to call", descriptors: 50, clusters: 8, requested: 10, envoy: program{7, 100 << 20}},
		{name: "more requested clusters", descriptors: 50, clusters: 8, requested: 11, envoy: program{7, 100 << 20}, want: []string{requestedClustersMetric + ": 11, before 6"}},
		{name: "memory of another Envoy", descriptors: 50, clusters: 8, envoy: program{8, 142 << 20}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			now := usage{counts: footprint.Counts{"descriptors of Envoy": tt.descriptors, clusters: tt.clusters, requestedClustersMetric: tt.requested}, programs: map[string]program{"Envoy": tt.envoy}}
			if diff := cmp.Diff(tt.want, now.listLeaks(before)); diff != "" {
				t.Errorf("listLeaks (-want +got):\n%s", diff)
			}
		})
	}
}

// A single goroutine above the baseline is a leak.
func TestGoroutineIsLeak(t *testing.T) {
	countWith := func(goroutines int) usage { return usage{counts: footprint.Counts{"go_goroutines": goroutines}} }
	if leaks := countWith(81).listLeaks(countWith(80)); len(leaks) != 1 {
		t.Errorf("81 goroutines after 80: %q, want a leak", leaks)
	}
}

// A round may request a cluster that the first round did not.
func TestRequestedClusterIsNoLeak(t *testing.T) {
	countWith := func(requested int) usage {
		return usage{counts: footprint.Counts{
			activeClustersMetric: 4 + requested, requestedClustersMetric: requested, servedClustersMetric: requested,
			`portolan_xds_resources{type="endpoints"}`: requested, `portolan_xds_subscriptions{type="endpoints"}`: requested,
		}}
	}
	if leaks := countWith(7).listLeaks(countWith(6)); len(leaks) > 0 {
		t.Errorf("7 of 10 possible clusters: %q, want no leak", leaks)
	}
	if leaks := countWith(11).listLeaks(countWith(6)); len(leaks) != 4 {
		t.Errorf("11 of 10 possible clusters: %q, want 4 leaks", leaks)
	}
}

// Later measurements are compared with the first counts and with the first memory of each process.
func TestUpdateBaseline(t *testing.T) {
	first := usage{counts: footprint.Counts{"links": 3}, programs: map[string]program{"Envoy": {7, 100}, "registrar run": {8, 200}}}
	second := usage{counts: footprint.Counts{"links": 2}, programs: map[string]program{"Envoy": {7, 110}, "registrar run": {9, 210}}}
	want := &usage{counts: footprint.Counts{"links": 3}, programs: map[string]program{"Envoy": {7, 100}, "registrar run": {9, 210}}}
	if diff := cmp.Diff(want, second.updateBaseline(first.updateBaseline(nil)), cmp.AllowUnexported(usage{}, program{})); diff != "" {
		t.Errorf("updateBaseline (-want +got):\n%s", diff)
	}
}
