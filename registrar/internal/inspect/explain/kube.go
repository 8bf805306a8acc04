package explain

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
)

// Transport says how a call to a Kubernetes Service or a pod's address travels.
type Transport string

// The transports.
const (
	MutualTLS Transport = "mtls"
	// Mixed means that some of the endpoints get plaintext, or that older connections are still in plaintext.
	Mixed Transport = "mixed"
	// Plaintext means that the call bypasses the mesh, or that all endpoints get plaintext.
	Plaintext Transport = "plaintext"
)

// defaultClusterDomain is assumed if the caller's search domains are not known.
const defaultClusterDomain = "cluster.local"

func (f Facts) describeKubeCaller() finding {
	s := f.describeCaller()
	if f.Caller.Services {
		s.text += ", uses the mesh for Services"
	} else {
		s.notes = append(s.notes, "does not use the mesh for Services: "+f.Caller.ServicesOff)
	}
	return s
}

// checkKubeTarget checks the DNS lookup, or finds the owner of the called address.
func (f Facts) checkKubeTarget() finding {
	s, k := finding{step: targetStep, namesTarget: true}, f.Kube
	asked := f.Call.askedHost()
	if f.Call.Address.IsValid() {
		asked = f.Call.Address.String()
	}
	switch service := k.Service; {
	case k.Domain != "" && f.Caller.ClusterDomain != "" && k.Domain != f.Caller.ClusterDomain:
		s = finding{step: targetStep}.fail(asked+" does not resolve", "use the cluster's domain, "+f.Caller.ClusterDomain)
	case service == nil && k.Endpoints[0].Pod == "":
		s.text = asked + " is neither a known ClusterIP nor the IP of a pod in the mesh"
	case service == nil:
		s.text = asked + " is the pod " + k.Endpoints[0].formatLocation()
	case !service.Found && !service.Absent && !f.Caller.Services:
		s.text = asked + " refers to the Kubernetes Service " + service.Name + ", which may not exist"
	case !service.Found:
		namespace, _, _ := strings.Cut(service.Name, "/")
		s = s.observe("there is no Kubernetes Service %s", service.Name).failAsObserved("kubectl -n " + namespace + " get services")
	case service.UnmatchedSelector != "" && !service.Routed && service.Failover == nil:
		p := status.DescribeUnmatched(service.Name, service.UnmatchedSelector)
		s = s.fail("the Kubernetes Service "+service.Name+" has no endpoints, because "+p.Cause, p.Fix).
			observe("the selector of the Kubernetes Service %s matches no running pod", service.Name)
	case k.Direct && len(k.Endpoints) == 0:
		s = s.fail(asked+" does not resolve, because the Kubernetes Service "+service.Name+" has no ready pod with that name", service.suggestListing()).
			observe("%s does not resolve, because no ready pod has that name", asked)
	case k.Direct:
		s.text = fmt.Sprintf("%s resolves to the pod IPs of the Kubernetes Service %s", asked, service.Name)
	default:
		s.text = asked + " is the Kubernetes Service " + service.Name
		if len(service.ClusterIPs) > 0 {
			s.text += ", ClusterIP " + joinValues(service.ClusterIPs)
		}
	}
	for _, name := range f.Similar {
		s.notes = append(s.notes, "for the mesh service, explain "+f.Call.withPort(name))
	}
	return s
}

func (s KubeService) suggestListing() string {
	namespace, name, _ := strings.Cut(s.Name, "/")
	return fmt.Sprintf("kubectl -n %s get endpointslices -l kubernetes.io/service-name=%s", namespace, name)
}

func (f Facts) checkKubePort() finding {
	number, service := f.Call.KubePort(), f.Kube.Service
	s := finding{step: "port", text: fmt.Sprint(number), namesTarget: true}
	switch {
	case f.Kube.Direct: // any port can be called
		if protocol, others := f.Kube.describeDirectProtocols(); protocol != "" && f.Kube.explainBypass(f.Caller, f.Call) == "" {
			s.text, s.notes = s.text+" ("+protocol+")", others
		}
	case len(service.ClusterIPs) == 0:
	case service.Protocol != "":
		s.text = f.Kube.formatCalledPort(number) + " (" + service.Protocol + ")"
	case len(service.Ports) == 0:
		s = s.observe("the Kubernetes Service %s has no TCP port", service.Name).failAsObserved(fmt.Sprintf("add port %d to it", number))
	default:
		s = s.fail(fmt.Sprintf("the Kubernetes Service %s has no TCP port %d, only %s", service.Name, number, f.Kube.formatPorts()),
			cmp.Or(f.Kube.suggestOtherNumber(number), "call one of its ports, or add the port to the Service")).observe("the Kubernetes Service %s has no TCP port %d", service.Name, number)
	}
	if f.Kube.Marking != nil {
		s.notes, s.result = append(s.notes, f.Kube.Marking.Advise().String()), warned
	}
	if f.Call.Port == 0 {
		s.notes = append(s.notes, "HTTP clients use port 80 by default")
	}
	return s
}

