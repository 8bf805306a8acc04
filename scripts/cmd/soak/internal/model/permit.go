package model

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// maxLatency is how long a healthy call may wait for its first response. It is less than Envoy's connect timeout, so
// that an attempt at a pod that is gone does not pass unnoticed.
const maxLatency = 2500 * time.Millisecond

// outcome is a result with the pod that responded, if any.
type outcome struct {
	result Result
	pod    string
}

// judge finds the permitted outcomes of one call.
type judge struct {
	history *History
	call    Call
	// mayUseMesh and mayBypass say how the call may have been carried. Both are true around a change of a label.
	mayUseMesh, mayBypass bool
	permitted             map[outcome]bool
}

// JudgeCall returns why the manual does not permit a call's result, or "" if it does.
func (h *History) JudgeCall(c Call) string {
	h.mu.Lock()
	defer h.mu.Unlock()
	j := newJudge(h, c)
	j.permitBackends()
	if slices.ContainsFunc(j.listRoutes(), func(route Value) bool { return listRouteBackends(route, c) == nil }) {
		j.permit("", NoRoute)
	}
	if j.mayUseMesh && h.hasCrashed(c.Caller.Node, c.Begin, c.Opened) {
		j.permit("", Refused, Closed, Unreachable, Unresolved)
	}
	mayRetry := j.permitted[outcome{result: Unreachable}] // a failed attempt takes time, and can count against a limit
	hasAdmitted := func(backend string) bool { return h.unlimited[backend].After(c.Begin.Add(-limitWindow)) }
	switch {
	case c.Pod != "" && c.PodPort != c.Port:
		return "the call reached a wrong port"
	case !j.permitted[outcome{c.Result, c.Pod}]:
		return "permitted: " + j.formatPermitted()
	case c.Opened.Sub(c.Begin) > maxLatency && !mayRetry && !h.mayHaveAwaitedDial(c):
		return "the response was late"
	case c.Result == Limited && !mayRetry && !slices.ContainsFunc(j.listBackends(), hasAdmitted):
		return "the rate limit has not admitted any recent request"
	case c.Pod != "":
		return j.judgeIdentity()
	}
	return ""
}

// mayHaveAwaitedDial reports whether a request was late only because a dial may have timed out. Go then sends it on the next
// connection that becomes idle, whose path can differ from the dial's.
func (h *History) mayHaveAwaitedDial(c Call) bool {
	if c.Sent.IsZero() || c.Opened.Sub(c.Sent) > maxLatency {
		return false
	}
	dial := newJudge(h, Call{Request: c.Request, Caller: c.Caller, Dialed: c.Begin, Begin: c.Begin, Opened: c.Sent, End: c.Sent})
	dial.permitBackends()
	return dial.permitted[outcome{result: TimedOut}]
}

// PermitsPlaintext reports whether a pod of a namespace may open a plaintext connection to the target's DialedPod at a time.
func (h *History) PermitsPlaintext(from string, to Target, at time.Time) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	j := &judge{history: h, call: Call{Target: to, Dialed: at, Opened: at}}
	isOutside := func(p Pod) bool { return p.Name == to.DialedPod && (j.isJoining(p) || j.isLeftOutside(p)) }
	labels := slices.Concat(h.listValues(Label, from, at, at), h.listValues(Label, to.Namespace, at, at))
	return slices.Contains(labels, Removed) || slices.ContainsFunc(h.pods[to.Service], isOutside)
}

// newJudge decides the call's path. That path is fixed when the connection opens, because changing a label closes no connection.
func newJudge(h *History, c Call) *judge {
	j := &judge{history: h, call: c, permitted: map[outcome]bool{}, mayUseMesh: true}
	if c.Via == ViaHostname {
		return j
	}
	connected := cmp.Or(c.Connected, c.Opened)
	callerLabels := h.listValues(Label, c.Caller.Namespace, c.Dialed, connected)
	j.mayUseMesh = slices.Contains(callerLabels, Default) && slices.Contains(h.listValues(Label, c.Namespace, c.Dialed, connected), Default)
	// Envoy sends plaintext to the pods of a namespace that has left the mesh.
	j.mayBypass = slices.Contains(callerLabels, Removed) || slices.Contains(h.listValues(Label, c.Namespace, c.Dialed, c.Opened), Removed)
	j.mayBypass = j.mayBypass || slices.ContainsFunc(j.listBackends(), j.mayCallOutsidePod)
	return j
}

// mayCallOutsidePod reports whether a call to a service may go to a pod that has missed the return of the label. A terminating pod
// never joins, but gets calls only if no other pod is Ready.
func (j *judge) mayCallOutsidePod(service string) bool {
	pods := j.history.pods[service]
	return slices.ContainsFunc(pods, j.isJoining) || j.lacksReadyPod(pods) && slices.ContainsFunc(pods, j.isLeftOutside)
}

