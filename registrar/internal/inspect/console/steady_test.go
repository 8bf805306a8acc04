package console

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/diagnosis"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// flakyPort is a port whose calls fail at random, as the console reads it.
type flakyPort struct {
	random        *rand.Rand
	mesh          reading.Mesh
	now           time.Time
	calls, failed uint64
}

// poll adds the calls of one interval, and returns the badge of the port's row, or "" if it needs no attention.
func (p *flakyPort) poll(calls int, chance float64) string {
	for range calls {
		if p.calls++; p.random.Float64() < chance {
			p.failed++
		}
	}
	p.now = p.now.Add(pollInterval)
	r := reading.Reading{Node: "node1", Time: p.now, Calls: []traffic.Call{{
		Caller: "shop/web", Service: "shop/api", Port: "80", Protocol: "http",
		Results: map[string]uint64{"200": p.calls - p.failed, "500": p.failed}, Failures: map[outcome.Failure]uint64{outcome.ServerError: p.failed},
	}}}
	p.mesh.Add([]reading.Reading{r}, nil)
	rows := buildView(&p.mesh).selectAlarms()
	if i := slices.IndexFunc(rows, func(a attention) bool { return a.kind == diagnosis.Application }); i >= 0 {
		return rows[i].Badge
	}
	return ""
}

// A port is listed from 5% and fails from a fifth. Its row stays as it is while its rate does, and ends with the errors.
func TestSteadyRow(t *testing.T) {
	t.Parallel()
	const either, warmUp, polls = "either", 60, 240 // five and twenty minutes
	for chance, want := range map[float64]string{0.01: "", 0.05: either, 0.11: "errors", 0.2: either, 0.4: "failing", 0.5: "failing"} {
		for _, calls := range []int{4, 100} {
			t.Run(fmt.Sprint(chance, "/", calls), func(t *testing.T) {
				t.Parallel()
				p := flakyPort{random: rand.New(rand.NewPCG(1, uint64(calls))), now: time.Unix(1_000_000, 0)}
				var badges []string
				for range warmUp + polls {
					badges = append(badges, p.poll(calls, chance))
				}
				if badges = slices.Compact(badges[warmUp:]); len(badges) > 2 || want != either && !slices.Equal(badges, []string{want}) {
					t.Errorf("got the badges %q in turn, want %q", badges, want)
				}
				for range 400 / calls {
					p.poll(calls, 0)
				}
				if got := p.poll(calls, 0); got != "" {
					t.Errorf("after 400 successful calls, the badge is %q", got)
				}
			})
		}
	}
}

// The failures of a client that has left its node do not count among the calls of its successor on another node.
func TestMovedClient(t *testing.T) {
	t.Parallel()
	var mesh reading.Mesh
	var failed, passed uint64
	now := time.Unix(1_000_000, 0)
	poll := func(count *uint64) []attention {
		*count++
		now = now.Add(pollInterval)
		flow := traffic.Flow{Caller: "shop/web", Service: "shop/api", Port: "80", Protocol: "http"}
		mesh.Add([]reading.Reading{
			{Node: "node1", Time: now, Calls: []traffic.Call{{Flow: flow, Results: map[string]uint64{"500": failed}, Failures: map[outcome.Failure]uint64{outcome.ServerError: failed}}}},
			{Node: "node2", Time: now, Calls: []traffic.Call{{Flow: flow, Results: map[string]uint64{"200": passed}}}},
		}, nil)
		return slices.DeleteFunc(buildView(&mesh).selectAlarms(), func(a attention) bool { return a.kind != diagnosis.Application })
	}
	check := func(count *uint64, wantRows int) {
		for range 90 * time.Second / pollInterval {
			poll(count)
		}
		if got := poll(count); len(got) != wantRows {
			t.Errorf("after %d failures and %d successes, there are %d rows, want %d", failed, passed, len(got), wantRows)
		}
	}
	check(&failed, 1)
	check(&passed, 0)
}