func (k *Kube) lacksClusterIP() bool {
	return !k.Direct && k.Service.Found && len(k.Service.ClusterIPs) == 0
}

// describeAlias returns the finding on a Service without a ClusterIP.
func (s KubeService) describeAlias() finding {
	return finding{step: targetStep, namesTarget: true}.doubt(fmt.Sprintf("the Kubernetes Service %s has no ClusterIP (%s)", s.Name, s.NotCarried),
		"explain the name or address that it resolves to").observe("the Kubernetes Service %s has no ClusterIP", s.Name)
}

// explainBypass returns why the call never reaches Envoy, or "" if it does.
func (k *Kube) explainBypass(caller Caller, call Call) string {
	number := call.KubePort()
	allPlaintext := len(k.Endpoints) > 0 && !slices.ContainsFunc(k.Endpoints, func(e KubeEndpoint) bool { return !e.Plaintext })
	switch {
	case !caller.Services:
		return "the caller does not use the mesh for Services: " + caller.ServicesOff
	case slices.Contains(caller.ExcludePorts, number):
		return fmt.Sprintf("the caller lists port %d in %s", number, annotation.KeyExcludePorts)
	case !k.Direct && k.Service.NotCarried != "":
		why := "the mesh does not carry the Service: " + k.Service.NotCarried
		if allPlaintext && k.Endpoints[0].Cause != "" {
			why += "; " + k.Endpoints[0].Pod + ": " + k.Endpoints[0].Cause
		}
		return why
	case k.Direct && len(k.Endpoints) == 1 && k.Endpoints[0].Pod == caller.Pod:
		return "a pod's connections to its own address stay inside the pod"
	case k.Direct && (number == port.MeshInbound || number == port.ServicesInbound):
		return fmt.Sprintf("port %d is reserved for the mesh", number)
	}
	for _, r := range caller.ExcludeRanges {
		if slices.ContainsFunc(k.listDialedAddresses(call), r.Contains) {
			return fmt.Sprintf("the caller lists %s in %s", r, annotation.KeyExcludeRanges)
		}
	}
	if k.Direct && allPlaintext {
		return k.Endpoints[0].describePlaintext()
	}
	return ""
}

// listDialedAddresses returns the addresses to which the client may connect.
func (k *Kube) listDialedAddresses(call Call) []netip.Addr {
	switch {
	case call.Address.IsValid():
		return []netip.Addr{call.Address}
	case !k.Direct:
		return k.Service.ClusterIPs
	}
	var out []netip.Addr
	for _, e := range k.Endpoints {
		out = append(out, e.Target.Addr())
	}
	return out
}

func (t callTarget) describeBypass(reason string) finding {
	way := "goes to kube-proxy"
	if t.direct {
		way = "bypasses the mesh"
	}
	s := finding{step: captureStep, text: "the connection " + way, namesTarget: t.namesService}
	return s.doubt(fmt.Sprintf("the call from %s to %s %s and does not use mutual TLS, because %s", t.caller.Pod, t.description, way, reason), "").
		suggest(changeUnlessIntended+reason).observe("the call to %s %s and does not use mutual TLS", t.label, way)
}

func (f Facts) checkKubeCapture() finding {
	s := finding{step: captureStep}
	var refused []string
	for _, e := range f.Kube.Endpoints {
		if e.Unreachable {
			refused = append(refused, e.formatRefused())
		}
	}
	switch {
	case len(f.Missing) > 0:
		return failDataPlane(captureStep, f)
	case f.Caller.Fault != "":
		return s.fail(f.Caller.Pod+" cannot call the mesh", f.Caller.Fault)
	case f.Caller.Capture != "":
		return failCapture(f.Caller)
	case len(refused) > 0:
		return warnOfRefusal(text.JoinNames(refused))
	case f.Unreachable:
		return warnOfRefusal("this port")
	default:
		s.text = "the connection is redirected to Envoy"
	}
	return s
}

