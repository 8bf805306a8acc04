package diagnosis

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

const (
	// warningRatio is the share of a caller's calls above which the mesh's failures are a warning, as in the alerts.
	warningRatio = 0.05
	// currentWindow is how much older than a port's newest flow another flow may be, and still describe the port's state.
	currentWindow = time.Minute
)

// Diagnose returns a row for each port and cause, in the order in which to show them.
func Diagnose(e Evidence) []Row {
	t := table{causes: map[Port][]*entry{}, entries: map[entryKey]*entry{}, flows: map[Port][]*Flow{}, backends: map[Port][]Backend{}}
	for _, b := range e.Backends {
		t.backends[b.Port] = append(t.backends[b.Port], b)
	}
	for _, c := range e.Causes {
		t.addCause(c)
	}
	refusals := indexRefusals(e.Causes)
	for i, f := range e.Flows {
		port := Port{f.Service, f.Port}
		if f.Port == "" && f.Silent { // the counters omit the port of a pod IP that has sent nothing
			port = cmp.Or(refusals[[2]string{f.Identity, f.Service}], port)
		}
		t.flows[port] = append(t.flows[port], &e.Flows[i])
	}
	for _, port := range slices.SortedFunc(maps.Keys(t.flows), func(a, b Port) int { return cmp.Compare(a.String(), b.String()) }) {
		t.addPort(port)
	}
	var rows []Row
	for _, entry := range t.order {
		rows = append(rows, t.judge(entry))
	}
	slices.SortStableFunc(rows, compareRows)
	linkSymptoms(rows, t.backends, e.IsUntimed)
	slices.SortStableFunc(rows, compareRows)
	return rows
}

// indexRefusals returns a port that refuses a caller, by the caller and the port's service.
func indexRefusals(causes []Cause) map[[2]string]Port {
	ports := map[[2]string]Port{}
	for _, c := range causes {
		for _, caller := range c.Callers {
			for _, port := range c.Ports { // the pod's own port follows those of its Services
				ports[[2]string{caller, port.Service}] = port
			}
		}
	}
	return ports
}

// table groups the evidence into entries.
type table struct {
	entries map[entryKey]*entry
	order   []*entry
	// causes holds the entries that have a Cause.
	causes   map[Port][]*entry
	flows    map[Port][]*Flow
	backends map[Port][]Backend
}

// entryKey has a subject for a Cause, and otherwise a port.
type entryKey struct {
	kind    Kind
	subject string
	port    Port
}

// entry is a row before its severity is known.
type entry struct {
	Row

	// served counts each caller's calls to the entry's ports.
	served map[string]uint64
	// unjudged counts each caller's affected calls whose severity depends on the numbers.
	unjudged map[string]uint64
	// steadyServed and steadyUnjudged are like served and unjudged, by the flows' steady shares. seen counts the failures behind them.
	steadyServed, steadyUnjudged map[string]float64
	seen                         uint64
	// isMainCause is set for the largest cause at a port that loses most of its calls, or all of its newest calls.
	isMainCause bool
	// hasPeer is set if a peer got some of the affected calls. Its settings are unknown.
	hasPeer bool
}

func (t *table) ensure(key entryKey) *entry {
	if t.entries[key] == nil {
		row := Row{Kind: key.kind, Port: key.port, Callers: map[string]uint64{}, Failures: map[outcome.Failure]uint64{}}
		t.entries[key] = &entry{
			Row: row, served: map[string]uint64{}, unjudged: map[string]uint64{}, steadyServed: map[string]float64{}, steadyUnjudged: map[string]float64{},
		}
		t.order = append(t.order, t.entries[key])
	}
	return t.entries[key]
}

