package explain

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
	"github.com/portolan-mesh/portolan/registrar/internal/setting"
)

const faultStep = "fault"

// FormatClearCommand returns the command that ends a workload's faults.
func FormatClearCommand(namespace string, w Workload) string {
	return fmt.Sprintf("kubectl portolan fault -n %s %s --clear", namespace, w)
}

// findFault returns a pod's active fault if it selects the caller, or nil.
func (t callTarget) findFault(d endpoint) *annotation.Fault {
	f := (*d.rule).getLimits().Fault
	if f == nil || !f.IsActive(t.now) || f.From != annotation.FromMesh && !f.Callers().Allows(access.Caller{ID: t.caller.SPIFFE}, t.caller.trustDomain()) {
		return nil
	}
	return f
}

// checkFaults names the faults that the call gets. It fails only if every pod aborts every request.
func (t callTarget) checkFaults() finding {
	s, notes, count := finding{step: faultStep}, podNotes{}, 0
	destinations := t.listDestinations()
	var aborts []annotation.Fault
	for _, d := range destinations {
		f := t.findFault(d)
		if f == nil {
			continue
		}
		count++
		notes.add(d.Pod, quoteEntry(f.String(), setting.GetFaultOrigin()))
		miss, fix := t.explainMiss(d)
		if miss != "" {
			notes.add(d.Pod, "it misses the call, because "+miss)
		} else if f.Abort > 0 {
			aborts = append(aborts, *f)
		}
		effect := describeEffect(*f)
		cause := fmt.Sprintf("an injected fault at %s %s until %s", d.Pod, effect.full, f.Until.Format(timeFormat))
		switch {
		case s.advice != "" && (miss != "" || f.Abort == 0 || len(aborts) > 1): // an earlier pod's finding says as much
		case miss != "":
			s = s.warn("the injected fault at "+d.Pod+" misses the call, because "+miss, "").suggest(fix).observe("an injected fault misses it, because %s", miss)
		default:
			s = s.warn(cause, t.suggestClearing(d, *f)).observeSentence(effect.prepend("an injected fault "))
		}
	}
	if s.notes = notes.format(); count > 0 {
		s.text = fmt.Sprintf("%d of %d pods have a fault for the caller", count, len(destinations))
	}
	if s.advice != "" && count < len(destinations) {
		s.observation = s.observation.add(fmt.Sprintf(" at %d of %d pods", count, len(destinations)))
	}
	switch {
	case len(aborts) == 0:
	case len(aborts) < len(destinations):
		s.scope = newSentence(t.describeAborts(aborts))
		s.cause = s.scope.full + ", because " + s.cause
	case !slices.ContainsFunc(aborts, func(f annotation.Fault) bool { return f.Percent < 100 }):
		s.result = failed
	}
	return s
}

const retriesSucceed = "retries reach another pod"

// describeAborts says what becomes of the calls if only some pods abort requests. aborts has the fault of each such pod.
func (t callTarget) describeAborts(aborts []annotation.Fault) string {
	result := retriesSucceed
	for _, f := range aborts {
		switch retries := t.request.countRetries(f.Abort); {
		case retries == 0 && t.isSticky && f.Percent == 100:
			return "some sessions always fail"
		case retries == 0:
			return "some calls fail"
		case retries < len(aborts) || f.Delay > 0 && t.request.rule.TotalTimeout() > 0:
			result = "retries may not suffice"
		}
	}
	return result
}

func describeEffect(f annotation.Fault) sentence {
	share := fmt.Sprintf("%d%% of requests", f.Percent)
	if f.Percent == 100 {
		share = "every request"
	}
	effect := newSentence(setting.DescribeFaultEffect(f, share))
	if f.Abort > 0 && f.Delay > 0 {
		return effect.addMinor(" after " + f.Delay.String())
	}
	return effect
}

// suggestClearing returns a command that ends the fault on all pods that get the call.
func (t callTarget) suggestClearing(d endpoint, f annotation.Fault) string {
	namespace, name, _ := strings.Cut(d.Pod, "/")
	command := FormatClearCommand(namespace, Workload{KindPod, name})
	if slices.ContainsFunc(t.listDestinations(), func(other endpoint) bool { return other.Pod != d.Pod && t.findFault(other) != nil }) {
		command = "`kubectl portolan check` prints the command for each workload"
		if _, service, ok := strings.Cut(t.log.service, "/"); ok && !d.byHostname {
			command = fmt.Sprintf("kubectl portolan fault -n %s svc/%s --port %d --clear", namespace, service, f.Port)
		}
	}
	return cmp.Or(t.fixes.guess, fmt.Sprintf("wait until %s, or end the fault: %s", f.Until.Format(timeFormat), command))
}

// blameFault returns the fix for a failure that a fault causes now, or "".
func (t callTarget) blameFault(failure outcome.Failure) string {
	isAbort, isSlow := failure == outcome.InjectedFault, failure == outcome.Timeout || failure == outcome.NoResponse
	for _, d := range t.listDestinations() {
		if miss, _ := t.explainMiss(d); miss != "" {
			continue
		}
		if f := t.findFault(d); f != nil && (isAbort && f.Abort > 0 || isSlow && f.Delay > 0) {
			return t.suggestClearing(d, *f)
		}
	}
	switch {
	case isAbort && t.peer != "":
		return "ask the operators of the mesh " + t.peer + " when the fault ends"
	case isAbort && t.hasUnknownRule():
		return askAllNodes
	}
	return ""
}
