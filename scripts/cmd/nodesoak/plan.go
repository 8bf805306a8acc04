package main

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

const (
	// roundSteps is the number of changes to pods and processes in a round, excluding the final teardown.
	roundSteps = 40
	// maxPods is the maximum number of pods per service.
	maxPods = 4
	// maxStepDelay is the longest time between two changes.
	maxStepDelay = time.Second
	// Every programsEvery rounds, a round also restarts the node's processes. After lastProgramsRound they keep
	// running, so that slow memory growth is visible and hourly timers fire.
	programsEvery     = 10
	lastProgramsRound = 11
	// Such a round restarts a process every programStep steps.
	programStep = 5
	// The route or an access rule changes after every policyStep steps.
	policyStep = 4
)

// declaration is what a pod advertises. The pod always listens on 8080, 9090 and 5432, so that a call routed to an
// unadvertised port is detected.
type declaration struct {
	// ports and port are the values of the annotations.
	ports, port string
	// advertised and def are the parsed forms, for the checks.
	advertised []uint16
	def        uint16
	// grpc is the protocol in which the pod serves 9090.
	grpc string
}

// service is a called service and the declarations that its pods may use. The first declaration has all ports.
type service struct {
	name         string
	declarations []declaration
}

// listServices returns the services. The default port of payments changes, so all its pods serve both ports
// (docs/guides/port-rollout.md). Port 9090 of orders is added and removed. Every pod has the tcp port.
func listServices() []service {
	all, without := []uint16{5432, 8080, 9090}, []uint16{5432, 8080}
	return []service{
		{name: "payments", declarations: []declaration{
			{ports: "8080,9090=h2,5432=tcp", advertised: all, def: 8080, grpc: "h2"},
			{ports: "8080,9090=h2,5432=tcp", port: "9090", advertised: all, def: 9090, grpc: "h2"},
			{ports: "8080,9090,5432=tcp", port: "9090", advertised: all, def: 9090, grpc: "http"},
		}},
		{name: "orders", declarations: []declaration{
			{ports: "8080,9090=h2,5432=tcp", advertised: all, def: 8080, grpc: "h2"},
			{ports: "8080,9090,5432=tcp", advertised: all, def: 8080, grpc: "http"},
			{ports: "8080,5432=tcp", advertised: without, def: 8080, grpc: "h2"},
		}},
	}
}

// pod is a pod of a service.
type pod struct {
	declaration

	name, service string
}

// change is what a step changes.
type change int

const (
	podStarts change = iota
	podStops
	addressMoves // a pod is deleted, and a pod of another service reuses its IP
	registrarDies
	dnsReplaced
	envoyReplaced
	nodeCrashes // all processes and pods are killed; then new pods start and calls resume
	routeChanges
	ruleChanges
	rotationStarts // the CA is rotated during the following steps
	rotationEnds   // waits for the rotation
)

// step is one change. It deletes pods before it starts new pods.
type step struct {
	change change
	stops  []string
	starts []pod
	// route is the new route. rule is the new access rule of service.
	route   route
	rule    rule
	service string
	// pause is the time until the next step.
	pause time.Duration
}

// String describes the step for the log.
func (s step) String() string {
	var text strings.Builder
	text.WriteString([...]string{
		podStarts: "start", podStops: "end", addressMoves: "move the address", registrarDies: "kill the registrar",
		dnsReplaced: "replace the mesh DNS", envoyReplaced: "replace Envoy", nodeCrashes: "crash the node",
		routeChanges: "route with " + s.route.name, ruleChanges: fmt.Sprintf("rule %q for %s", s.rule.text, s.service),
		rotationStarts: "start rotating the CA", rotationEnds: "wait for the rotation",
	}[s.change])
	if len(s.stops) > 0 {
		fmt.Fprintf(&text, " of %s", strings.Join(s.stops, ", "))
	}
	for _, p := range s.starts {
		fmt.Fprintf(&text, ", %s with %s", p.name, p.ports)
		if p.port != "" {
			fmt.Fprintf(&text, " and the default %s", p.port)
		}
	}
	return text.String()
}

// plan is a round.
type plan struct {
	// initial are the pods that start before the first call, one per service.
	initial []pod
	// After the last of the steps, every pod has been deleted.
	steps []step
}

