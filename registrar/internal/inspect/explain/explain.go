package explain

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// Answer says whether a call works.
type Answer struct {
	Works bool `json:"works"`
	// RawTCP is set if Works means only that the connection opens, because the caller's node does not see its requests.
	RawTCP bool `json:"rawTCP,omitempty"`
	// Unknown is set instead of Works if no problem was found, but the facts do not prove that the call works, as when
	// it bypasses the mesh.
	Unknown bool `json:"unknown,omitempty"`
	// Denied is set if the call fails because of an access rule. DryRunDenied is set if only a dry run would deny it.
	Denied       bool `json:"denied,omitempty"`
	DryRunDenied bool `json:"dryRunDenied,omitempty"`
	// Partial is set if the call fails at only some of its pods or backends.
	Partial bool `json:"partial,omitempty"`
	// CallsFailed is set if no step has found a problem, but the latest calls have all failed.
	CallsFailed bool `json:"callsFailed,omitempty"`
	// SomeCallsFailed is set if any of the latest calls has failed, whatever the result is.
	SomeCallsFailed bool `json:"someCallsFailed,omitempty"`
	// Summary says in at most 20 words what was observed, and Advice says what to do next.
	Summary string `json:"summary"`
	Advice  string `json:"advice"`
	// Transport is set for a call to a Kubernetes Service or a pod's address, unless the call fails.
	Transport Transport `json:"transport,omitempty"`
	// Verdict is one line. It says what a short target means, and then gives the call's destination and the evidence, or
	// the first problem and its fix.
	Verdict string `json:"verdict"`
	// Steps are the stages of the call up to the first problem, followed by the recent failures.
	Steps Steps `json:"steps"`

	// observed and generalAdvice are the parts of Summary and Advice that a step may have as its cause and its advice.
	observed, generalAdvice string
}

func (a Answer) fails() bool { return !a.Works && !a.Unknown }

// Explain traces a call to its first problem, or to the pods that serve it.
func Explain(f Facts) Answer {
	var tr tracer
	tr.traceCall(f)
	a := tr.conclude()
	lead, total := tr.summarize(f)
	summary, core := lead.observation.prepend(lead.opening), lead.core.or(lead.observation)
	a.Summary, a.observed = summary.full, core.full
	if !summary.fits(maxSummaryWords) {
		a.Summary, a.observed = summary.brief, core.brief
	}
	a.Advice, a.generalAdvice = cmp.Or(lead.advice, lead.hint), lead.generalAdvice
	a.SomeCallsFailed = total.Failed > 0
	return a
}

func (f Facts) describeCaller() finding {
	s := finding{step: callerStep, text: fmt.Sprintf("%s on %s", f.Caller.Pod, f.Node) + formatRuntimeClass(f.Caller.RuntimeClass)}
	if mayBeSandboxed(f.Caller.RuntimeClass) {
		s.notes = []string{checkRuntime(f.Caller.RuntimeClass).format()}
	}
	return s
}

func (f Facts) checkCaller() finding {
	s := f.describeCaller()
	switch {
	case f.Caller.Unnamed:
		message := f.Caller.Pod + " uses the mesh only for Kubernetes Services and pod IPs, and cannot call mesh hostnames"
		s = s.observe("%s cannot call mesh hostnames", f.Caller.Pod)
		if f.Caller.Services && !f.Call.Address.IsValid() && (f.Call.Foreign || f.Call.IsShort()) {
			message = "no Kubernetes Service has the name " + f.Call.Label() + "; " + message
			s.observation = s.observation.prepend("no Kubernetes Service has the name " + f.Call.Label() + ", and ")
			s.namesTarget = f.Service == nil && f.Call.Reading != ReadAsPod
		}
		return s.fail(message, "call a Kubernetes Service, or "+f.suggestAnnotation(f.Caller.Pod, false, keyValue{annotation.KeyPorts, "none"}))
	case f.Caller.Fault != "":
		return s.fail(f.Caller.Pod+" cannot call the mesh", f.Caller.Fault)
	}
	return s
}

// isOutsideHost reports whether the called name cannot belong to the mesh or to the cluster.
func (f Facts) isOutsideHost() bool {
	return f.Call.Foreign && !f.Call.Address.IsValid() && f.Service == nil && !strings.Contains(f.Call.Host+".", ".svc.")
}

