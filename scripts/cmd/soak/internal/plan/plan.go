// Package plan chooses the changes of a soak run. They depend only on the seed.
package plan

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"

	"github.com/portolan-mesh/portolan/scripts/cmd/soak/internal/model"
)

// changesPerRound is the number of random changes in a round. Their prerequisites come in addition.
const changesPerRound = 20

// Change gives a setting a new value.
type Change struct {
	model.Key

	Value model.Value
}

// String describes the change.
func (c Change) String() string {
	return fmt.Sprintf("%s of %s: %s", c.Kind, c.Subject, cmp.Or(c.Value, "default"))
}

// AffectsPods reports whether the change starts or stops pods.
func (c Change) AffectsPods() bool {
	return c.Kind == model.Replicas || c.Kind == model.Revision || c.Kind == model.Ports
}

// Disruption is an event that affects a component of the mesh or of Kubernetes.
type Disruption string

// The disruptions.
const (
	None             Disruption = ""
	RestartRegistrar Disruption = "restart the registrar"
	ReplaceDataPlane Disruption = "replace the data plane"
	KillRegistrar    Disruption = "kill the registrar"
	KillDataPlane    Disruption = "kill Envoy and mesh DNS"
	StopSigner       Disruption = "kill the signer and the controller"
	StopAPIServer    Disruption = "stop the API server"
	RotateCA         Disruption = "rotate the CA"
)

// IsOutage reports whether the disruption keeps pods from starting, or changes from reaching a node.
func (d Disruption) IsOutage() bool { return d != None && d != ReplaceDataPlane && d != RotateCA }

// Round is a series of changes, after which the state settles and the tools are judged.
type Round struct {
	// Disruption begins together with the first change.
	Disruption Disruption
	Changes    []Change
	// Repairs follow after the tools have been judged, and leave at most one problem. The tools are then judged again.
	Repairs []Change
}

// Planner plans consecutive rounds.
type Planner struct {
	random    *rand.Rand
	state     model.State
	seed      uint64
	rounds    int
	revisions int
	// pending holds the changes that have been planned since the last call of takeChanges.
	pending []Change
}

// NewPlanner returns a planner for a cluster in which every setting has its default.
func NewPlanner(seed uint64) *Planner {
	return &Planner{random: rand.New(rand.NewPCG(seed, 0)), state: model.State{}, seed: seed} //nolint:gosec // no secret
}

// choice is a setting with the values that differ from its default.
type choice struct {
	key    model.Key
	values []model.Value
}

func listChoices() []choice {
	var choices []choice
	add := func(kind model.Kind, subject string, values ...model.Value) {
		choices = append(choices, choice{model.Key{Kind: kind, Subject: subject}, values})
	}
	add(model.Route, model.API, model.ToCanary, model.Split, model.ByHeader, model.OnlyOrders)
	for _, service := range []string{model.API, model.Canary} {
		add(model.Rule, service, model.OnlyMesh, model.OnlyWeb, model.AdminForWeb)
		add(model.Limit, service, model.Generous, model.SlowGuest)
		add(model.Fault, service, model.AbortGuest)
		add(model.Balancing, service, model.LeastRequest, model.Sticky)
		add(model.Affinity, service, model.Enabled)
		add(model.SlowStart, service, model.Enabled)
		add(model.Ejection, service, model.Enabled)
		add(model.Policy, service, model.AllPods, model.OnlyWeb)
		add(model.Replicas, service, model.One, model.Zero)
		add(model.Revision, service, "next")
	}
	add(model.Ports, model.Stock, model.WithoutGRPC, model.WithoutTCP)
	add(model.Label, model.Front, model.Removed)
	add(model.Label, model.Shop, model.Removed)
	return choices
}

// PlanWarmUp returns a round that uses each value once, so that the processes have allocated what they keep for each feature.
func (p *Planner) PlanWarmUp() Round {
	for _, c := range listChoices() {
		if c.key.Subject == model.Canary {
			continue
		}
		for _, value := range c.values {
			p.set(c.key, value)
		}
		if c.key.Kind != model.Revision {
			p.set(c.key, model.Default)
		}
	}
	return Round{Disruption: RotateCA, Changes: p.takeChanges()}
}

