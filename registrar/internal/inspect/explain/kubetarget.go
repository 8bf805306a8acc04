package explain

import (
	"fmt"
	"slices"
	"strconv"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/netpath"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/portpair"
)

// newKubeTarget converts the facts of a call to a Kubernetes Service or a pod IP.
func newKubeTarget(f Facts) callTarget {
	k, number := f.Kube, f.Call.KubePort()
	t := callTarget{
		trace:         (*tracer).traceKube,
		caller:        f.Caller,
		meaning:       k.formatMeaning(f.Call),
		bypassesEnvoy: k.explainBypass(f.Caller, f.Call) != "",
		fullName:      k.formatCall(f.Call),
		endpoints:     make([]endpoint, 0, len(k.Endpoints)),
		log:           logFilter{addresses: k.listDialedAddresses(f.Call), port: number},
		fixes: fixes{
			application: checkApplication,
			protocol:    checkApplication + "; if it does not accept the client's HTTP version, change the client; if it needs raw TCP, " + status.DeclareServiceTCP,
			declareTCP:  status.DeclareServiceTCP,
		},
		direct:        k.Direct,
		meshOptional:  true,
		callerOutside: !f.Caller.Services,
		joinKeys:      append(listHostnameKeys(), annotation.KeyServices),
	}
	t.description, t.label, t.namesService = k.describePort(number)
	if f.Caller.Services && (len(k.Endpoints) > 0 || f.Routing != nil || f.GetFailover() != nil) { // a route's parent needs no endpoints
		t.flows = k.selectFlows(number)
		t.coversAllPods = k.Direct && t.namesService && !t.flows.onlyTCP && t.flows.Service == k.Service.Name
	}
	if !k.Direct {
		t.log.service, t.parent = k.Service.Name, newRouteTarget(model.KubeTarget, k.Service.Name)
		if k.Service.Routed {
			t.routablePort = number
		}
	}
	if s := k.Service; s != nil && (!s.Found || s.NotCarried != "") {
		t.missingServices = []string{s.Name}
	}
	for i := range k.Endpoints {
		e := k.convertEndpoint(&k.Endpoints[i], f.Caller.Pod, t.bypassesEnvoy)
		isLimited := func(r Rejection) bool { return r.Limited > 0 && r.Account == FormatAccount(f.Caller.SPIFFE) }
		if n := slices.IndexFunc(k.Endpoints[i].Rejections, isLimited); n >= 0 && e.isTunneled && e.transport == MutualTLS {
			e.inbound = k.Endpoints[i].Rejections[n]
		}
		if !k.Direct && k.Service.DeclaresTLS && f.Call.Scheme != "http" {
			e.declaredTLS = portpair.Pair{Service: k.Service.Name, Port: number, Target: e.address.Port()}
		}
		if f.Caller.Services {
			e.obstacle = k.findObstacle(k.Endpoints[i])
		}
		t.endpoints = append(t.endpoints, e)
	}
	return t
}

// findObstacle returns the property of the Service that keeps calls to a pod in the mesh in plaintext, or "".
func (k *Kube) findObstacle(e KubeEndpoint) string {
	if !k.Direct && !e.Plaintext && k.Service.NotCarried != "" {
		return "the mesh does not carry the Service: " + k.Service.NotCarried
	}
	return e.Obstacle
}

func (k *Kube) selectFlows(number uint16) FlowSelector {
	s := FlowSelector{
		byReportedName: true, onlyTCP: k.Direct,
		Port: strconv.Itoa(int(number)),
	}
	switch {
	case k.Direct && k.Endpoints[0].Headless.isHTTP():
		s.Service, s.onlyTCP = k.Endpoints[0].Headless.Service, false
	case k.Direct:
		s.Service = FormatAccount(k.Endpoints[0].SPIFFE)
	case k.Service.Protocol == port.TCP.String():
		s.Service, s.Protocol = k.Service.Name, k.Service.Protocol
	default:
		s.Service = k.Service.Name
	}
	return s
}

func (k *Kube) convertEndpoint(e *KubeEndpoint, caller string, bypassed bool) endpoint {
	selected := e.Withheld == ""
	out := endpoint{
		Target:      Target{e.Pod, e.Node},
		address:     e.Target,
		transport:   Plaintext,
		selected:    selected,
		healthy:     selected && !e.IsClosed(),
		mayBeClosed: e.lacksListeners(),
		mayLackKey:  e.Plaintext && e.Pod != "",
		needsQuery:  e.lacksListeners() || selected && (e.Listening == nil || e.ServesHTTP || e.Access.hasRequests() || e.Access.isLimited()),
		isTunneled:  k.Direct && !e.Headless.isHTTP() || !k.Direct && k.Service.Protocol == tcp,
		servesHTTP:  e.ServesHTTP,
	}
	if !bypassed && !e.Plaintext {
		out.transport = MutualTLS
		out.tunnel = netpath.Attempt{From: caller, Pod: e.Pod, Node: e.Node, Address: netpath.ChooseAddress(k.PortMode, e.Target)}
	}
	// The packet filter passes loopback traffic, and leaves the mesh's ports to Envoy.
	isExempt := k.Direct && (e.Pod == caller || e.Target.Port() == port.MeshInbound || e.Target.Port() == port.ServicesInbound)
	if e.Pod != "" && !isExempt {
		out.rule = &e.Access
	}
	return out
}

func (k *Kube) describePort(number uint16) (text, label string, namesService bool) {
	switch s := k.Service; {
	case s == nil || s.Hostname != "" && s.Found && len(k.Endpoints) > 0:
		return fmt.Sprintf("port %d of %s", number, k.Endpoints[0].formatName()), fmt.Sprintf("%s:%d", k.Endpoints[0].formatName(), number), false
	case k.Direct:
		return fmt.Sprintf("port %d of the pods of the Kubernetes Service %s", number, s.Name), fmt.Sprintf("%s:%d", s.Name, number), true
	default:
		return fmt.Sprintf("port %d of the Kubernetes Service %s", number, s.Name), fmt.Sprintf("%s:%d", s.Name, number), true
	}
}