func (f Facts) describeOutsideHost() finding {
	s, kind := finding{step: nameStep}, "a Kubernetes Service"
	advice := "`kubectl portolan outside` shows whether such calls are answered"
	if !f.Caller.Unnamed {
		kind = "a mesh hostname"
	}
	if _, last, _ := strings.Cut(f.Call.Host, "."); !strings.Contains(last, ".") { // the user may have misspelled SERVICE.NAMESPACE
		s.text = "the cluster has no namespace " + last
	} else if !f.Caller.Unnamed && !f.Caller.ByDestination {
		advice += "; if a reverse proxy gets 404 because it sends this Host header to a mesh service, " +
			f.suggestAnnotation(f.Caller.Pod, true, keyValue{annotation.KeyHostRouting, "destination"})
	}
	return s.doubt(f.Call.Host+" is not "+kind+", so the call bypasses the mesh", advice).observe("the call to %s bypasses the mesh", f.Call.Host)
}

// checkConnectionLimit doubts a call from a pod at its limit. Open connections still work, and each kind has its own count.
func checkConnectionLimit(c Caller) finding {
	if c.ReachedLimit == 0 {
		return finding{}
	}
	return finding{step: "connections", mention: unlessFails}.doubt(
		fmt.Sprintf("%s is at its limit of %s, so Envoy closes new ones", c.Pod, text.FormatCount(int(c.ReachedLimit), "connection")),
		"make the pod close or reuse connections, or raise its "+annotation.KeyMaxConnections)
}

func (f Facts) checkDataPlane() finding {
	s := finding{step: "data plane", text: "Envoy and mesh DNS are running"}
	if len(f.Missing) > 0 {
		return failDataPlane(s.step, f)
	}
	return s
}

func failDataPlane(step string, f Facts) finding {
	missing := strings.Join(f.Missing, "; ")
	return finding{step: step, text: "the data plane is not ready"}.fail("on "+f.Node+", "+missing, "").suggest(missing).observe("the data plane on %s is not ready", f.Node)
}

func failCapture(c Caller) finding {
	return finding{step: captureStep}.fail("traffic capture for "+c.Pod+" is incomplete: "+c.Capture, "").
		suggest("run explain again in a minute, and recreate the pod if this persists").observe("traffic capture for %s is incomplete", c.Pod)
}

// warnOfRefusal describes the capture of a call whose target does not respond.
func warnOfRefusal(target string) finding {
	return finding{step: captureStep, result: warned, text: "the mesh refuses new connections to " + target + " until a test connection gets a response"}
}

// checkRefusal doubts a call that the mesh refuses, although explain's own test connections have not failed.
func (f Facts) checkRefusal() finding {
	if !f.Unreachable {
		return finding{}
	}
	return finding{step: captureStep}.doubt("no endpoint has responded until now, and the mesh still refuses connections to the port",
		runAgain+", and check the network to the endpoints if this persists")
}

// checkName checks the DNS lookup.
func (f Facts) checkName() finding {
	s := finding{step: nameStep}
	switch {
	case f.Caller.NoNames && !f.Call.Address.IsValid():
		return s.fail(f.Caller.Pod+" cannot resolve mesh hostnames, because it serves port 53 or lists it in "+annotation.KeyExcludePorts,
			"remove port 53 from its annotations and recreate the pod").observe("%s cannot resolve mesh hostnames", f.Caller.Pod)
	case f.Service == nil:
		return failUnknownName(s, f)
	case len(f.Service.Addresses) == 0:
		return s.observe("%s has no VIP, so its hostname does not resolve on %s", f.Service.Name, f.Node).
			failAsObserved("run `registrar status` on that node for the cause and the fix")
	}
	s.text = fmt.Sprintf("%s resolves to %s (service %s)", f.Call.Host, joinValues(f.Service.Addresses), f.Service.Name)
	return s
}

func failUnknownName(s finding, f Facts) finding {
	if s = s.fail(f.explainUnknownName()); f.Call.Foreign {
		return s.observe("%s is not a mesh hostname", f.Call.Host)
	}
	return s.observe("%s does not match any mesh service", f.Call.Host)
}

func (f Facts) explainUnknownName() (cause, advice string) {
	none := f.Call.Host + " does not match any mesh service"
	if f.Call.Foreign {
		none = f.Call.Host + " is not a mesh hostname (connections to it bypass the mesh, and mesh services return 404 for this Host header)"
	}
	for _, p := range f.Pods {
		if why := f.explainExcluded(p); why != "" {
			return none, p.Name + ": " + why
		}
	}
	if len(f.Similar) > 0 {
		names := make([]string, len(f.Similar))
		for i, n := range f.Similar {
			names[i] = f.Call.withPort(n)
		}
		return none, "call " + strings.Join(names, " or ")
	}
	if f.Namespace != "" {
		return none, "see the MESH NAME column of `kubectl get sep -A -o wide`"
	}
	return none, "`registrar status` lists the hostnames"
}

