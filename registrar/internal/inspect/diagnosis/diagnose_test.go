package diagnosis

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// newFlow returns calls to port 80 of a service, of which some have failed.
func newFlow(caller, service string, calls, failed uint64, failure outcome.Failure) Flow {
	f := Flow{Identity: "sa/" + caller, Caller: caller, Service: service, Port: "80", Calls: calls, Failed: failed}
	if failed > 0 {
		f.Failures = map[outcome.Failure]uint64{failure: failed}
	}
	return f
}

func editFlow(f Flow, edit func(*Flow)) Flow {
	edit(&f)
	return f
}

func newDenied(caller, service string, denied uint64) Flow {
	return editFlow(newFlow(caller, service, 0, 0, ""), func(f *Flow) { f.Denied = denied })
}

// listBackends gives each service one workload with the same name.
func listBackends(services ...string) (backends []Backend) {
	for _, s := range services {
		backends = append(backends, Backend{Port: Port{s, "80"}, Workload: s})
	}
	return backends
}

func newRefusal(service, caller string) Cause {
	return Cause{Severity: Note, Kind: Denied, Subject: service, Ports: []Port{{service, "80"}}, Callers: []string{caller}}
}

func newPlaintextRefusal(service, caller string) Cause {
	c := newRefusal(service, caller)
	c.RefusesPlaintext = true
	return c
}

func newDelay(service string) Cause {
	return Cause{Severity: Warning, Kind: Fault, Subject: service, Ports: []Port{{service, "80"}}, Delays: true}
}

func formatRows(rows []Row) (lines []string) {
	severities := map[Severity]string{Ended: "ended", Note: "note", Warning: "warning", Outage: "outage"}
	for _, r := range rows {
		parts := []string{fmt.Sprintf("%s %s %s %d/%d", severities[r.Severity], r.Port.Service, r.Kind, r.Affected, r.Total)}
		for _, s := range r.Symptoms {
			parts = append(parts, fmt.Sprintf("%s %d/%d", s.Port.Service, s.Affected, s.Total))
		}
		lines = append(lines, strings.Join(parts, " > "))
	}
	return lines
}

// newCanaryIncident returns the evidence of two nodes. The rule of catalog refuses a canary, catalog has an injected delay,
// and votes fails some calls by itself.
func newCanaryIncident() (e Evidence) {
	for range 2 {
		e.Add(Evidence{
			Flows: []Flow{
				newFlow("client", "web", 90, 0, ""), newFlow("client", "web-v2", 10, 10, outcome.ServerError), newFlow("web", "votes", 100, 3, outcome.ServerError),
				newFlow("web", "catalog", 90, 0, ""), newDenied("web-v2", "catalog", 10), newFlow("votes", "catalog", 50, 0, ""),
			},
			Backends: listBackends("web", "web-v2", "catalog", "votes"),
			Causes:   []Cause{newDelay("catalog"), newRefusal("catalog", "sa/web-v2")},
		})
	}
	return e
}

// The cause comes first with its symptoms, in whatever order the nodes report.
func TestCanaryIncident(t *testing.T) {
	t.Parallel()
	want := []string{"warning catalog access rule 20/300 > web-v2 20/20", "warning catalog fault 0/0", "warning web-v2 application 20/20", "note votes application 6/200"}
	random := rand.New(rand.NewPCG(1, 2))
	for range 20 {
		e := newCanaryIncident()
		random.Shuffle(len(e.Flows), func(i, j int) { e.Flows[i], e.Flows[j] = e.Flows[j], e.Flows[i] })
		slices.Reverse(e.Causes[random.IntN(len(e.Causes)):])
		if diff := cmp.Diff(want, formatRows(Diagnose(e))); diff != "" {
			t.Fatalf("-want +got:\n%s", diff)
		}
	}
}

