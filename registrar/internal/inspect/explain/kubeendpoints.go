package explain

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// maxListedEndpoints limits the endpoints that a step lists.
const maxListedEndpoints = 20

// checkKubeEndpoints checks that the call leads to an endpoint, and that none of these endpoints refuses it.
func (f Facts) checkKubeEndpoints(t callTarget) finding {
	s, k := finding{step: endpointsStep}, f.Kube
	// The endpoints that need attention come first, so that the limit does not hide them.
	endpoints := slices.SortedStableFunc(slices.Values(k.Endpoints), func(a, b KubeEndpoint) int { return b.rank() - a.rank() })
	called, closed, ejected := 0, 0, 0
	for _, e := range endpoints {
		if e.Withheld == "" {
			called++
		}
		if e.refuses() {
			closed++
		} else if e.Withheld == "" && f.isEjected(t, e.formatName()) {
			ejected++
		}
		s.notes = append(s.notes, e.formatLocation()+": "+e.describe())
	}
	s.notes = limitNotes(s.notes, maxListedEndpoints)
	if k.Service != nil && k.Service.Affinity && !k.Direct {
		s.notes = append(s.notes, "the Service has sessionAffinity: ClientIP, so kube-proxy selects one of them for the caller")
	}
	ejected = countAvoided(ejected, called)
	s.text = fmt.Sprintf("%d of %d receive calls", called-closed-ejected, len(endpoints)) + formatEjected(ejected)
	if slices.ContainsFunc(endpoints, func(e KubeEndpoint) bool { return e.Plaintext && e.Withheld == "" }) {
		s.result = warned
	}
	switch number, conflict := f.Call.KubePort(), k.findPortConflict(f.Call.KubePort()); {
	case conflict != "":
		return s.fail(conflict, "move the application to another port")
	case called == 0:
		s.namesTarget = t.namesService
		s = s.fail(k.explainNoEndpoint(t.description, endpoints)).observe("%s has no usable endpoint", t.label)
		return f.blameFailover(s.suggest("make a pod of the Service Ready, and let it listen on the target port"), t)
	case endpoints[0].refuses():
		where := endpoints[0].formatName()
		if called > 1 {
			where = "calls fail at " + where
		}
		cause, advice := endpoints[0].describeClosed()
		if k.Direct && len(endpoints[0].BoundTo) == 0 {
			advice = cmp.Or(k.suggestOtherNumber(number), advice)
		}
		closed := newSentence("nothing listens").addMinor(fmt.Sprint(" on port ", endpoints[0].Target.Port()))
		return s.fail(where+": "+cause, advice).observeSentence(closed.join("", formatSentence(" at the address of %s", endpoints[0].formatName())))
	}
	for _, e := range k.Endpoints {
		if e.ServesHTTP && e.Withheld == "" && lookupScheme(t.scheme).needsTCP && !e.Access.hasRequests() && !e.Access.isLimited() { // a later step has the right fix
			return f.Call.failScheme(s, e.Pod, e.Target.Port(), suggestTCP(e.Target.Port()))
		}
	}
	if e, r := k.findRejection(f.Caller); r.countFailed() > 0 && r.countFailed() >= r.Calls {
		return e.describeRejection(s.fail, r)
	}
	return s
}

// findPortConflict returns why the mesh's own ports keep the call from every pod, or "". dialed is the port that the client dials.
func (k Kube) findPortConflict(dialed uint16) (cause string) {
	for _, e := range k.Endpoints {
		number := e.Target.Port()
		if k.Direct {
			number = dialed
		}
		switch {
		case e.Plaintext:
			return ""
		case slices.Contains(port.Uncallable(), number) || number == port.ServicesMarked && k.PortMode.DialsTarget():
			cause = fmt.Sprintf("port %d is reserved for the mesh, and other pods cannot call it", number)
		case port.Mesh(number) && e.IsClosed():
			cause = fmt.Sprintf("port %d is closed: pods with mesh hostnames reserve it", number)
		default:
			return ""
		}
	}
	return cause
}

// limitNotes replaces the notes beyond a limit with their number.
func limitNotes(notes []string, limit int) []string {
	if len(notes) <= limit {
		return notes
	}
	return append(notes[:limit], fmt.Sprintf("and %d more", len(notes)-limit))
}

