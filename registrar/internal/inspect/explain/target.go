package explain

import (
	"net/netip"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/netpath"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/portpair"
)

// callTarget is where a call leads, in the same form for mesh hostnames, Kubernetes Services and pod IPs. Routes, test
// connections, access rules, recent calls and misplaced keys are judged against it.
type callTarget struct {
	// trace runs the steps for this kind of target.
	trace  func(*tracer, Facts, callTarget)
	caller Caller
	now    time.Time
	// request and scheme are what the user has said about the call. Access rules with paths need them.
	request Request
	scheme  string
	// description is as in "port 80 of shop/web". It is empty for an unknown mesh hostname.
	description string
	// label is the same in one word, as in "shop/web:80".
	label string
	// meaning says what a short target means. namesService is true if description says that too.
	meaning      string
	namesService bool
	// bypassesEnvoy is true if the call never reaches the caller's Envoy.
	bypassesEnvoy bool
	// parent and routablePort are as in Facts.FindRouteParent. isRouted is true if routes apply to the call.
	parent       model.RouteTarget
	routablePort uint16
	isRouted     bool
	// obeysHeaders is true if a request's headers can choose another service, or some of the pods.
	obeysHeaders bool
	// isSticky is true if a session key chooses the pod.
	isSticky bool
	// fullName is the target in a form that means the same on every node and in every namespace.
	fullName string
	// peer is the mesh that exports the service, or to which the port has failed over. It is empty for a target in this mesh.
	peer      string
	endpoints []endpoint
	log       logFilter
	flows     FlowSelector
	fixes     fixes
	// direct is true for a call to a pod's own hostname or IP, which Envoy counts together with calls to other pods.
	direct bool
	// coversAllPods is true if a direct call is for any pod of the headless Service under which Envoy counts it.
	coversAllPods bool
	// meshOptional is true if a caller or an endpoint outside the mesh makes the call use plaintext rather than fail.
	meshOptional bool
	// callerOutside is true if the caller has not joined the mesh for this kind of call.
	callerOutside bool
	// joinKeys are the annotations and labels that decide whether a pod joins the mesh for this kind of call.
	joinKeys []string
	// refusedPorts is Facts.RefusedPorts.
	refusedPorts []uint16
	// missingServices are the services that the call may mean and that are not in the mesh.
	missingServices []string
}

// endpoint is a pod, an address or another mesh's ingress that gets the call, or could.
type endpoint struct {
	Target
	// address has the pod's own port, which may differ from the called port.
	address   netip.AddrPort
	transport Transport
	// obstacle is why the call is plaintext although both pods use the mesh for Services, if the Service is the cause.
	obstacle string
	// tunnel is the connection that Envoy opens if transport is MutualTLS.
	tunnel netpath.Attempt
	// selected is true if the endpoint gets calls, and healthy if it could serve them.
	selected, healthy bool
	// mayBeClosed is true if the port may be closed, and the ports on which the pod does listen are not known.
	mayBeClosed bool
	// mayLackKey is true if a missing annotation or label may keep the pod from getting the call through the mesh.
	mayLackKey bool
	// needsQuery is true if the registrar on the pod's node may know more about the call.
	needsQuery bool
	// byHostname is true if the call is for a mesh hostname.
	byHostname bool
	// isTunneled is true if the caller's Envoy passes the call on as raw TCP. servesHTTP is KubeEndpoint.ServesHTTP.
	isTunneled, servesHTTP bool
	// declaredTLS is the called port of the Service if that declares TLS, and otherwise the zero value.
	declaredTLS portpair.Pair
	// inbound holds the caller's latest calls if the pod's node has limited some.
	inbound Rejection
	// rule points to the endpoint's Access in the Facts. It is nil if no access rule of this mesh applies.
	rule **PortAccess
}

// fixes holds the advice for failed calls, which depends on where the port is declared and who owns it.
type fixes struct {
	// application is for the application's own failures, and protocol for failures that a wrong protocol can cause.
	application, protocol string
	// notHTTP is for TLS or raw TCP on an HTTP port. It is empty if the caller's Envoy passes such connections on.
	notHTTP string
	// declareTCP says how to declare the port as raw TCP.
	declareTCP string
	// guess replaces advice to change the target if the user may have meant another service.
	guess string
}

const (
	checkApplication     = "check the application and its log"
	runAgain             = "run explain again"
	changeUnlessIntended = "unless that is intended, change this: "
	askAllNodes          = "run `kubectl portolan explain`, which queries that registrar"
)

// newCallTarget accepts incomplete facts, because the collectors use the target to find out what is missing.
func newCallTarget(f Facts) callTarget {
	convert := newHostnameTarget
	if f.Kube != nil {
		convert = newKubeTarget
	}
	t := convert(f)
	t.request, t.scheme, t.now = f.Request, f.Call.Scheme, f.Time
	t.refusedPorts = f.RefusedPorts
	if f.Balancing != nil {
		_, t.isSticky = f.Balancing.Algorithm.SessionKey()
	}
	if f.NextCall != nil {
		t.fixes.application = "" // the next call has the advice
	}
	t.isRouted = f.Routing != nil && t.explainUnrouted() == ""
	if failover := f.GetFailover(); failover.IsActive() && !t.bypassesEnvoy && !t.isRouted { // routes decide first
		t.failOver(failover)
	}
	return t
}

// IsDirect reports whether the call is for a pod's own hostname or IP, so that Envoy does not choose the pod.
func (f Facts) IsDirect() bool { return newCallTarget(f).direct }

// MayUsePlaintext reports whether the call falls back to plaintext if either side is outside the mesh.
func (f Facts) MayUsePlaintext() bool { return newCallTarget(f).meshOptional }

func (t callTarget) filterEndpoints(keep func(endpoint) bool) []endpoint {
	return slices.DeleteFunc(slices.Clone(t.endpoints), func(e endpoint) bool { return !keep(e) })
}

// listSelected returns the endpoints that get the call over a transport.
func (t callTarget) listSelected(transport Transport) []endpoint {
	return t.filterEndpoints(func(e endpoint) bool { return e.selected && e.transport == transport })
}

// listDestinations returns the pods whose access rules decide the call.
func (t callTarget) listDestinations() []endpoint {
	return t.filterEndpoints(func(e endpoint) bool { return e.selected && e.rule != nil })
}
