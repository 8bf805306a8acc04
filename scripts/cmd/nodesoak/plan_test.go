package main

import (
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// The plan depends only on the seed and the round.
func TestPlanRepeats(t *testing.T) {
	same := cmp.AllowUnexported(plan{}, step{}, pod{}, declaration{}, route{}, rule{})
	if diff := cmp.Diff(newPlan(4711, 3), newPlan(4711, 3), same); diff != "" {
		t.Errorf("the same seed and round give another plan:\n%s", diff)
	}
	for _, other := range []plan{newPlan(4711, 4), newPlan(4712, 3)} {
		if cmp.Equal(newPlan(4711, 3), other, same) {
			t.Error("another seed or round gives the same plan")
		}
	}
}

// Every seed gives a valid plan: only running pods are stopped, each service keeps a pod until the teardown, and
// no pod remains afterward. A round that restarts processes includes every kind of restart.
func TestPlan(t *testing.T) {
	moves := 0
	for seed := range uint64(200) {
		for _, round := range []int{0, 1, 2, 10, 11, 21} {
			p := newPlan(seed, round)
			running := map[string]string{} // the service of each pod, by its name
			count := map[string]int{}      // of each service
			start := func(pods []pod) {
				for _, next := range pods {
					if _, twice := running[next.name]; twice || !slices.Contains(next.advertised, next.def) {
						t.Errorf("seed %d, round %d: %+v starts twice or has no default port", seed, round, next)
					}
					running[next.name] = next.service
					count[next.service]++
				}
			}
			start(p.initial)
			changes := map[change]int{}
			for i, s := range p.steps {
				for _, name := range s.stops {
					if count[running[name]]--; count[running[name]] < 0 {
						t.Fatalf("seed %d, round %d, step %d: %s ends without a start", seed, round, i, name)
					}
					delete(running, name)
				}
				start(s.starts)
				changes[s.change]++
				for _, of := range listServices() {
					if n := count[of.name]; i < roundSteps && (n < 1 || n > maxPods) {
						t.Errorf("seed %d, round %d, step %d (%s): %s has %d pods", seed, round, i, s, of.name, n)
					}
				}
			}
			if len(running) > 0 {
				t.Errorf("seed %d, round %d: %v never end", seed, round, running)
			}
			for _, program := range []change{registrarDies, dnsReplaced, envoyReplaced, nodeCrashes} {
				if want := round == 1 || round == 11; (changes[program] > 0) != want {
					t.Errorf("seed %d, round %d: change %d happens %d times", seed, round, program, changes[program])
				}
			}
			moves += changes[addressMoves]
		}
	}
	if moves < 1000 { // one in each plan, on average
		t.Errorf("only %d pods got the address of another one", moves)
	}
}
