package explain

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// Answer says whether a call works.
type Answer struct {
	Works bool `json:"works"`
	// Unknown is set instead of Works if no problem was found, but the facts do not prove that the call works, as when
	// it bypasses the mesh.
	Unknown bool `json:"unknown,omitempty"`
	// Denied is set if the call fails because of an access rule. DryRunDenied is set if only a dry run would deny it.
	Denied       bool `json:"denied,omitempty"`
	DryRunDenied bool `json:"dryRunDenied,omitempty"`
	// CallsFailed is set if no step has found a problem, but the latest calls have all failed.
	CallsFailed bool `json:"callsFailed,omitempty"`
	// Transport is set for a call to a Kubernetes Service or a pod's address, unless the call fails.
	Transport Transport `json:"transport,omitempty"`
	// Verdict is one line. It says what a short target means, and then gives the call's destination and the evidence, or
	// the first problem and its fix.
	Verdict string `json:"verdict"`
	// Steps are the stages of the call up to the first problem, followed by the recent failures.
	Steps []Step `json:"steps"`
}

// Step is one stage on a call's path.
type Step struct {
	Name string `json:"name"`
	// Text is what was found, and Notes are its details.
	Text  string   `json:"text,omitempty"`
	Notes []string `json:"notes,omitempty"`
	// Fault is why the call fails at this stage, and how to fix it. It is empty if the stage passes.
	Fault string `json:"fault,omitempty"`
}

// Explain traces a call to its first problem, or to the pods that serve it.
func Explain(f Facts) Answer {
	if f = f.withholdAdvice(); f.Evidence.Problem == RoutingIgnored {
		f.Evidence.Problem = ""
	}
	t, formatReading := newCallTarget(f), f.formatMeshReading
	if f.Kube != nil {
		formatReading = f.formatKubeReading
	}
	a := t.applyMisplaced(qualifyHeaders(f, traceCall(f, t)), f.Misplaced)
	if meaning := formatReading(a.Verdict); f.Call.Reading != "" && meaning != "" {
		a.Verdict = f.Call.Label() + " is " + meaning + ": " + a.Verdict
	}
	return appendRefusedRoutes(a, f.RefusedRoutes)
}

func traceCall(f Facts, t callTarget) (a Answer) {
	switch {
	case f.IsBackend:
		return traceBackend(f, t)
	case isRouted(f):
		return explainRouted(f, t)
	case f.Kube != nil:
		a = f.explainKube(t)
	default:
		a = f.explainMeshName(t)
	}
	if f.Routing != nil {
		a.Steps = append(a.Steps, Step{Name: ruleStep, Text: "the port's routes do not apply, because " + explainUnrouted(f)})
	}
	return a
}

func (f Facts) explainMeshName(t callTarget) Answer {
	var a Answer
	if s, ok := f.describeReading(); ok {
		a.Steps = []Step{s}
	}
	canCall := runSteps(&a, f.checkCaller, f.checkDataPlane)
	if canCall && f.callsOwnName() {
		return f.qualifyVerdict(f.explainOwnName(a))
	}
	checkRoute := func() Step { return f.checkRoute(t.fixes) }
	if canCall && runSteps(&a, f.checkName, f.checkCapture, checkRoute, f.checkPods) && f.checkConnection(&a, t) {
		a.Works, a.Verdict = true, f.Caller.Pod+" reaches "+t.description
		a = f.reviewVerdict(a, t)
	}
	return a.appendFailures(f)
}

// runSteps adds steps to an answer until one fails, and reports whether all have passed. A step can therefore rely on
// the earlier steps.
func runSteps(a *Answer, steps ...func() Step) bool {
	for _, step := range steps {
		s := step()
		a.Steps = append(a.Steps, s)
		if s.Fault != "" {
			a.Verdict = s.Fault
			return false
		}
	}
	return true
}

// checkConnection runs the steps between the caller's Envoy and the endpoints, and reports whether all have passed.
func (f Facts) checkConnection(a *Answer, t callTarget) bool {
	if f.Balancing != nil {
		a.Steps = append(a.Steps, describeBalancing(f))
	}
	return runSteps(a, f.checkCertificate, f.checkConfiguration, func() Step { return t.checkPath(f.Path, f.Node) })
}

