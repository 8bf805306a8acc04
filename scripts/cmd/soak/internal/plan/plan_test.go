package plan

import (
	"reflect"
	"slices"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/cmd/soak/internal/model"
)

func planRounds(seed uint64, count int) []Round {
	p := NewPlanner(seed)
	rounds := []Round{p.PlanWarmUp()}
	for range count {
		rounds = append(rounds, p.PlanRound())
	}
	return rounds
}

// A seed always gives the same changes, and another seed gives others.
func TestSeed(t *testing.T) {
	t.Parallel()
	if !reflect.DeepEqual(planRounds(1, 10), planRounds(1, 10)) {
		t.Error("one seed gives different rounds")
	}
	if reflect.DeepEqual(planRounds(1, 10), planRounds(2, 10)) {
		t.Error("two seeds give the same rounds")
	}
}

// After the warm-up, pods start without the label, and the reset restores it while they run.
func TestUnlabeledRollout(t *testing.T) {
	t.Parallel()
	p := NewPlanner(1)
	p.PlanWarmUp()
	label := model.Key{Kind: model.Label, Subject: model.Shop}
	if got := p.PlanUnlabeledRollout(); len(got) != 2 || got[0] != (Change{label, model.Removed}) || got[1].Kind != model.Revision {
		t.Errorf("the changes are %v, want the label's removal and then a revision", got)
	}
	if got, want := p.PlanReset(), []Change{{label, model.Default}}; !slices.Equal(got, want) {
		t.Errorf("the reset is %v, want %v", got, want)
	}
}

// The rollout before a measurement gives both Deployments in shop a revision that they have never had.
func TestShopRollout(t *testing.T) {
	t.Parallel()
	p := NewPlanner(1)
	earlier := slices.Concat(p.PlanWarmUp().Changes, p.PlanUnlabeledRollout(), p.PlanShopRollout(), p.PlanRound().Changes)
	var replaced []string
	for _, c := range p.PlanShopRollout() {
		if c.Kind != model.Revision || c.Value == model.Default || slices.Contains(earlier, c) {
			t.Errorf("the change %v is not a new revision", c)
		}
		replaced = append(replaced, c.Subject)
	}
	if want := []string{model.API, model.Canary}; !slices.Equal(replaced, want) {
		t.Errorf("the rollout replaces %v, want %v", replaced, want)
	}
}

// A long run uses every value, never has an access rule without the label, and judges check both with and without a problem.
func TestRounds(t *testing.T) {
	t.Parallel()
	state, used, problems := model.State{}, map[Change]bool{}, map[int]int{}
	for _, round := range planRounds(1, 60)[1:] {
		for _, c := range slices.Concat(round.Changes, round.Repairs) {
			state[c.Key], used[c] = c.Value, true
			hasRule := state.Get(model.Rule, model.API)+state.Get(model.Rule, model.Canary) != model.Default
			if hasRule && state.Get(model.Label, model.Shop) == model.Removed {
				t.Fatalf("after %v, the namespace has a rule and no label", c)
			}
		}
		if len(round.Repairs) > 0 {
			problems[len(state.ListProblems())]++
		}
	}
	for _, c := range listChoices() {
		for _, value := range c.values {
			if c.key.Kind != model.Revision && !used[Change{c.key, value}] {
				t.Errorf("no round has %v", Change{c.key, value})
			}
		}
	}
	if len(problems) != 2 || problems[0] == 0 || problems[1] == 0 {
		t.Errorf("the repairs leave these numbers of problems so often: %v, want both 0 and 1", problems)
	}
}
