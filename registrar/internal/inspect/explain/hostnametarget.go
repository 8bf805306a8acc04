package explain

import (
	"fmt"
	"net/netip"
	"strconv"
	"strings"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/netpath"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// newHostnameTarget converts the facts of a call to a mesh hostname or a VIP.
func newHostnameTarget(f Facts) callTarget {
	t := callTarget{
		trace:         (*tracer).traceHostname,
		caller:        f.Caller,
		meaning:       f.formatMeshMeaning(),
		obeysHeaders:  true,
		fullName:      f.Call.Name(),
		endpoints:     make([]endpoint, 0, len(f.Pods)),
		log:           logFilter{host: f.Call.Host, authority: f.Call.Name(), port: f.Port()},
		joinKeys:      listHostnameKeys(),
		callerOutside: f.Caller.Unnamed || f.Caller.Fault != "" && f.Caller.SPIFFE == "",
		bypassesEnvoy: f.callsOwnName(),
	}
	for i := range f.Pods {
		t.endpoints = append(t.endpoints, f.convertPod(&f.Pods[i]))
	}
	s := f.Service
	if s == nil {
		t.missingServices = f.Call.listPossibleServices(f.Caller.namespace())
		return t
	}
	t.description, t.peer, t.fixes = fmt.Sprintf("port %d of %s", f.Port(), s.Name), s.Peer, s.suggestFixes()
	t.label = fmt.Sprintf("%s:%d", s.Name, f.Port())
	t.log.service, t.log.onePod = s.ParentName()
	t.log.addresses, t.direct = s.Addresses, t.log.onePod
	if s.Route != nil {
		t.flows.Service, _, _ = strings.Cut(t.log.service, "@") // the labels of an imported service omit the peer
		t.flows.Port, t.flows.Protocol = strconv.Itoa(int(f.Port())), s.Route.Protocol
	}
	if s.Peer == "" {
		t.parent = newRouteTarget(model.MeshTarget, s.Name)
		if s.Route != nil && s.Route.Protocol != tcp && !t.direct {
			t.routablePort = s.Route.Port
		}
	}
	if f.isGuess() {
		t.fixes.guess = f.suggestFullName()
	}
	return t
}

func listHostnameKeys() []string {
	return []string{annotation.KeyManaged, annotation.KeyPort, annotation.KeyPorts, annotation.KeyService}
}

// convertPod leaves the transport empty if the call has no route.
func (f Facts) convertPod(p *Pod) endpoint {
	// A short name may have led to another team's pods.
	isMeant := f.Call.Reading != ReadAsFlatName || strings.HasPrefix(p.Name, f.Caller.namespace()+"/")
	healthy := p.Health == model.Healthy.String()
	e := endpoint{
		Target:      Target{p.Name, p.Node},
		address:     netip.AddrPortFrom(p.Address, f.Port()),
		selected:    p.Assigned && healthy && !f.callsOwnName(),
		healthy:     healthy,
		byHostname:  true,
		mayBeClosed: p.isUnhealthy(),
		mayLackKey:  isMeant && (p.Outside || p.Protocol == "" || p.isUnhealthy()),
		needsQuery:  p.Assigned || p.isUnhealthy(),
	}
	if p.Node != "" {
		e.rule = &p.Access
	}
	switch s := f.Service; {
	case s == nil || s.Route == nil:
	case s.Route.Plaintext:
		e.transport = Plaintext
	case s.Peer != "":
		e.transport, e.tunnel = MutualTLS, netpath.Attempt{From: f.Caller.Pod, Peer: s.Peer, Address: netip.AddrPortFrom(p.Address, p.IngressPort)}
	default:
		e.transport, e.tunnel = MutualTLS, netpath.Attempt{From: f.Caller.Pod, Pod: p.Name, Node: p.Node, Address: netip.AddrPortFrom(p.Address, port.MeshInbound)}
	}
	return e
}

// listPossibleServices returns the services, as namespace/name, that an unknown hostname may mean in a namespace.
func (c Call) listPossibleServices(namespace string) []string {
	labels := strings.Split(c.Host, ".")
	if c.Foreign || len(labels) < 2 {
		return nil
	}
	// The facts do not say where the mesh domain starts, so the second label may or may not be a namespace.
	names := []string{labels[1] + "/" + labels[0]}
	if len(labels) <= 3 {
		names = append(names, namespace+"/"+labels[0])
	}
	return names
}

func (s Service) suggestFixes() fixes {
	if s.Route == nil {
		return fixes{}
	}
	if s.Peer != "" {
		ask := "ask the operators of the mesh " + s.Peer
		export := ask + " to export the port as tcp"
		return fixes{application: ask, protocol: ask, notHTTP: "use plain HTTP, or " + export, declareTCP: export}
	}
	number := s.Route.Port
	out := fixes{application: checkApplication, protocol: checkApplication, notHTTP: suggestTCP(number), declareTCP: status.SuggestTCPAnnotation(number)}
	switch s.Route.Protocol {
	case tcp:
	case port.H2.String():
		out.protocol += fmt.Sprintf("; in %s, write %d without =h2 if the application uses HTTP/1.1, or %[2]d=tcp for TLS or another protocol", annotation.KeyPorts, number)
	default:
		out.protocol += fmt.Sprintf("; in %s, write %d=h2 if the application accepts only HTTP/2, or %[2]d=tcp for TLS or another protocol", annotation.KeyPorts, number)
	}
	return out
}