func (t *table) addCause(c Cause) {
	e := t.ensure(entryKey{kind: c.Kind, subject: c.Subject})
	for _, port := range c.Ports {
		if !slices.Contains(t.causes[port], e) {
			t.causes[port] = append(t.causes[port], e)
		}
	}
	callers := slices.Clone(c.Callers)
	refusesPlaintext := c.RefusesPlaintext
	if old := e.Cause; old != nil {
		callers = append(callers, old.Callers...)
		refusesPlaintext = refusesPlaintext || old.RefusesPlaintext
		if cmp.Or(cmp.Compare(old.Severity, c.Severity), len(old.Callers)-len(c.Callers)) >= 0 {
			c = *old
		}
	}
	c.Callers = slices.Compact(slices.Sorted(slices.Values(callers)))
	c.RefusesPlaintext = refusesPlaintext
	e.Cause = &c
	e.Verdict = c.Verdict
	e.Port = cmp.Or(c.Ports...)
}

// addPort adds the flows of one port to the entries that they affect.
func (t *table) addPort(port Port) {
	flows := t.flows[port]
	newestAge := slices.MinFunc(flows, func(a, b *Flow) int { return cmp.Compare(a.Age, b.Age) }).Age
	isCurrent := func(f *Flow) bool { return f.Age-newestAge <= currentWindow }
	affected := map[*entry]map[*Flow]bool{}
	var current, newest tally
	for _, f := range flows {
		lost := map[*entry]uint64{}
		for _, p := range listParts(*f, t.causes[port]) {
			if p.kind == Application && !isCurrent(f) {
				continue // newer calls show whether the application still fails
			}
			e := t.findEntry(port, p.kind, *f)
			e.addPart(*f, p)
			if affected[e] == nil {
				affected[e] = map[*Flow]bool{}
			}
			affected[e][f] = true
			if f.Verdicts[p.kind].Severity != Ended && !t.hasEnded(e) {
				lost[e] += p.count
			}
		}
		if isCurrent(f) {
			current.add(f, lost)
		}
		if f.Age == newestAge {
			newest.add(f, lost)
		}
	}
	for e, isAffected := range affected {
		for _, f := range flows {
			if !f.Partial && (isCurrent(f) || isAffected[f]) {
				e.addTotal(*f)
			}
		}
	}
	if 2*current.lost > current.calls {
		current.markMainCause()
	}
	if traffic.IsOutage(newest.calls, newest.lost) {
		newest.markMainCause()
	}
}

// tally counts a port's calls, and those of them that have failed or were refused for a cause that has not ended.
type tally struct {
	calls, lost uint64
	byEntry     map[*entry]uint64
}

func (t *tally) add(f *Flow, lost map[*entry]uint64) {
	if f.Partial { // the caller's node counts the same calls
		return
	}
	if t.byEntry == nil {
		t.byEntry = map[*entry]uint64{}
	}
	t.calls += f.CountAll()
	if f.CountRouteFailures() > 0 { // as in addTotal
		t.calls += f.Forwarded
	}
	for e, n := range lost {
		t.lost += n
		t.byEntry[e] += n
	}
}

// markMainCause marks the entries with the most lost calls, of which there must be some.
func (t *tally) markMainCause() {
	most := slices.Max(slices.Collect(maps.Values(t.byEntry)))
	for e, n := range t.byEntry {
		e.isMainCause = e.isMainCause || n == most
	}
}

// findEntry returns the entry of the cause that explains a flow's calls of one kind, or else the port's own entry.
func (t *table) findEntry(port Port, kind Kind, f Flow) *entry {
	causes := slices.DeleteFunc(slices.Clone(t.causes[port]), func(e *entry) bool { return e.Kind != kind })
	if len(causes) == 0 {
		return t.ensure(entryKey{kind: kind, port: port})
	}
	e := causes[max(0, slices.IndexFunc(causes, func(e *entry) bool { return e.Cause.refuses(f) }))]
	if e.Affected == 0 {
		e.Port = port
	}
	return e
}