// describeCarried says how a call that has passed all steps reaches its endpoints, and what makes that doubtful.
func (f Facts) describeCarried(t callTarget) (transport Transport, reach, doubt finding) {
	called := slices.DeleteFunc(slices.Clone(f.Kube.Endpoints), func(e KubeEndpoint) bool { return e.Withheld != "" })
	plain := slices.DeleteFunc(slices.Clone(called), func(e KubeEndpoint) bool { return !e.Plaintext })
	transport, how := Plaintext, " in plaintext"
	switch {
	case len(plain) == 0 && len(f.selectBypasses())+len(f.Kube.Bypasses.Problems) > 0:
		transport, how = MutualTLS, " with mutual TLS on new connections"
	case len(plain) == 0:
		transport, how = MutualTLS, " with mutual TLS"
	case len(plain) < len(called):
		transport, how = Mixed, fmt.Sprintf(", %d of %d endpoints in plaintext and the others with mutual TLS", len(plain), len(called))
	}
	reach = finding{step: endpointsStep, namesTarget: t.namesService}.observe("%s reaches %s%s", f.Caller.Pod, t.label, transport.describe())
	if doubt = f.Kube.findDoubt(called, f.Caller); doubt.result == passed && len(plain) > 0 {
		how += ": " + plain[0].describePlaintext()
		reach.hint = changeUnlessIntended + plain[0].describePlaintext()
	}
	return transport, reach.remark(f.Caller.Pod + " reaches " + t.description + how), doubt
}

// doubtFacts returns the doubts that do not depend on the endpoints.
func (k *Kube) doubtFacts(caller Caller) finding {
	s := finding{step: endpointsStep}
	switch {
	case k.Incomplete != "":
		return s.doubt(k.Incomplete, "").suggest(runAgain).observe("the information on the endpoints is incomplete")
	case k.Domain != "" && k.Domain != cmp.Or(caller.ClusterDomain, defaultClusterDomain):
		return s.doubt(fmt.Sprintf("the hostname resolves only if the cluster's domain is %q", k.Domain), "").
			suggest("compare it with the search domains in the pod's /etc/resolv.conf")
	}
	return s
}

// findDoubt checks that the facts prove that a call to these endpoints works.
func (k *Kube) findDoubt(called []KubeEndpoint, caller Caller) finding {
	s := finding{step: endpointsStep}
	unseen := slices.IndexFunc(called, func(e KubeEndpoint) bool { return !e.Plaintext && e.Listening == nil })
	e, r := k.findRejection(caller)
	switch general := k.doubtFacts(caller); {
	case general.result != passed:
		return general
	case slices.ContainsFunc(called, func(e KubeEndpoint) bool { return e.Unreachable }):
		return s.doubt("a pod has not responded until now, and the mesh still refuses connections to it", runAgain)
	case unseen >= 0 && called[unseen].OnDemand:
		return s.doubt(fmt.Sprintf("nothing listens on port %d of %s now, which is normal only if the application opens it on demand", called[unseen].Target.Port(), called[unseen].Pod), "").
			suggest(checkApplication).observe("nothing listens on the on-demand port %d of %s now", called[unseen].Target.Port(), called[unseen].Pod)
	case unseen >= 0:
		return s.doubt(fmt.Sprintf("only the registrar on %s knows whether %s listens on the port", called[unseen].Node, called[unseen].Pod), "").referToOtherNode()
	case !slices.ContainsFunc(called, func(e KubeEndpoint) bool { return e.Listening != nil }):
		return s.doubt(called[0].describePlaintext(), "").suggest("test the call from the pod, because the mesh cannot see whether the server listens").
			observe("%s gets the call in plaintext", called[0].formatName())
	case r.countFailed() > 0:
		return e.describeRejection(s.doubt, r)
	}
	return s
}

func joinValues[T any](values []T) string {
	texts := make([]string, len(values))
	for i, v := range values {
		texts[i] = fmt.Sprint(v)
	}
	return strings.Join(texts, ", ")
}
