package model

import (
	"slices"
	"strings"
	"sync"
	"time"
)

// How long a change may take to reach all callers. Until then, a call may see the previous state. A restart on either node
// extends these times (see BeginOutage).
const (
	// labelWindow is the "few seconds" of docs/reference/services.md.
	labelWindow = 5 * time.Second
	// policyWindow is how long the network may take to apply a policy.
	policyWindow = 10 * time.Second
	// denyWindow and revocationWindow are the limits in docs/reference/network-policies.md and access-rules.md.
	denyWindow       = 30 * time.Second
	revocationWindow = 20 * time.Second
	// settingWindow is for changes that the manual calls immediate. They pass through the API server.
	settingWindow = 2 * time.Second
	// limitWindow is longer than SlowGuest takes to admit another request.
	limitWindow = 2 * time.Second
	// PodWindow includes the second for which the EndpointSlice controller backs off after a conflict.
	PodWindow = 4 * time.Second
	// ObservationDelay is how much later than the mesh the test may learn that a pod has changed. Judge a call only after that time.
	ObservationDelay = time.Second
	// unfinished stands for the duration of a change or an outage that is still in progress.
	unfinished = 1000 * time.Hour
)

// Pod is the life of a server pod. A time is zero until that event has happened.
type Pod struct {
	Name, Service, Node, IP string
	Ports                   Value
	// Stopped is when the pod began to terminate, and Gone is when it was deleted.
	Created, Ready, Stopped, Gone time.Time
}

func (p Pod) isReadyAt(t time.Time) bool {
	return !p.Ready.IsZero() && !p.Ready.After(t) && (p.Stopped.IsZero() || p.Stopped.After(t))
}

// period is the time that a change or an outage took.
type period struct{ begin, end time.Time }

type version struct {
	period

	value Value
}

// History records the changes of a run. It is safe for concurrent use, and its zero value is ready.
type History struct {
	mu sync.Mutex
	// A fault belongs to the pods that existed when it was set, so the subject of its key is a pod.
	versions map[Key][]*version // guarded by mu
	pods     map[string][]Pod   // by service; guarded by mu
	outages  []*period          // guarded by mu
	// crashes are the outages of each node's Envoy.
	crashes map[string][]*period // guarded by mu
	// unlimited is when a request of Guest may last have passed each service's rate limit.
	unlimited map[string]time.Time // guarded by mu
}

// BeginChange records that a setting is being written. Call the result when the API server has stored it.
func (h *History) BeginChange(key Key, value Value, now time.Time) (finish func(time.Time)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.versions == nil {
		h.versions = map[Key][]*version{}
	}
	v := &version{period{now, now.Add(unfinished)}, value}
	h.versions[key] = append(h.versions[key], v)
	return h.newFinisher(&v.period)
}

// BeginOutage records that a registrar, the signer or the API server goes down, so that changes apply only after the result is called.
// The caller must keep pods from stopping meanwhile.
func (h *History) BeginOutage(now time.Time) (finish func(time.Time)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	outage := &period{now, now.Add(unfinished)}
	h.outages = append(h.outages, outage)
	return h.newFinisher(outage)
}

// BeginCrash is like BeginOutage for a node's Envoy and mesh DNS. The calls from and to that node's pods may fail meanwhile.
func (h *History) BeginCrash(node string, now time.Time) (finish func(time.Time)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.crashes == nil {
		h.crashes = map[string][]*period{}
	}
	crash := &period{now, now.Add(unfinished)}
	h.outages, h.crashes[node] = append(h.outages, crash), append(h.crashes[node], crash)
	return h.newFinisher(crash)
}

// hasCrashed reports whether a node's Envoy was down at some time between from and to.
func (h *History) hasCrashed(node string, from, to time.Time) bool {
	return slices.ContainsFunc(h.crashes[node], func(p *period) bool { return p.overlaps(from, to) })
}

// findKnownTime returns the time before which every node knows the changes of pods at a later time.
func (h *History) findKnownTime(at time.Time) time.Time {
	known := at.Add(-PodWindow)
	for _, outage := range slices.Backward(h.outages) {
		if outage.overlaps(known, at) {
			known = outage.begin.Add(-PodWindow)
		}
	}
	return known
}

