package problems

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"

	"github.com/portolan-mesh/portolan/api/limit"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/admission"
)

// maxMessageBytes limits the text of a problem. An event holds no more, and the status shows the same text.
const maxMessageBytes = 1024

// Category groups the problems that one check finds. Each check replaces all problems of its category, so solved
// problems disappear.
type Category uint8

// The categories, in the order in which the status lists them.
const (
	// Requested holds mistakes in annotations and labels.
	Requested Category = iota
	// Adoption holds the reason why a pod that should be in the mesh runs outside it.
	Adoption
	// Transition holds the reason why a running pod could not start or stop using the mesh for Kubernetes Services, or
	// could not get its mesh name.
	Transition
	// Access holds the problems of an attached pod's access rule.
	Access
	// categoryListeners holds advertised ports that are not listening.
	categoryListeners
	// categoryTargets holds the target ports of Kubernetes Services that are not listening.
	categoryTargets
	// categorySettings holds the settings that do not fit the pod's ports or its Services.
	categorySettings
	// categoryProtocol holds applications that do not speak the protocol of their port.
	categoryProtocol
	// categoryOwners holds the unrelated workloads that share the pod's service.
	categoryOwners
	// categoryCounting holds the reason why the pod's calls outside the mesh are not counted.
	categoryCounting
	// categoryStart holds the reason why the pod's last ADD failed.
	categoryStart
	categoryCount
)

// Reporter reports a pod's problems to its owner.
type Reporter interface {
	Report(w model.Workload, reason, message string)
}

// podProblems are the current problems of one pod.
type podProblems struct {
	namespace, name string
	byCategory      [categoryCount][]model.Problem
}

func (p *podProblems) listAll() []model.Problem { return slices.Concat(p.byCategory[:]...) }

// Tracker stores the current problems of pods, so that each is reported once. It is safe for concurrent use.
type Tracker struct {
	log      *slog.Logger
	reporter Reporter
	// podsChanged wakes WatchListeners.
	podsChanged chan struct{}

	// mu guards pods. It is never held while the Reporter or a Snapshot is called.
	mu sync.Mutex
	// pods is keyed by the UID of the pod's API object.
	pods map[string]*podProblems
}

// NewTracker returns an empty Tracker. reporter is nil in standalone mode, where problems are only logged.
func NewTracker(log *slog.Logger, reporter Reporter) *Tracker {
	return &Tracker{log: log, reporter: reporter, podsChanged: make(chan struct{}, 1), pods: map[string]*podProblems{}}
}

// Report replaces the pod's problems of one category. It logs new problems and reports them to the pod's owner. A
// problem that was solved and comes back counts as new.
func (t *Tracker) Report(w model.Workload, category Category, found ...model.Problem) {
	for _, p := range t.Set(w, category, found...) {
		t.log.Warn("pod has a problem", "pod", w.Ref(), "reason", p.Reason, "message", p.String())
		if t.reporter != nil {
			t.reporter.Report(w, p.Reason, p.String())
		}
	}
}

// Set is like Report, but writes no log entry and no event, so only the status shows the problems. It returns the
// new problems.
func (t *Tracker) Set(w model.Workload, category Category, found ...model.Problem) (added []model.Problem) {
	for i, p := range found {
		found[i] = truncate(p)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	pod, ok := t.pods[w.ObjectUID]
	if !ok && len(found) == 0 {
		return nil
	}
	if !ok {
		pod = &podProblems{namespace: w.Namespace, name: w.Name}
		t.pods[w.ObjectUID] = pod
	}
	for _, p := range found {
		if !slices.Contains(pod.byCategory[category], p) {
			added = append(added, p)
		}
	}
	pod.byCategory[category] = slices.Clone(found)
	if len(pod.listAll()) == 0 {
		delete(t.pods, w.ObjectUID)
	}
	return added
}

// truncate shortens a problem's message to maxMessageBytes. It shortens the detail before the fix.
func truncate(p model.Problem) model.Problem {
	p.Cause = limit.Cut(p.Cause, maxMessageBytes)
	room := max(0, maxMessageBytes-len(p.Cause)-len(": ; "))
	p.Fix = limit.Cut(p.Fix, room)
	p.Detail = limit.Cut(p.Detail, room-len(p.Fix))
	return p
}

// SetNotAdopted shows in the status why running pods cannot be adopted yet, for a cause outside the pods. It keeps
// an adoption problem for which the owner already got an event.
func (t *Tracker) SetNotAdopted(missed []model.Workload, why model.Problem) {
	for _, w := range missed {
		t.mu.Lock()
		pod, ok := t.pods[w.ObjectUID]
		reported := ok && slices.ContainsFunc(pod.byCategory[Adoption], func(p model.Problem) bool {
			return p == admission.AdoptionFailed() || p == admission.Unlocated() || p.Reason == model.ReasonInvalid
		})
		t.mu.Unlock()
		if w.Running && !reported {
			t.Set(w, Adoption, admission.NotAdopted(why))
		}
	}
}

// SetAddResult reports why a pod's ADD failed, or clears that if err is nil. The kubelet's own event has the cause only at its end.
func (t *Tracker) SetAddResult(w model.Workload, err error) {
	switch {
	case err == nil:
		t.Set(w, categoryStart)
	case !errors.Is(err, context.Canceled): // the runtime has given up the sandbox
		t.Report(w, categoryStart, admission.NotStarted(err)...)
	}
}

// Clear removes all problems of a pod.
func (t *Tracker) Clear(w model.Workload) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.pods, w.ObjectUID)
}

// Retain removes the problems of all pods whose UID is not in existing.
func (t *Tracker) Retain(existing map[string]bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.pods, func(uid string, _ *podProblems) bool { return !existing[uid] })
}

// List returns the problems of the pod whose API object has this UID.
func (t *Tracker) List(uid string) []model.Problem {
	t.mu.Lock()
	defer t.mu.Unlock()
	if pod, ok := t.pods[uid]; ok {
		return pod.listAll()
	}
	return nil
}

// CountAccessProblems returns the number of pods whose access rule is invalid or not enforced.
func (t *Tracker) CountAccessProblems() (n int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, pod := range t.pods {
		if slices.ContainsFunc(pod.listAll(), func(p model.Problem) bool {
			return p.Reason == model.ReasonInvalidAccess || p.Reason == model.ReasonNotEnforced
		}) {
			n++
		}
	}
	return n
}

// UnmeshedPod is a pod that has problems and no attachment.
type UnmeshedPod struct {
	Namespace, Name string
	Problems        []model.Problem
}

// ListUnmeshed returns the pods that have problems and are not among the attachments, sorted by name.
func (t *Tracker) ListUnmeshed(attachments []Pod) []UnmeshedPod {
	attached := make(map[string]bool, len(attachments))
	for _, p := range attachments {
		attached[p.UID] = true
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	var out []UnmeshedPod
	for uid, p := range t.pods {
		if !attached[uid] {
			out = append(out, UnmeshedPod{Namespace: p.namespace, Name: p.name, Problems: p.listAll()})
		}
	}
	slices.SortFunc(out, func(a, b UnmeshedPod) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
	})
	return out
}