// checkCapture checks the path from the application to Envoy's listener in the same pod.
func (f Facts) checkCapture() finding {
	s, dialed := finding{step: captureStep}, cmp.Or(f.Call.Port, httpPort)
	exclude := func(key, value, target, entry string) finding {
		bypass := "calls from " + f.Caller.Pod + " to " + target + " bypass the mesh"
		return s.fail(fmt.Sprintf("%s=%q: %s, but the service's VIP is reachable only through the mesh", key, value, bypass),
			"remove "+entry+" from the annotation and recreate the pod").
			observe("calls from %s to %s bypass the mesh because of %s", f.Caller.Pod, target, key)
	}
	for _, r := range slices.Backward(f.Caller.ExcludeRanges) {
		if slices.ContainsFunc(f.Service.Addresses, r.Contains) {
			return exclude(annotation.KeyExcludeRanges, r.String(), f.Service.Name, "this range")
		}
	}
	switch {
	case slices.Contains(f.Caller.ExcludePorts, dialed):
		return exclude(annotation.KeyExcludePorts, strings.ReplaceAll(joinValues(f.Caller.ExcludePorts), " ", ""), fmt.Sprint("port ", dialed), fmt.Sprint(dialed))
	case f.Caller.Capture != "":
		return failCapture(f.Caller)
	case f.Unreachable:
		return warnOfRefusal("this port")
	}
	s.text = "the connection is redirected to Envoy"
	if f.Caller.MayBeSandboxed() {
		s.text += ", unless the container runtime bypasses traffic capture"
	}
	return s
}

// httpPort is the port that HTTP clients dial for a name without a port. Most clients also omit it from the Host header
// even if the user wrote it.
const httpPort = 80

// checkRoute checks that the call maps to one of the service's ports.
func (f Facts) checkRoute(t callTarget) finding {
	s, service, r := finding{step: routeStep}, f.Service, f.Service.Route
	if r == nil {
		return failMissingPort(s, f)
	}
	s.text = fmt.Sprintf("port %d (%s)", r.Port, r.Protocol)
	if !t.isRouted { // otherwise the port's own cluster gets no requests
		s.text += ", cluster " + r.Cluster
	}
	switch {
	case r.Protocol != tcp && lookupScheme(f.Call.Scheme).needsTCP:
		return f.Call.failScheme(s, service.Name, r.Port, t.fixes.choose(outcome.NotHTTP))
	case r.Protocol != tcp && f.Call.Address.IsValid() && !f.Caller.ByDestination:
		s.text = ""
		return s.fail(fmt.Sprintf("port %d of %s serves HTTP, and requests with an IP address in the Host header get 404", r.Port, service.Name), "call "+f.Call.Name()).
			observe("requests to the VIP of %s get 404", service.Name)
	case f.Call.Port == 0 && r.Port != httpPort && service.servesTCP(httpPort):
		return s.fail(fmt.Sprintf("%s serves raw TCP on port 80, so HTTP clients that omit the port reach port 80 instead of the default port %d", service.Name, r.Port),
			fmt.Sprintf("call %s:%d", f.Call.Host, r.Port)).observe("requests without a port reach the raw TCP port 80 of %s", service.Name)
	}
	return s
}

func failMissingPort(s finding, f Facts) finding {
	switch s = s.fail(f.explainMissingPort()); {
	case f.Service.servesTCP(f.Call.Port):
		return s.observe("%s has no VIP left for the raw TCP port %d of %s", f.Node, f.Call.Port, f.Service.Name)
	case f.Service.Peer != "":
		return s.observe("the mesh %s does not export port %d of %s, only %s", f.Service.Peer, f.Call.Port, f.Service.Name, f.Service.Ports)
	case f.Call.Port == 0:
		return s.observe("the default port %d of %s serves raw TCP, and gets no HTTP requests", f.Service.Default, f.Service.Name)
	}
	return s.observe("no pod of %s advertises port %d", f.Service.Name, f.Call.Port)
}