func TestDiagnose(t *testing.T) {
	t.Parallel()
	fail := func(caller, service string, calls, failed uint64) Flow {
		return newFlow(caller, service, calls, failed, outcome.ServerError)
	}
	age := func(f Flow, d time.Duration) Flow { return editFlow(f, func(f *Flow) { f.Age = d }) }
	limit := func(calls, limited uint64) Flow {
		return editFlow(fail("a", "web", calls, 0), func(f *Flow) { f.Limited = limited })
	}
	limited := []Backend{{Port: Port{"web", "80"}, MayStop: []Kind{Limited}}}
	for name, tt := range map[string]struct {
		evidence Evidence
		want     []string
	}{
		"less than a fifth": {Evidence{Flows: []Flow{fail("a", "web", 19, 19), fail("b", "web", 81, 0)}}, []string{"note web application 19/100"}},
		"a fifth":           {Evidence{Flows: []Flow{fail("a", "web", 20, 20), fail("b", "web", 80, 0)}}, []string{"warning web application 20/100"}},
		"two errors":        {Evidence{Flows: []Flow{fail("a", "web", 5, 2)}}, []string{"note web application 2/5"}},
		"a refused connection to a pod IP": {
			Evidence{
				Flows:    []Flow{fail("a", "web", 9, 9), editFlow(fail("web", "db", 9, 0), func(f *Flow) { f.Silent, f.Port = true, "" })},
				Backends: listBackends("web"), Causes: []Cause{newRefusal("db", "sa/web")},
			},
			[]string{"warning db access rule 9/9 > web 9/9", "warning web application 9/9"},
		},
		"earlier successes hide no outage": {
			Evidence{Flows: []Flow{fail("a", "web", 5, 5), age(fail("b", "web", 300, 0), time.Second)}}, []string{"warning web application 5/305"},
		},
		"earlier successes outweigh one error": {
			Evidence{Flows: []Flow{fail("a", "web", 1, 1), age(fail("b", "web", 300, 0), time.Second)}}, []string{"note web application 1/301"},
		},
		"earlier successes hide no lockout": {
			Evidence{Flows: []Flow{newDenied("a", "web", 20), age(fail("b", "web", 300, 0), time.Second)}}, []string{"warning web access rule 20/320"},
		},
		"an outage is not the application's": {
			Evidence{Flows: []Flow{newFlow("a", "web", 9, 9, outcome.NoReadyPod), age(fail("b", "web", 300, 3), time.Second)}},
			[]string{"warning web " + string(outcome.NoReadyPod) + " 9/309", "note web application 3/309"},
		},
		"two causes stop most calls together": {
			Evidence{Flows: []Flow{fail("a", "web", 55, 10), newDenied("b", "web", 45)}}, []string{"warning web access rule 45/100", "note web application 10/100"},
		},
		"one of the two causes has ended": {
			Evidence{Flows: []Flow{fail("a", "web", 55, 10), newDenied("b", "web", 45)}, Backends: listBackends("web")},
			[]string{"note web application 10/100", "ended web access rule 45/100"},
		},
		"a peer refuses the calls of a failover": {
			Evidence{Flows: []Flow{editFlow(newDenied("a", "web", 9), func(f *Flow) { f.Peer = "east" })}, Backends: listBackends("web")},
			[]string{"warning web access rule 9/9"},
		},
		"errors are over": {Evidence{Flows: []Flow{age(fail("a", "web", 300, 300), 2*time.Minute), fail("b", "web", 9, 0)}}, nil},
		"the mesh fails one caller": {
			Evidence{Flows: []Flow{newFlow("a", "web", 10, 1, outcome.PodNotReached), fail("b", "web", 990, 0)}},
			[]string{"warning web " + string(outcome.PodNotReached) + " 1/1000"},
		},
		"a chain": {
			Evidence{Flows: []Flow{fail("a", "web", 99, 9), fail("web", "api", 99, 9), newFlow("api", "db", 9, 9, outcome.NoReadyPod)}, Backends: listBackends("web", "api")},
			[]string{"warning db " + string(outcome.NoReadyPod) + " 9/9 > api 9/99 > web 9/99", "note api application 9/99", "note web application 9/99"},
		},
		"a chain of a few errors": {
			Evidence{Flows: []Flow{fail("a", "web", 99, 3), fail("web", "votes", 99, 3)}, Backends: listBackends("web")}, []string{"note votes application 3/99 > web 3/99", "note web application 3/99"},
		},
		"a cycle": {
			Evidence{Flows: []Flow{fail("a", "b", 9, 9), fail("b", "a", 9, 9), fail("a", "a", 1, 1)}, Backends: listBackends("a", "b")},
			[]string{"warning b application 9/9 > a 10/10", "warning a application 10/10"},
		},
		"too few refusals to explain the errors": {
			Evidence{Flows: []Flow{fail("a", "web", 99, 99), newDenied("web", "db", 1), fail("b", "db", 9, 0)}, Backends: listBackends("web")},
			[]string{"warning web application 99/99", "note db access rule 1/10"},
		},
		"the application tolerates its refusals": {
			Evidence{Flows: []Flow{fail("a", "web", 99, 1), newDenied("web", "db", 99), fail("b", "db", 99, 0)}, Backends: listBackends("web")},
			[]string{"note db access rule 99/198", "note web application 1/99"},
		},
		"a refused raw TCP connection": {
			Evidence{
				Flows:    []Flow{fail("a", "web", 99, 9), editFlow(fail("web", "db", 9, 0), func(f *Flow) { f.Silent = true })},
				Backends: listBackends("web", "db"), Causes: []Cause{newRefusal("db", "sa/web")},
			},
			[]string{"warning db access rule 9/9 > web 9/99", "note web application 9/99"},
		},
		"a silent server": {
			Evidence{Flows: []Flow{editFlow(fail("web", "db", 9, 0), func(f *Flow) { f.Silent = true })}, Causes: []Cause{newRefusal("db", "sa/other")}},
			[]string{"note db access rule 0/0"},
		},
		"a refused plaintext connection": {
			Evidence{
				Flows:  []Flow{editFlow(newFlow("web", "db", 9, 9, outcome.PodNotReached), func(f *Flow) { f.Plaintext = true })},
				Causes: []Cause{newRefusal("db", "sa/other"), newPlaintextRefusal("db", "pod web-1"), newRefusal("db", "sa/third")},
			},
			[]string{"warning db access rule 9/9"},
		},
		"a refused plaintext connection, as v0.6.0 reports it": {
			Evidence{
				Flows:  []Flow{editFlow(newFlow("web", "db", 9, 9, outcome.PodNotReached), func(f *Flow) { f.Plaintext = true })},
				Causes: []Cause{newRefusal("db", "pod web-1"+InPlaintext)},
			},
			[]string{"warning db access rule 9/9"},
		},
		"a delay does not cause earlier timeouts": {
			Evidence{
				Flows:  []Flow{editFlow(newFlow("web", "db", 9, 9, outcome.NoResponse), func(f *Flow) { f.Verdicts = map[Kind]Verdict{Application: {Severity: Ended}} })},
				Causes: []Cause{newDelay("db")},
			},
			[]string{"warning db fault 0/0", "ended db application 9/9"},
		},
		"a delay causes timeouts": {
			Evidence{
				Flows:    []Flow{fail("a", "web", 99, 9), newFlow("web", "db", 99, 9, outcome.NoResponse)},
				Backends: listBackends("web", "db"), Causes: []Cause{newDelay("db")},
			},
			[]string{"warning db fault 9/99 > web 9/99", "note web application 9/99"},
		},
		"the rule is corrected": {
			Evidence{Flows: []Flow{fail("a", "web", 9, 9), newDenied("web", "db", 9)}, Backends: listBackends("web", "db")},
			[]string{"ended db access rule 9/9 > web 9/9", "ended web application 9/9"},
		},
		"errors outlast the corrected rule": {
			Evidence{Flows: []Flow{fail("a", "web", 9, 9), age(newDenied("web", "db", 9), time.Second)}, Backends: listBackends("web", "db")},
			[]string{"warning web application 9/9", "ended db access rule 9/9"},
		},
		"another refusal": {
			Evidence{Flows: []Flow{editFlow(newDenied("a", "web", 9), func(f *Flow) { f.Denial = outcome.ReasonOtherPort })}, Backends: listBackends("web")},
			[]string{"warning web " + outcome.ReasonOtherPort + " 9/9"},
		},
		"the fault is cleared": {Evidence{Flows: []Flow{newFlow("a", "web", 9, 9, outcome.InjectedFault)}, Backends: listBackends("web")}, []string{"ended web fault 9/9"}},
		"a fault at a peer":    {Evidence{Flows: []Flow{newFlow("a", "web", 9, 9, outcome.InjectedFault)}}, []string{"warning web fault 9/9"}},
		"half are limited":     {Evidence{Flows: []Flow{limit(9, 9)}, Backends: limited}, []string{"note web rate limit 9/18"}},
		"most are limited":     {Evidence{Flows: []Flow{limit(9, 10)}, Backends: limited}, []string{"warning web rate limit 10/19"}},
		"the limit is removed": {Evidence{Flows: []Flow{limit(9, 10)}, Backends: listBackends("web")}, []string{"ended web rate limit 10/19"}},
	} {
		if diff := cmp.Diff(tt.want, formatRows(Diagnose(tt.evidence))); diff != "" {
			t.Errorf("%s: -want +got:\n%s", name, diff)
		}
	}
}
