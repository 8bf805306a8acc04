package main

import (
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/scripts/harness/answer"
	"github.com/portolan-mesh/portolan/scripts/harness/expect"
)

// A call must match the route and the rule that were in force. Only just after a change may it match the previous ones.
func TestCheckProbe(t *testing.T) {
	start := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	changed, h := start.Add(time.Minute), newHistory()
	for _, s := range listServices() {
		h.recordStart(pod{declaration: s.declarations[0], name: s.name + "-1", service: s.name}, start, start)
	}
	p := policies{
		routes: []version[route]{{route{backends: []string{"payments"}, canary: []string{"orders"}}, changed, changed}},
		rules:  map[string][]version[rule]{"payments": {{rule{refuses: []probe{probeAdmin, probeCanary, probeTCP}}, changed, changed}}},
	}
	from := func(pod string) answer.Call {
		return answer.Call{Pod: pod, Port: 8080, Outcome: answer.Answered}
	}
	forbidden, closed := answer.Call{Outcome: answer.Failed, Error: "403 Forbidden"}, answer.Call{Outcome: answer.Reset}
	const before, during, after = -time.Second, policyWindow / 2, 2 * policyWindow
	for name, tt := range map[string]struct {
		kind probe
		at   time.Duration
		call answer.Call
		want expect.Verdict
	}{
		"admitted":                    {probeGet, after, from("payments-1"), expect.Good},
		"refused":                     {probeAdmin, after, forbidden, expect.Excused},
		"refused connection":          {probeTCP, after, closed, expect.Excused},
		"gets through":                {probeAdmin, after, from("payments-1"), expect.WrongLanding},
		"gets through while changing": {probeAdmin, during, from("payments-1"), expect.Good},
		"refused too early":           {probeAdmin, before, forbidden, expect.Failure},
		"closed too early":            {probeTCP, before, closed, expect.Reset},
		"refused on another path":     {probeGet, after, forbidden, expect.Failure},
		"reset instead of refused":    {probeAdmin, after, closed, expect.Reset},
		"routed":                      {probeCanary, after, from("orders-1"), expect.Good},
		"refused by the parent":       {probeCanary, after, forbidden, expect.Failure},
		"routed too early":            {probeCanary, before, from("orders-1"), expect.WrongLanding},
		"routed without the header":   {probeGet, after, from("orders-1"), expect.WrongLanding},
		"unknown pod":                 {probeGet, after, from("payments-2"), expect.WrongLanding},
	} {
		c := tt.call
		c.Asked, c.Begin, c.End = 8080, changed.Add(tt.at), changed.Add(tt.at)
		if got, reason := p.checkProbe(h, tt.kind, c); got != tt.want {
			t.Errorf("%s: got %s (%s), want %s", name, got, reason, tt.want)
		}
	}
}