// explainNoEndpoint says what happens to the calls to a target if all of these endpoints are withheld.
func (k *Kube) explainNoEndpoint(target string, endpoints []KubeEndpoint) (cause, advice string) {
	effect := "connections to " + target + " are refused"
	if k.Service != nil && k.Service.Routed {
		effect = "requests to " + target + " get 503"
	}
	switch {
	case len(endpoints) > 0:
		return fmt.Sprintf("%s, because no endpoint is usable: %s: %s", effect, endpoints[0].formatName(), endpoints[0].Withheld+endpoints[0].formatListeners()), ""
	case k.Service.UnmatchedSelector != "":
		p := status.DescribeUnmatched(k.Service.Name, k.Service.UnmatchedSelector)
		return effect + ", because " + p.Cause, p.Fix
	}
	return effect + ", because it has no endpoints", k.Service.suggestListing()
}

// findRejection returns the first endpoint that has rejected calls from the caller's account.
func (k *Kube) findRejection(caller Caller) (KubeEndpoint, Rejection) {
	for _, e := range k.Endpoints {
		if i := slices.IndexFunc(e.Rejections, func(r Rejection) bool { return r.Account == FormatAccount(caller.SPIFFE) && r.countFailed() > 0 }); i >= 0 && e.Withheld == "" {
			return e, e.Rejections[i]
		}
	}
	return KubeEndpoint{}, Rejection{}
}

func (e KubeEndpoint) describeRejection(judge func(cause, advice string) finding, r Rejection) finding {
	failure, fix := outcome.NotHTTP, suggestTCP(e.Target.Port())
	if r.Connect > r.NotHTTP {
		failure, fix = outcome.UnsupportedRequest, status.SuggestTCPAnnotation(e.Target.Port())
	}
	if e.Access.isLimited() {
		fix = removeLimit
	}
	calls := Evidence{Calls: r.Calls, Failed: r.countFailed()}
	return judge(fmt.Sprintf("%s at port %d of %s, because %s", calls.formatFailed(), e.Target.Port(), e.Pod, failure.Describe()), fix).
		observe("the HTTP port %d of %s has rejected TLS, raw TCP or CONNECT", e.Target.Port(), e.Pod)
}

// rank is higher the more an endpoint needs attention.
func (e KubeEndpoint) rank() int {
	switch {
	case e.refuses():
		return 3
	case e.Withheld != "":
		return 1
	case e.Plaintext:
		return 2
	}
	return 0
}

// refuses reports whether the endpoint gets calls on a port on which nothing listens.
func (e KubeEndpoint) refuses() bool { return e.Withheld == "" && e.IsClosed() }

func (e KubeEndpoint) formatName() string { return cmp.Or(e.Pod, e.Target.Addr().String()) }

// formatRefused names what the mesh refuses connections to, if Unreachable is set.
func (e KubeEndpoint) formatRefused() string {
	if e.OnlyPortRefused {
		return fmt.Sprintf("port %d of %s", e.Target.Port(), e.Pod)
	}
	return e.Pod
}

func (e KubeEndpoint) formatLocation() string {
	return Pod{Name: cmp.Or(e.Pod, "address"), Address: e.Target.Addr(), Node: e.Node}.formatLocation()
}

func (e KubeEndpoint) describe() string {
	switch {
	case e.Withheld != "":
		return "receives no calls: " + e.Withheld + e.formatListeners()
	case e.Plaintext:
		return fmt.Sprintf("plaintext to port %d: %s", e.Target.Port(), cmp.Or(e.Obstacle, e.Cause, "it does not use the mesh for Services"))
	}
	listens := "listens on"
	switch {
	case e.Listening == nil:
		listens = "may listen on"
	case !*e.Listening:
		listens = "does not listen on"
	}
	return fmt.Sprintf("mutual TLS as %s, %s port %d", e.SPIFFE, listens, e.Target.Port())
}

func (e KubeEndpoint) describeClosed() (cause, advice string) {
	if len(e.BoundTo) > 0 {
		return fmt.Sprintf("port %d listens only on %s", e.Target.Port(), joinValues(e.BoundTo)), fmt.Sprintf("bind the application to %s or to all addresses", e.Target.Addr())
	}
	return fmt.Sprintf("nothing listens on port %d", e.Target.Port()), "call another port, or check the application" + e.formatListeners()
}

func (e KubeEndpoint) describePlaintext() string {
	if e.Obstacle != "" {
		return e.Obstacle
	}
	if e.Pod == "" {
		return e.Target.Addr().String() + " does not belong to a pod that uses the mesh for Services"
	}
	text := e.Pod + " does not use the mesh for Services"
	if e.Cause != "" {
		text += ": " + e.Cause
	}
	return text
}