// PlanUnlabeledRollout returns the changes that start pods while their namespace has no label. The registrars adopt those pods
// when the label returns.
func (p *Planner) PlanUnlabeledRollout() []Change {
	p.set(model.Key{Kind: model.Label, Subject: model.Shop}, model.Removed)
	p.set(model.Key{Kind: model.Revision, Subject: model.API}, model.Default)
	return p.takeChanges()
}

// PlanRound returns the next round. The first rounds have each disruption once, and the seed selects the first of them. Every second
// round has repairs.
func (p *Planner) PlanRound() Round {
	each := []Disruption{RotateCA, KillRegistrar, KillDataPlane, StopSigner, StopAPIServer, ReplaceDataPlane, RestartRegistrar}
	weighted := append([]Disruption{RestartRegistrar, ReplaceDataPlane, None, None, None}, each...)
	round := Round{Disruption: weighted[p.random.IntN(len(weighted))]}
	if p.rounds < len(each) {
		round.Disruption = each[(int(p.seed%uint64(len(each)))+p.rounds)%len(each)]
	}
	p.rounds++
	choices := listChoices()
	for range changesPerRound {
		p.change(choices)
	}
	round.Changes = p.takeChanges()
	if p.rounds%2 == 0 {
		p.repair()
		round.Repairs = p.takeChanges()
	}
	return round
}

// PlanReset returns the changes that give every setting its default.
func (p *Planner) PlanReset() []Change {
	for _, c := range listChoices() {
		if c.key.Kind != model.Revision {
			p.set(c.key, model.Default)
		}
	}
	return p.takeChanges()
}

// PlanShopRollout returns the changes that replace all pods that may have started without the label.
func (p *Planner) PlanShopRollout() []Change {
	p.set(model.Key{Kind: model.Revision, Subject: model.API}, model.Default)
	p.set(model.Key{Kind: model.Revision, Subject: model.Canary}, model.Default)
	return p.takeChanges()
}

// PlanHostnameRollout returns the change that replaces the pods of the mesh hostname.
func (p *Planner) PlanHostnameRollout() Change {
	p.set(model.Key{Kind: model.Revision, Subject: model.Stock}, model.Default)
	return p.takeChanges()[0]
}

// change gives a random setting another value.
func (p *Planner) change(choices []choice) {
	c := choices[p.random.IntN(len(choices))]
	// Most settings do nothing without the labels or without pods, so those return soon.
	for _, other := range choices {
		if value := p.state[other.key]; (value == model.Removed || value == model.Zero) && p.random.IntN(5) == 0 {
			c = other
		}
	}
	values := slices.DeleteFunc(append([]model.Value{model.Default}, c.values...), func(v model.Value) bool { return v == p.state[c.key] })
	if c.key.Kind == model.Revision {
		values = c.values
	}
	p.set(c.key, values[p.random.IntN(len(values))])
}

// repair removes all problems, except sometimes one that the model predicts exactly.
func (p *Planner) repair() {
	var kept model.Problem
	if problems := p.state.ListProblems(); len(problems) > 0 && p.random.IntN(2) == 0 {
		kept = problems[p.random.IntN(len(problems))]
	}
	for {
		problems := slices.DeleteFunc(p.state.ListProblems(), func(problem model.Problem) bool { return problem == kept && kept.Check != "" })
		if len(problems) == 0 {
			return
		}
		p.set(problems[0].Key, model.Default)
	}
}

// set plans a change, after its prerequisites: the manual requires the label for as long as a namespace has an access rule.
func (p *Planner) set(key model.Key, value model.Value) {
	label := model.Key{Kind: model.Label, Subject: model.Shop}
	switch {
	case key.Kind == model.Revision:
		p.revisions++
		value = model.Value(strconv.Itoa(p.revisions))
	case p.state[key] == value:
		return
	case key == label && value == model.Removed:
		p.set(model.Key{Kind: model.Rule, Subject: model.API}, model.Default)
		p.set(model.Key{Kind: model.Rule, Subject: model.Canary}, model.Default)
	case key.Kind == model.Rule && value != model.Default:
		p.set(label, model.Default)
	}
	p.state[key] = value
	p.pending = append(p.pending, Change{key, value})
}

func (p *Planner) takeChanges() []Change {
	changes := p.pending
	p.pending = nil
	return changes
}