// reviewVerdict corrects the answer for a call that the mesh carries and that has passed all steps.
func (f Facts) reviewVerdict(a Answer, t callTarget) Answer {
	a = t.applyRules(t.qualifyPath(f.qualifyVerdict(a), f.Path, f.Node))
	if f.Evidence.Calls > 0 {
		return t.applyEvidence(a, f.Evidence)
	}
	if t.peer != "" {
		// The result stays as it is, because scripts rely on the exit status and no command could ever learn more.
		a.Verdict += fmt.Sprintf("; only the mesh %s knows whether its access rules admit %s", t.peer, f.Caller.SPIFFE)
	}
	return f.concludeWithoutCalls(a)
}

func (f Facts) describeCaller() Step {
	s := Step{Name: "caller", Text: fmt.Sprintf("%s on %s", f.Caller.Pod, f.Node) + formatRuntimeClass(f.Caller.RuntimeClass)}
	if mayBeSandboxed(f.Caller.RuntimeClass) {
		s.Notes = []string{describeSandbox(f.Caller.RuntimeClass)}
	}
	return s
}

func (f Facts) checkCaller() Step {
	s := f.describeCaller()
	switch {
	case f.Caller.Unnamed:
		s.Fault = f.explainUnnamed()
	case f.Caller.Fault != "":
		s.Fault = f.Caller.Pod + " cannot call the mesh: " + f.Caller.Fault
	}
	return s
}

func (f Facts) checkDataPlane() Step {
	s := Step{Name: "data plane", Text: "Envoy and mesh DNS are running"}
	if len(f.Missing) > 0 {
		s.Text = strings.Join(f.Missing, "; ")
		s.Fault = "on " + f.Node + ", " + s.Text
	}
	return s
}

// checkName checks the DNS lookup.
func (f Facts) checkName() Step {
	s := Step{Name: "name"}
	switch {
	case f.Caller.NoNames && !f.Call.Address.IsValid():
		s.Fault = f.Caller.Pod + " cannot resolve mesh hostnames, because it serves port 53 or lists it in " + annotation.KeyExcludePorts +
			": remove port 53 from its annotations and recreate the pod"
	case f.Service != nil && len(f.Service.Addresses) == 0:
		s.Fault = fmt.Sprintf("%s has no VIP, so its hostname does not resolve on %s: run `registrar status` on that node for the cause and the fix", f.Service.Name, f.Node)
	case f.Service != nil:
		s.Text = fmt.Sprintf("%s resolves to %s (service %s)", f.Call.Host, joinValues(f.Service.Addresses), f.Service.Name)
	default:
		s.Fault = f.explainUnknownName()
	}
	return s
}

func (f Facts) explainUnknownName() string {
	none := f.Call.Host + " does not match any mesh service"
	if f.Call.Foreign {
		none = f.Call.Host + " is not a mesh hostname (connections to it bypass the mesh, and mesh services return 404 for this Host header)"
	}
	for _, p := range f.Pods {
		if why := f.explainExcluded(p); why != "" {
			return fmt.Sprintf("%s: %s: %s", none, p.Name, why)
		}
	}
	if len(f.Similar) > 0 {
		names := make([]string, len(f.Similar))
		for i, n := range f.Similar {
			names[i] = f.Call.withPort(n)
		}
		return none + ": call " + strings.Join(names, " or ")
	}
	switch {
	case f.Call.Foreign && f.Caller.ByDestination:
		return f.Call.Host + " is not a mesh hostname, and the caller's requests are routed by destination address: explain the hostname that it connects to"
	case f.Call.Foreign:
		return none + ": call the service by its mesh hostname; if the pod is a reverse proxy that forwards its clients' Host header, " +
			f.suggestAnnotation(f.Caller.Pod, true, setting{annotation.KeyHostRouting, "destination"})
	case f.Namespace != "":
		return none + ": see the MESH NAME column of `kubectl get sep -A -o wide`"
	}
	return none + ": `registrar status` lists the hostnames"
}