// hasJoined reports whether a pod must have been in the mesh at a time. Removing the label does not undo that.
func (h *History) hasJoined(namespace string, p Pod, at time.Time) bool {
	isLabeled := func(from, to time.Time) bool {
		return !slices.Contains(h.listValues(Label, namespace, from, to), Removed)
	}
	if isLabeled(p.Created, p.Ready) {
		return true
	}
	return slices.ContainsFunc(h.versions[Key{Label, namespace}], func(v *version) bool {
		due := slices.MaxFunc([]time.Time{h.findDeadline(Label, v).Add(time.Millisecond), p.Ready.Add(labelWindow)}, time.Time.Compare)
		return due.Before(at) && isLabeled(due, due) && (p.Stopped.IsZero() || p.Stopped.After(due))
	})
}

func (h *History) newFinisher(p *period) func(time.Time) {
	return func(now time.Time) {
		h.mu.Lock()
		defer h.mu.Unlock()
		p.end = now
	}
}

// AddCall records what other calls' verdicts depend on. Call it as soon as a call has finished.
func (h *History) AddCall(c Call) {
	if c.Caller.Account != Guest || c.Port != HTTPPort || c.Result == Limited || c.Result == Denied || c.Result == NoRoute {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.unlimited == nil {
		h.unlimited = map[string]time.Time{}
	}
	for _, service := range []string{API, Canary} {
		if c.Pod == "" || strings.HasPrefix(c.Pod, service+"-") {
			h.unlimited[service] = c.End
		}
	}
}

// UpdatePod passes the record of a pod to update, and creates the record if necessary.
func (h *History) UpdatePod(service, name string, update func(*Pod)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.pods == nil {
		h.pods = map[string][]Pod{}
	}
	i := slices.IndexFunc(h.pods[service], func(p Pod) bool { return p.Name == name })
	if i < 0 {
		i = len(h.pods[service])
		h.pods[service] = append(h.pods[service], Pod{Name: name, Service: service})
	}
	update(&h.pods[service][i])
}

// ListReadyPods returns the pods of a service that are Ready and not terminating.
func (h *History) ListReadyPods(service string, now time.Time) []Pod {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(h.pods[service]), func(p Pod) bool { return !p.isReadyAt(now) })
}

// FindSettleTime returns when all recorded changes must have reached every caller.
func (h *History) FindSettleTime() time.Time {
	h.mu.Lock()
	defer h.mu.Unlock()
	times := []time.Time{{}}
	for key, versions := range h.versions {
		times = append(times, h.findDeadline(key.Kind, versions[len(versions)-1]))
	}
	for _, pods := range h.pods {
		for _, p := range pods {
			times = append(times, p.Ready.Add(PodWindow), p.Stopped.Add(PodWindow))
		}
	}
	return slices.MaxFunc(times, time.Time.Compare)
}

// sparedPod is not a setting. In a State, it is Enabled for a service that has a Ready pod without a fault.
const sparedPod Kind = "spared pod"

// ReadState returns the latest value of each setting. A service has a fault if one of its Ready pods does.
func (h *History) ReadState(now time.Time) State {
	h.mu.Lock()
	defer h.mu.Unlock()
	s := State{}
	for key, versions := range h.versions {
		if key.Kind != Fault {
			s[key] = versions[len(versions)-1].value
		}
	}
	for service, pods := range h.pods {
		for _, p := range pods {
			switch faults := h.versions[Key{Fault, p.Name}]; {
			case !p.isReadyAt(now):
			case len(faults) > 0 && faults[len(faults)-1].value != Default:
				s[Key{Fault, service}] = AbortGuest
			default:
				s[Key{sparedPod, service}] = Enabled
			}
		}
	}
	return s
}

// findDeadline returns when a version must have reached every caller.
func (h *History) findDeadline(kind Kind, v *version) time.Time {
	window := settingWindow
	switch kind {
	case Label:
		window = labelWindow
	case Policy:
		if window = policyWindow; v.value == OnlyWeb {
			window += denyWindow // pooled connections outlive the previous policy
		}
	default:
	}
	deadline := v.end.Add(window)
	for _, outage := range h.outages {
		if outage.overlaps(v.begin, deadline) && outage.end.Add(window).After(deadline) {
			deadline = outage.end.Add(window)
		}
	}
	return deadline
}

// listValues returns the values of a setting that may be in force at some time between from and to.
func (h *History) listValues(kind Kind, subject string, from, to time.Time) []Value {
	values := []Value{Default}
	for _, v := range h.versions[Key{kind, subject}] {
		switch {
		case v.begin.After(to):
			return values
		case h.findDeadline(kind, v).Before(from):
			values = values[:0]
		}
		values = append(values, v.value)
	}
	return values
}

func (p period) overlaps(from, to time.Time) bool { return !p.begin.After(to) && !p.end.Before(from) }