// isLeftOutside reports whether a pod is terminating, and has been without the label since then.
func (j *judge) isLeftOutside(p Pod) bool {
	c := j.call
	isTerminating := !p.Stopped.IsZero() && p.Stopped.Before(c.Opened) && (p.Gone.IsZero() || p.Gone.Add(PodWindow).After(c.Dialed))
	return isTerminating && slices.Contains(j.history.listValues(Label, c.Namespace, p.Stopped, c.Opened), Removed)
}

// isJoining reports whether a pod was created without the label, and had just begun to run when the call was dialed.
func (j *judge) isJoining(p Pod) bool {
	c := j.call
	isNew := !p.Ready.IsZero() && p.Ready.Before(c.Opened.Add(ObservationDelay)) && p.Ready.Add(labelWindow).After(c.Dialed)
	return isNew && slices.Contains(j.history.listValues(Label, c.Namespace, p.Created, p.Created), Removed)
}

// listValues returns the values that a setting may have had when the call opened.
func (j *judge) listValues(kind Kind, subject string) []Value {
	return j.history.listValues(kind, subject, j.call.Begin, j.call.Opened)
}

func (j *judge) permit(pod string, results ...Result) {
	for _, result := range results {
		j.permitted[outcome{result, pod}] = true
	}
}

func isRoutable(c Call) bool { return c.Via == ViaService && c.Port == HTTPPort }

// listRoutes returns the values of the route that may have applied to the call.
func (j *judge) listRoutes() []Value {
	if !j.mayUseMesh || !isRoutable(j.call) {
		return nil
	}
	return j.listValues(Route, j.call.Service)
}

// listBackends returns the services whose pods may get the call.
func (j *judge) listBackends() (backends []string) {
	if j.mayBypass || !isRoutable(j.call) {
		backends = append(backends, j.call.Service)
	}
	for _, route := range j.listRoutes() {
		backends = append(backends, listRouteBackends(route, j.call)...)
	}
	return backends
}

func (j *judge) permitBackends() {
	for _, backend := range j.listBackends() {
		j.permitBackend(backend)
	}
}

func (j *judge) permitBackend(service string) {
	c := j.call
	var pods []Pod
	for _, p := range j.history.pods[service] {
		isAlive := !p.Created.After(c.Opened) && (p.Gone.IsZero() || p.Gone.Add(PodWindow).After(c.Begin))
		if isAlive && isAdvertised(p.Ports, c.Port) && (c.DialedPod == "" || c.DialedPod == p.Name) {
			pods = append(pods, p)
		}
	}
	if j.lacksReadyPod(pods) {
		j.permit("", NoPod, Unreachable, Refused, Closed)
		if j.mayBypass || c.Via == ViaPodIP {
			j.permit("", TimedOut) // nobody responds at the address of a deleted pod
		}
	}
	for _, p := range pods {
		if j.maySelect(p, pods) && j.passPolicy(p) {
			j.permitPod(p)
		}
	}
}

// lacksReadyPod reports whether there was a moment without a Ready pod that the caller may have seen. A rollout has no such moment.
func (j *judge) lacksReadyPod(pods []Pod) bool {
	c := j.call
	from, to := j.history.findKnownTime(c.Begin), c.Opened.Add(ObservationDelay)
	if c.Via == ViaPodIP {
		from = c.Begin // the caller has chosen a Ready pod
	}
	moments := []time.Time{from}
	for _, p := range pods {
		if p.Stopped.After(from) && p.Stopped.Before(to) {
			moments = append(moments, p.Stopped)
		}
	}
	return slices.ContainsFunc(moments, func(t time.Time) bool {
		return !slices.ContainsFunc(pods, func(p Pod) bool { return p.isReadyAt(t) })
	})
}

// maySelect reports whether one of a backend's pods may get the call. A terminating pod still gets the requests on its direct
// connections, and all calls if no other pod is Ready.
func (j *judge) maySelect(p Pod, pods []Pod) bool {
	c := j.call
	if p.Ready.IsZero() || p.Ready.After(c.Opened.Add(ObservationDelay)) {
		return false
	}
	mayLookReady := p.Stopped.IsZero() || !p.Ready.After(p.Stopped) && p.Stopped.Add(PodWindow).After(c.Begin)
	return mayLookReady || j.mayBypass || j.lacksReadyPod(pods)
}

