package main

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/scripts/harness/answer"
	"github.com/portolan-mesh/portolan/scripts/harness/callers"
	"github.com/portolan-mesh/portolan/scripts/harness/expect"
)

// checkCalls accepts every response of a correct mesh during a whole round, and detects each injected fault.
func TestCheckCalls(t *testing.T) {
	tests := []struct {
		name string
		// choose selects the candidate pods for a port from the running and the deleted pods.
		choose func(port uint16, running, ended []pod) []pod
		want   func(expect.Row) int // number of calls that show the fault; nil if there is none
	}{
		{name: "no fault", choose: func(port uint16, running, _ []pod) []pod { return filterByPort(port, running) }},
		{
			name:   "pods get calls to ports that they do not advertise",
			choose: func(_ uint16, running, _ []pod) []pod { return running },
			want:   func(r expect.Row) int { return r.WrongLandings },
		},
		{
			name:   "pods get calls after their end",
			choose: func(port uint16, running, ended []pod) []pod { return filterByPort(port, append(ended, running...)) },
			want:   func(r expect.Row) int { return r.WrongLandings },
		},
		{
			name: "new pods get no calls",
			choose: func(port uint16, running, _ []pod) []pod {
				return filterByPort(port, slices.DeleteFunc(running, func(p pod) bool { return !strings.HasSuffix(p.name, "-1") && !strings.HasSuffix(p.name, "-2") }))
			},
			want: func(r expect.Row) int { return r.Failures },
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			h, calls := simulatePlan(t, newPlan(4711, 1), tt.choose)
			found := 0
			for _, s := range listServices() {
				report, err := checkCalls(*h[s.name], calls[s.name].String())
				if err != nil {
					t.Fatal(err)
				}
				if tt.want == nil {
					if err := report.Err(); err != nil {
						t.Errorf("%s: %v\n%s", s.name, err, report)
					}
					continue
				}
				found += tt.want(report.Total())
			}
			if tt.want != nil && found == 0 {
				t.Error("checkCalls did not detect the fault")
			}
		})
	}
}

// filterByPort returns the pods that advertise a port.
func filterByPort(port uint16, pods []pod) []pod {
	return slices.DeleteFunc(pods, func(p pod) bool { return !slices.Contains(p.advertised, port) })
}

// simulatePlan executes a plan without a node. Each step takes two seconds, and three seconds later every port of
// every service is called, with choose selecting the pod. It returns the history and the output of each service's
// callers.
func simulatePlan(t *testing.T, p plan, choose func(port uint16, running, ended []pod) []pod) (history, map[string]*strings.Builder) {
	t.Helper()
	now := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	h, calls := newHistory(), map[string]*strings.Builder{}
	running, ended := map[string][]pod{}, map[string][]pod{}
	call := func(service string, port uint16) {
		c := answer.Call{Kind: "http", Asked: port, Due: now, Begin: now, End: now.Add(time.Millisecond), Outcome: answer.Answered}
		if port == 0 && len(running[service]) > 0 {
			port = running[service][0].def
		}
		if pods := choose(port, slices.Clone(running[service]), slices.Clone(ended[service])); len(pods) > 0 {
			c.Origin = answer.Origin{Pod: pods[0].name, Port: port}
		} else {
			c.Outcome = answer.Refused
		}
		if err := json.NewEncoder(calls[service]).Encode(c); err != nil {
			t.Fatal(err)
		}
	}
	start := func(pods []pod) {
		for _, next := range pods {
			h.recordStart(next, now, now.Add(2*time.Second))
			running[next.service] = append(running[next.service], next)
		}
	}
	for _, s := range listServices() {
		calls[s.name] = &strings.Builder{}
	}
	start(p.initial)
	for _, next := range p.steps {
		now = now.Add(5 * time.Second)
		for _, s := range listServices() {
			for _, port := range []uint16{0, 5432, 8080, 9090} {
				call(s.name, port)
			}
		}
		now = now.Add(time.Millisecond)
		for _, name := range next.stops {
			h.recordStop(name, now)
			for service, pods := range running {
				if i := slices.IndexFunc(pods, func(p pod) bool { return p.name == name }); i >= 0 {
					ended[service] = append(ended[service], pods[i])
					running[service] = slices.Delete(pods, i, i+1)
				}
			}
		}
		start(next.starts)
	}
	return h, calls
}

// The callers understand every target, and call every port.
func TestTargets(t *testing.T) {
	var ports []uint16
	for _, text := range listTargets("payments") {
		target, err := callers.ParseTarget(text)
		if err != nil {
			t.Fatal(err)
		}
		ports = append(ports, target.Port)
	}
	for _, port := range []uint16{0, 5432, 8080, 9090} {
		if !slices.Contains(ports, port) {
			t.Errorf("nobody calls port %d", port)
		}
	}
}