// checkCapture checks the path from the application to Envoy's listener in the same pod.
func (f Facts) checkCapture() Step {
	s := Step{Name: "capture"}
	dialed := f.Call.Port
	if dialed == 0 {
		dialed = httpPort
	}
	const bypassed = " bypass the mesh, but the service's VIP is reachable only through the mesh"
	switch {
	case slices.Contains(f.Caller.ExcludePorts, dialed):
		var ports []string
		for _, p := range f.Caller.ExcludePorts {
			ports = append(ports, strconv.Itoa(int(p)))
		}
		s.Fault = (&annotation.Error{
			Key: annotation.KeyExcludePorts, Value: strings.Join(ports, ","),
			Problem: fmt.Sprintf("calls from %s to port %d%s", f.Caller.Pod, dialed, bypassed),
			Remedy:  fmt.Sprintf("remove %d from the annotation and recreate the pod", dialed),
		}).Error()
	case f.Caller.Capture != "":
		s.Fault = "traffic capture for " + f.Caller.Pod + " is incomplete: " + f.Caller.Capture
	}
	for _, r := range f.Caller.ExcludeRanges {
		if slices.ContainsFunc(f.Service.Addresses, r.Contains) {
			s.Fault = (&annotation.Error{
				Key: annotation.KeyExcludeRanges, Value: r.String(),
				Problem: "calls from " + f.Caller.Pod + " to " + f.Service.Name + bypassed,
				Remedy:  "remove this range from the annotation and recreate the pod",
			}).Error()
		}
	}
	if s.Fault == "" {
		s.Text = "the connection is redirected to Envoy"
		if mayBeSandboxed(f.Caller.RuntimeClass) {
			s.Text += ", unless the container runtime bypasses traffic capture"
		}
	}
	return s
}

// httpPort is the port that HTTP clients dial for a name without a port. Most clients also omit it from the Host header
// even if the user wrote it.
const httpPort = 80

// checkRoute checks that the call maps to one of the service's ports.
func (f Facts) checkRoute(advice fixes) Step {
	s := Step{Name: "route"}
	service := f.Service
	if r := service.Route; r != nil {
		s.Text = fmt.Sprintf("port %d (%s), cluster %s", r.Port, r.Protocol, r.Cluster)
		if f.Call.Port == 0 && r.Port != httpPort && service.servesTCP(httpPort) {
			s.Fault = fmt.Sprintf("%s serves raw TCP on port 80, so HTTP clients that omit the port reach port 80 instead of the default port %d: call %s:%d",
				service.Name, r.Port, f.Call.Host, r.Port)
		}
		if r.Protocol != tcp && lookupScheme(f.Call.Scheme).needsTCP {
			s.Fault = f.Call.explainScheme(service.Name, r.Port) + ": " + advice.choose(outcome.NotHTTP)
		} else if f.Call.Address.IsValid() && r.Protocol != tcp && !f.Caller.ByDestination {
			s.Text, s.Fault = "", fmt.Sprintf("port %d of %s serves HTTP, and requests with an IP address in the Host header get 404: call %s", r.Port, service.Name, f.Call.Name())
		}
		return s
	}
	number := f.Call.Port
	none := fmt.Sprintf("no pod of %s advertises port %d, only %s", service.Name, number, service.Ports)
	if service.Ports == "" {
		none = fmt.Sprintf("%s no longer has any pods", service.Name)
	}
	i := slices.IndexFunc(f.Pods, func(p Pod) bool { return p.Fault != "" })
	member := slices.IndexFunc(f.Pods, func(p Pod) bool { return !p.Outside && p.Ports != "" })
	switch {
	case service.servesTCP(number):
		s.Fault = fmt.Sprintf("port %d of %s serves raw TCP, which needs a dedicated VIP, but %s has run out of VIPs: run `registrar status` on that node for the fix",
			number, service.Name, f.Node)
	case service.Peer != "":
		s.Fault = fmt.Sprintf("the mesh %s does not export port %d of %s, only %s: ask its operators to export it", service.Peer, number, service.Name, service.Ports)
	case number == 0:
		s.Fault = fmt.Sprintf("the default port %d of %s serves raw TCP, so HTTP requests are not routed to it: connect to %s:%d with the application's protocol",
			service.Default, service.Name, f.Call.Host, service.Default)
	case f.isGuess():
		s.Fault = none + ": " + f.suggestFullName()
	case i >= 0:
		s.Fault = fmt.Sprintf("%s: %s: %s", none, f.Pods[i].Name, f.Pods[i].Fault)
	case service.Unready && member >= 0:
		s.Fault = fmt.Sprintf("%s, and no advertised port has a ready pod: explain %s:%d for the reason, or, if the application serves port %d instead, %s",
			none, f.Call.Host, service.Default, number, f.suggestAnnotation(f.Pods[member].Name, false, setting{annotation.KeyPorts, fmt.Sprint(number)}))
	case number == httpPort && member >= 0:
		s.Fault = fmt.Sprintf("port 80 is not the default port of %s: clients that include :80 in the Host header, such as Go and gRPC clients, get 503, and clients that omit it reach port %d: call %s:%d, or, if the application serves port 80, %s",
			service.Name, service.Default, f.Call.Host, service.Default, f.suggestAnnotation(f.Pods[member].Name, false, setting{annotation.KeyPort, "80"}))
	case member >= 0:
		s.Fault = fmt.Sprintf("%s: call one of these ports, or, if the application serves port %d, %s",
			none, number, f.suggestPort(f.Pods[member], number))
	default:
		s.Fault = none + ": annotate the service's pods with " + annotation.KeyPorts
	}
	return s
}

