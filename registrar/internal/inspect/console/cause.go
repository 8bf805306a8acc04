package console

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/diagnosis"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
	"github.com/portolan-mesh/portolan/registrar/internal/setting"
)

// addDiagnosis adds the rows that check would print for the same calls, in the same order. It omits the causes that have ended.
func (v *view) addDiagnosis() {
	for _, r := range diagnosis.Diagnose(v.collectEvidence()) {
		a := v.describeCalls(r)
		for _, symptom := range r.Symptoms {
			s := v.describeCalls(symptom)
			s.port.isSymptom = r.Severity != diagnosis.Note
			a.services = append(a.services, s.services...)
			a.Details = append(a.Details, fmt.Sprintf("Probably why %s of the calls to %s fail", s.Figure, s.Subject))
		}
		if r.Origin != (diagnosis.Port{}) {
			a.Details = append(a.Details, "Probably because of "+strings.TrimPrefix(r.Origin.Service, strayPrefix)+":"+r.Origin.Number)
		}
		if r.Severity == diagnosis.Note && r.IsListed {
			a.State, a.Badge = warning, "errors"
		} else if r.Severity == diagnosis.Note {
			a.State, a.Badge = idle, "note"
		}
		if r.Severity != diagnosis.Ended {
			v.attention = append(v.attention, a)
		}
	}
}

// describeCalls returns a row with its callers and numbers, and marks its edges.
func (v *view) describeCalls(r diagnosis.Row) attention {
	service, isStray := strings.CutPrefix(r.Port.Service, strayPrefix)
	target := &edge{Service: service, Port: r.Port.Number, Stray: isStray}
	callers := traffic.SortByCount(r.Callers)
	if r.Kind == diagnosis.Denied && r.Cause != nil { // the rule may have admitted some callers since
		callers = slices.Clone(r.Cause.Callers)
		slices.SortStableFunc(callers, func(a, b string) int { return cmp.Compare(r.Callers[b], r.Callers[a]) })
	}
	a := v.newAttention(target, callers...)
	a.State, a.Cause, a.kind = refused, r.DescribeReason(), r.Kind
	if len(r.Failures) > 0 {
		a.State, a.Figure, a.Unit = failing, formatShare(float64(r.Affected)/float64(r.Total)), "of "+formatRate(float64(r.Total)/countSeconds)
		a.Spark = new(drawCalls(a.port.Stats))
	} else if r.Affected > 0 {
		a.Figure = formatRate(float64(r.Affected) / countSeconds)
	}
	a.Badge = a.State.String()
	a.addConfiguration(r)
	if a.Badge == "down" {
		v.linkExplanation(&a)
	}
	for _, e := range a.edges {
		e.addWhy(a.Cause)
		e.hasAlarm = e.hasAlarm || r.IsListed
	}
	return a
}

// addConfiguration adds what the port's settings and state say about the row's cause.
func (a *attention) addConfiguration(r diagnosis.Row) {
	switch p := a.port; {
	case r.Kind == diagnosis.Application && len(p.Failures()) == 1:
		a.Cause = listFailures(&p.Stats)[0]
	case r.Kind == diagnosis.Denied && len(p.MayCall) == 1 && p.MayCall[0].IsRestricted():
		a.Details = append(a.Details, "The port admits "+strings.Join(p.MayCall[0].ListEntries(nil), "; "))
	case r.Kind == diagnosis.Limited:
		for _, limit := range p.PodSettings.Select(func(s setting.Row) bool { return s.Key == annotation.KeyRateLimit && s.State == setting.Active }) {
			a.Details = append(a.Details, "The limit is `"+limit.Text+"`")
		}
	case r.Kind == diagnosis.Kind(outcome.NoMatchingRule):
		a.Details = append(a.Details, "Unless the 404 is intended, add a final rule without matches")
	case r.Kind == diagnosis.Kind(outcome.NoReadyPod) && r.Cause != nil:
		a.State, a.Badge, a.Figure, a.Unit = failing, "down", "0", "of "+text.FormatCount(p.Pods, "pod")
	case r.Kind == diagnosis.Kind(outcome.NoReadyPod) && p.Ready > 0: // the row stays, because a subset may still have no pod
		a.Details = append(a.Details, "The port has a ready pod now")
	case r.Kind == diagnosis.Fault && r.Cause != nil:
		a.State, a.Badge, a.fault = warning, "fault", r.Cause.Subject
		worst := p.faults[0]
		pods := map[string]uint64{}
		for _, f := range p.faults {
			pods[f.String()]++
			if f.Abort > 0 {
				worst = f
			}
		}
		a.Cause = "an injected fault " + setting.DescribeFaultEffect(worst.Fault, "requests")
		for _, fault := range traffic.SortByCount(pods) {
			a.Details = append(a.Details, fmt.Sprintf("On %d of %s: `%s`", pods[fault], text.FormatCount(p.Pods, "pod"), fault))
		}
		if r.Affected == 0 && p.P95() > 0 {
			a.Figure, a.Unit = formatSeconds(p.P95()), "p95"
		}
	}
}