// newPlan returns the plan of a round. It depends on nothing but the arguments.
func newPlan(seed uint64, round int) plan {
	p := planner{
		random:   rand.New(rand.NewPCG(seed, uint64(round))), //nolint:gosec // a seed has to repeat the plan
		services: listServices(),
	}
	p.running = make([][]string, len(p.services))
	result := plan{initial: p.startInitialPods()}
	programs := p.pickProgramChanges(round)
	rotation := p.random.IntN(roundSteps / 2)
	for i := range roundSteps {
		if i == rotation {
			result.steps = append(result.steps, step{change: rotationStarts})
		}
		var next step
		if i%programStep == programStep-1 && len(programs) > 0 {
			next = p.planProgramStep(programs[i/programStep%len(programs)])
		} else {
			next = p.planPodStep()
		}
		next.pause = time.Duration(p.random.Int64N(int64(maxStepDelay)))
		result.steps = append(result.steps, next)
		if i%policyStep == 0 {
			result.steps = append(result.steps, p.planPolicyStep())
		}
	}
	result.steps = append(result.steps, step{change: rotationEnds})
	result.steps = append(result.steps, p.planPolicyReset()...)
	// Finish with pods like the initial pods. A service keeps the ports of its last pods, and the state after a
	// round must not depend on the plan.
	ending := slices.Concat(p.running...)
	last := p.startInitialPods()
	result.steps = append(result.steps, step{change: podStarts, starts: last})
	for _, next := range last {
		ending = append(ending, next.name)
	}
	for _, name := range ending {
		result.steps = append(result.steps, step{change: podStops, stops: []string{name}})
	}
	return result
}

// planner tracks which pods are running after the steps planned so far.
type planner struct {
	random   *rand.Rand
	services []service
	running  [][]string // names of each service's pods, the oldest first
	started  int        // number of pods that have ever started
	route    int        // index of the current route in listRoutes
}

// pickProgramChanges returns the process restarts that a round cycles through. Most rounds have none.
func (p *planner) pickProgramChanges(round int) []change {
	if round%programsEvery != 1 || round > lastProgramsRound {
		return nil
	}
	all := []change{registrarDies, dnsReplaced, envoyReplaced, nodeCrashes}
	p.random.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	return all
}

// planProgramStep returns a step that restarts one or all of the node's processes.
func (p *planner) planProgramStep(c change) step {
	next := step{change: c}
	if c == nodeCrashes {
		next.stops = slices.Concat(p.running...)
		clear(p.running)
		next.starts = p.startInitialPods()
	}
	return next
}

// planPodStep returns a step that starts or stops pods. Each service keeps at least one pod.
func (p *planner) planPodStep() step {
	of := p.random.IntN(len(p.services))
	other := (of + 1) % len(p.services)
	switch n := len(p.running[of]); {
	case n > 1 && len(p.running[other]) < maxPods && p.random.IntN(3) == 0:
		return step{change: addressMoves, stops: []string{p.stopRandomPod(of)}, starts: []pod{p.startRandomPod(other)}}
	case n == maxPods || n > 1 && p.random.IntN(2) == 0:
		return step{change: podStops, stops: []string{p.stopRandomPod(of)}}
	}
	return step{change: podStarts, starts: []pod{p.startRandomPod(of)}}
}

// planPolicyStep returns a step that changes the route or a rule. Its pause lets the change apply before the next step
// can kill the registrar.
func (p *planner) planPolicyStep() step {
	if routes := listRoutes(); p.random.IntN(2) == 0 {
		p.route = (p.route + 1 + p.random.IntN(len(routes)-1)) % len(routes)
		return step{change: routeChanges, route: routes[p.route], pause: policyWindow}
	}
	rules, service := listRules(), p.services[p.random.IntN(len(p.services))]
	return step{change: ruleChanges, rule: rules[p.random.IntN(len(rules))], service: service.name, pause: policyWindow}
}

// planPolicyReset returns the steps that remove the route and the rules.
func (p *planner) planPolicyReset() (steps []step) {
	if p.route != 0 {
		steps = append(steps, step{change: routeChanges, route: listRoutes()[0]})
	}
	for _, s := range p.services {
		steps = append(steps, step{change: ruleChanges, service: s.name})
	}
	return steps
}

// startInitialPods starts one pod of each service, with all ports.
func (p *planner) startInitialPods() []pod {
	started := make([]pod, len(p.services))
	for i, s := range p.services {
		started[i] = p.addPod(i, s.declarations[0])
	}
	return started
}

// startRandomPod starts a pod with a random declaration of its service.
func (p *planner) startRandomPod(of int) pod {
	declarations := p.services[of].declarations
	return p.addPod(of, declarations[p.random.IntN(len(declarations))])
}

func (p *planner) addPod(of int, d declaration) pod {
	p.started++
	next := pod{declaration: d, service: p.services[of].name}
	next.name = fmt.Sprintf("%s-%d", next.service, p.started)
	p.running[of] = append(p.running[of], next.name)
	return next
}

// stopRandomPod stops a random pod of a service.
func (p *planner) stopRandomPod(of int) string {
	i := p.random.IntN(len(p.running[of]))
	name := p.running[of][i]
	p.running[of] = slices.Delete(p.running[of], i, i+1)
	return name
}