// passPolicy permits the failures that a NetworkPolicy may cause, and reports whether the call may get past it.
func (j *judge) passPolicy(p Pod) (mayPass bool) {
	c := j.call
	for _, policy := range j.listValues(Policy, p.Service) {
		if isAdmittedByPolicy(policy, c) {
			mayPass = true
		} else {
			j.permit("", Unreachable, Refused, Closed)
			if j.mayBypass {
				j.permit("", TimedOut) // the kernel limits the rate of the network's rejections
			}
		}
	}
	// The network applies a policy only to new connections. Envoy replaces its own, but a direct connection stays.
	opened := c.Begin
	if j.mayBypass {
		opened = c.Dialed
	}
	wasAdmitted := slices.ContainsFunc(j.history.listValues(Policy, p.Service, opened, opened), func(policy Value) bool { return isAdmittedByPolicy(policy, c) })
	return mayPass || wasAdmitted
}

// permitPod permits what a pod's access rule, limit and fault may do with the call.
func (j *judge) permitPod(p Pod) {
	c := j.call
	rules := j.listValues(Rule, p.Service)
	// A call to a pod IP is raw TCP until the port has paths. Its connection then closes unless every path admits the caller.
	if j.mayUseMesh && c.Via == ViaPodIP && c.Caller.Account != Web && slices.Contains(rules[1:], AdminForWeb) {
		j.permit("", Closed)
	}
	if !j.history.hasJoined(c.Namespace, p, c.Begin) {
		rules = append(rules, Default)
	}
	if j.mayUseMesh && j.history.hasCrashed(p.Node, c.Begin, c.Opened) {
		j.permit("", Refused, Closed, Unreachable)
	}
	for _, rule := range rules {
		if j.mayBypass {
			if isAdmittedByRule(rule, c, false) {
				j.permitResponse(p, false)
			} else {
				j.permit("", Refused, Closed)
			}
		}
		if !j.mayUseMesh {
			continue
		}
		switch {
		case isAdmittedByRule(rule, c, true):
			j.permitAdmitted(p)
		case c.Port == TCPPort:
			j.permit("", Closed)
		case c.Via == ViaPodIP: // raw TCP, unless the port has paths or a limit
			j.permit("", Closed, Denied)
		default:
			j.permit("", Denied)
		}
	}
}

// permitAdmitted permits what a pod's limit and fault may do with a call through the mesh.
func (j *judge) permitAdmitted(p Pod) {
	c := j.call
	if c.Port != HTTPPort || c.Caller.Account != Guest {
		j.permitResponse(p, true)
		return
	}
	if slices.Contains(j.listValues(Limit, p.Service), SlowGuest) {
		j.permit("", Limited)
	}
	faults := j.listValues(Fault, p.Name)
	if slices.Contains(faults, AbortGuest) {
		j.permit("", Aborted)
	}
	if slices.Contains(faults, Default) || c.Via == ViaPodIP { // a fault misses raw TCP
		j.permitResponse(p, true)
	}
}

// permitResponse permits a response from a pod. A stream or session may break when its pod terminates or an Envoy crashes, and
// must break when a rule revokes its caller.
func (j *judge) permitResponse(p Pod, hasIdentity bool) {
	c := j.call
	isAdmitted := func(rule Value) bool { return isAdmittedByRule(rule, c, hasIdentity) }
	if c.End.Sub(c.Opened) < revocationWindow || slices.ContainsFunc(j.history.listValues(Rule, p.Service, c.End.Add(-revocationWindow), c.End), isAdmitted) {
		j.permit(p.Name, Served)
	}
	isRevoked := slices.ContainsFunc(j.history.listValues(Rule, p.Service, c.Begin, c.End), func(rule Value) bool { return !isAdmitted(rule) })
	hasCrashed := hasIdentity && (j.history.hasCrashed(p.Node, c.Begin, c.End) || j.history.hasCrashed(c.Caller.Node, c.Begin, c.End))
	if isRevoked || hasCrashed || !p.Stopped.IsZero() && p.Stopped.Before(c.End) {
		j.permit(p.Name, Broken)
	}
}

// judgeIdentity checks that the server has seen the caller's identity exactly if the mesh has carried the call.
func (j *judge) judgeIdentity() string {
	c := j.call
	switch want := "/ns/" + c.Caller.Namespace + "/sa/" + c.Caller.Account; {
	case c.Identity == "" && !j.mayBypass && c.Port != TCPPort && c.Via != ViaPodIP:
		return "the call had no identity, so it was plaintext"
	case c.Identity != "" && !j.mayUseMesh:
		return "the mesh carried the call without the label"
	case c.Identity != "" && !strings.Contains(c.Identity+";", want+";"):
		return fmt.Sprintf("the server saw the identity %q", c.Identity)
	}
	return ""
}

func (j *judge) formatPermitted() string {
	var texts []string
	for o := range maps.Keys(j.permitted) {
		texts = append(texts, strings.TrimSpace(string(o.result)+" "+o.pod))
	}
	slices.Sort(texts)
	return strings.Join(texts, ", ")
}