func (e *entry) addPart(f Flow, p part) {
	if e.Affected == 0 || f.Age < e.age {
		e.age = f.Age
	}
	e.Affected += p.count
	e.hasPeer = e.hasPeer || f.Peer != ""
	e.Callers[f.Caller] += p.count
	if p.failure != "" {
		e.Failures[p.failure] += p.count
	}
	v := f.Verdicts[p.kind]
	if v.Severity == 0 {
		weight, seen := f.weighPart(p)
		e.unjudged[f.Caller] += p.count
		e.steadyUnjudged[f.Caller] += weight
		e.seen += seen
	}
	if e.Cause == nil && (v.Severity > e.Severity || e.Verdict == Verdict{}) {
		e.Verdict = v
	}
	e.Severity = max(e.Severity, v.Severity)
}

func (e *entry) addTotal(f Flow) {
	calls := f.CountAll()
	if outcome.Failure(e.Kind).IsFromRoute() { // otherwise the requests to other backends say nothing about the port's own pods
		calls += f.Forwarded
	}
	e.Total += calls
	e.served[f.Caller] += calls
	e.steadyServed[f.Caller] += f.weigh()
}

// judge returns an entry's row with its severity.
func (t *table) judge(e *entry) Row {
	row := e.Row
	if row.Total > 0 {
		row.Total = max(row.Total, row.Affected)
	}
	if t.hasEnded(e) {
		row.Verdict = Verdict{Severity: Ended, Detail: "no " + string(row.Kind) + " stops them now"}
		return row
	}
	if byNumbers := e.judgeNumbers(); byNumbers > row.Severity {
		if row.Severity != 0 && row.Cause == nil { // the reason was for the milder severity
			row.Verdict = Verdict{}
		}
		row.Severity = byNumbers
	}
	row.IsListed = row.Severity >= Warning || row.Kind == Application && e.judgeErrors() == listed
	return row
}

// hasEnded reports whether the port's pods no longer have the setting that stopped the entry's calls.
func (t *table) hasEnded(e *entry) bool {
	backends := t.backends[e.Port]
	return e.Cause == nil && !e.hasPeer && (e.Kind == Denied || e.Kind == Limited || e.Kind == Fault) && len(backends) > 0 &&
		!slices.ContainsFunc(backends, func(b Backend) bool { return slices.Contains(b.MayStop, e.Kind) })
}

// judgeNumbers returns the severity of the calls that no node has judged. Refusals can be intended, so they need attention only
// if they affect most calls.
func (e *entry) judgeNumbers() Severity {
	var unjudged uint64
	for caller, n := range e.unjudged {
		unjudged += n
		if e.failsCaller(caller) {
			return Warning
		}
	}
	switch {
	case unjudged == 0:
		return Ended
	case e.Kind == Application && e.judgeErrors() == warned, e.Kind != Application && e.isMainCause, e.Kind == Denied && 2*unjudged > e.Total:
		return Warning
	}
	return Note
}

// failsCaller reports whether the mesh stops or fails so many calls of one caller that the other callers do not matter.
func (e *entry) failsCaller(caller string) bool {
	switch {
	case e.Kind == Application || e.Kind == Denied:
		return false
	case e.IsRefusal():
		return 2*e.unjudged[caller] > e.served[caller]
	case e.Kind == Fault || e.Kind == Waiting || outcome.Failure(e.Kind).IsFromRoute(): // they have no steady share
		return float64(e.unjudged[caller]) > warningRatio*float64(e.served[caller])
	}
	return e.steadyUnjudged[caller] > warningRatio*e.steadyServed[caller]
}

// judgeErrors returns the level of an application's errors. If the port loses most of its latest calls, the callers without
// errors do not count, because their calls may be older.
func (e *entry) judgeErrors() level {
	var failed, all float64
	for _, caller := range slices.Sorted(maps.Keys(e.steadyServed)) {
		if !e.isMainCause || e.unjudged[caller] > 0 {
			failed, all = failed+e.steadyUnjudged[caller], all+e.steadyServed[caller]
		}
	}
	return judgeShare(failed, all, e.seen)
}