// explainMissingPort says why the call maps to none of the service's ports.
func (f Facts) explainMissingPort() (cause, advice string) {
	service, number := f.Service, f.Call.Port
	none := fmt.Sprintf("no pod of %s advertises port %d, only %s", service.Name, number, service.Ports)
	if service.Ports == "" {
		none = fmt.Sprintf("%s no longer has any pods", service.Name)
	}
	i := slices.IndexFunc(f.Pods, func(p Pod) bool { return p.Fault != "" })
	member := slices.IndexFunc(f.Pods, func(p Pod) bool { return !p.Outside && p.Ports != "" })
	switch defaultPort := fmt.Sprintf("%s:%d", f.Call.Host, service.Default); {
	case service.servesTCP(number):
		return fmt.Sprintf("port %d of %s serves raw TCP, which needs a dedicated VIP, but %s has run out of VIPs", number, service.Name, f.Node),
			"run `registrar status` on that node for the fix"
	case service.Peer != "":
		return fmt.Sprintf("the mesh %s does not export port %d of %s, only %s", service.Peer, number, service.Name, service.Ports), "ask its operators to export it"
	case number == 0:
		return fmt.Sprintf("the default port %d of %s serves raw TCP, so HTTP requests are not routed to it", service.Default, service.Name),
			"connect to " + defaultPort + " with the application's protocol"
	case f.isGuess():
		return none, f.suggestFullName()
	case i >= 0:
		return none, f.Pods[i].Name + ": " + f.Pods[i].Fault
	case member < 0:
		return none, "annotate the service's pods with " + annotation.KeyPorts
	case service.Unready:
		return none + ", and no advertised port has a ready pod", fmt.Sprintf("explain %s for the reason, or, if the application serves port %d instead, %s",
			defaultPort, number, f.suggestAnnotation(f.Pods[member].Name, false, keyValue{annotation.KeyPorts, fmt.Sprint(number)}))
	case number == httpPort:
		return fmt.Sprintf("port 80 is not the default port of %s: clients that include :80 in the Host header, such as Go and gRPC clients, get 503, and clients that omit it reach port %d", service.Name, service.Default),
			"call " + defaultPort + ", or, if the application serves port 80, " + f.suggestAnnotation(f.Pods[member].Name, false, keyValue{annotation.KeyPort, "80"})
	}
	return none, fmt.Sprintf("call one of the service's ports, or, if the application serves port %d, %s", number, f.suggestPort(f.Pods[member], number))
}

// failScheme says that the URL's scheme does not fit an HTTP port.
func (c Call) failScheme(s finding, owner string, number uint16, advice string) finding {
	return s.observe("port %d of %s is declared as HTTP, and %s:// sends TLS or raw TCP", number, owner, c.Scheme).failAsObserved(advice)
}

// suggestPort returns instructions for adding a port to a pod's annotation. If the longer list would change the
// implicit default port, and so redirect calls without a port, the instructions also pin the current default.
func (f Facts) suggestPort(p Pod, number uint16) string {
	ports := keyValue{annotation.KeyPorts, fmt.Sprintf("%s,%d", p.Ports, number)}
	now, err := annotation.Parse(map[string]string{ports.key: ports.value})
	keeps := slices.ContainsFunc(now.Ports, func(pt port.Port) bool { return pt.Number == f.Service.Default })
	if err != nil || !keeps || now.Default == f.Service.Default {
		return f.suggestAnnotation(p.Name, false, ports)
	}
	return f.suggestAnnotation(p.Name, false, ports, keyValue{annotation.KeyPort, fmt.Sprint(f.Service.Default)})
}

// keyValue is an annotation to set.
type keyValue struct{ key, value string }

// suggestAnnotation returns instructions for setting a pod's annotations. recreate means that they take effect only in
// a new pod.
func (f Facts) suggestAnnotation(pod string, recreate bool, settings ...keyValue) string {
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

func (f Facts) checkCertificate() finding {
	s := finding{step: certificateStep, text: fmt.Sprintf("%s, valid until %s", f.Caller.SPIFFE, f.Caller.CertificateEnds.Format(timeFormat))}
	logs := "check the registrar's log"
	if f.Signer {
		logs = fmt.Sprintf("check the registrar's log and the signer's log: kubectl -n %s logs -l app.kubernetes.io/name=portolan-signer", f.Namespace)
	}
	switch {
	case f.Caller.CertificateEnds.IsZero():
		return finding{step: certificateStep}.fail(f.Caller.Pod+" has no certificate, so its calls through the mesh fail", logs)
	case f.Caller.CertificateEnds.Before(f.Time):
		return s.fail(fmt.Sprintf("the certificate of %s expired at %s and was not renewed", f.Caller.Pod, f.Caller.CertificateEnds.Format(timeFormat)), logs)
	}
	return s
}

const timeFormat = "2006-01-02 15:04:05 MST"

// RejectedHint is the fix if Envoy rejects part of its configuration. The cause is a bug in the mesh or an outdated
// Envoy.
const RejectedHint = "run Envoy 1.40 or later, or roll back to the previous version of the mesh"

func (f Facts) checkConfiguration() finding {
	if len(f.Rejected) > 0 {
		return finding{step: envoyStep}.fail("Envoy on "+f.Node+" rejects the configuration for this call", RejectedHint+": "+strings.Join(f.Rejected, "; "))
	}
	return finding{step: envoyStep, text: "accepts the configuration for this call"}
}