// explainScheme says that the URL's scheme does not fit an HTTP port.
func (c Call) explainScheme(owner string, number uint16) string {
	return fmt.Sprintf("port %d of %s is declared as HTTP, and %s:// sends TLS or raw TCP", number, owner, c.Scheme)
}

// suggestPort returns instructions for adding a port to a pod's annotation. If the longer list would change the
// implicit default port, and so redirect calls without a port, the instructions also pin the current default.
func (f Facts) suggestPort(p Pod, number uint16) string {
	ports := setting{annotation.KeyPorts, fmt.Sprintf("%s,%d", p.Ports, number)}
	now, err := annotation.Parse(map[string]string{ports.key: ports.value})
	keeps := slices.ContainsFunc(now.Ports, func(pt port.Port) bool { return pt.Number == f.Service.Default })
	if err != nil || !keeps || now.Default == f.Service.Default {
		return f.suggestAnnotation(p.Name, false, ports)
	}
	return f.suggestAnnotation(p.Name, false, ports, setting{annotation.KeyPort, fmt.Sprint(f.Service.Default)})
}

// setting is an annotation to set.
type setting struct{ key, value string }

// suggestAnnotation returns instructions for setting a pod's annotations. recreate means that they take effect only in
// a new pod.
func (f Facts) suggestAnnotation(pod string, recreate bool, settings ...setting) string {
	namespace, name, _ := strings.Cut(pod, "/")
	command, texts := fmt.Sprintf("kubectl -n %s annotate pod %s --overwrite", namespace, name), make([]string, len(settings))
	for i, s := range settings {
		command += " " + s.key + "=" + s.value
		texts[i] = fmt.Sprintf("%s: %q", s.key, s.value)
	}
	if f.Namespace == "" || recreate {
		return fmt.Sprintf("annotate %s with %s and recreate it", pod, strings.Join(texts, " and "))
	}
	return "annotate its pods: " + command
}

func (f Facts) checkCertificate() Step {
	s := Step{Name: "certificate", Text: fmt.Sprintf("%s, valid until %s", f.Caller.SPIFFE, f.Caller.CertificateEnds.Format(timeFormat))}
	logs := "check the registrar's log"
	if f.Signer {
		logs = fmt.Sprintf("check the registrar's log and the signer's log: kubectl -n %s logs -l app.kubernetes.io/name=portolan-signer", f.Namespace)
	}
	switch {
	case f.Caller.CertificateEnds.IsZero():
		s.Text, s.Fault = "", f.Caller.Pod+" has no certificate, so its calls through the mesh fail: "+logs
	case f.Caller.CertificateEnds.Before(f.Time):
		s.Fault = fmt.Sprintf("the certificate of %s expired at %s and was not renewed: %s", f.Caller.Pod, f.Caller.CertificateEnds.Format(timeFormat), logs)
	}
	return s
}

const timeFormat = "2006-01-02 15:04:05 MST"

// RejectedHint is the fix if Envoy rejects part of its configuration. The cause is a bug in the mesh or an outdated
// Envoy.
const RejectedHint = "run Envoy 1.40 or later, or roll back to the previous version of the mesh"

func (f Facts) checkConfiguration() Step {
	s := Step{Name: "Envoy", Text: "accepts the configuration for this call"}
	if len(f.Rejected) > 0 {
		s.Text, s.Fault = "", "Envoy on "+f.Node+" rejects the configuration for this call: "+RejectedHint+": "+
			strings.Join(f.Rejected, "; ")
	}
	return s
}
