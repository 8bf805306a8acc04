package projection

import (
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/portolan-mesh/portolan/api/authority"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

func portText(number uint16) string { return strconv.Itoa(int(number)) }

func serviceKey(namespace, name string) model.ServiceKey {
	return model.ServiceKey{Namespace: namespace, Name: name}
}

// ClusterID identifies a cluster's endpoints. Clusters with equal IDs differ only in name. An alias has the ID of
// the cluster that it stands for.
type ClusterID struct {
	// Service that the cluster leads to.
	Service model.ServiceKey
	// Port of it.
	Port uint16
	// Selector selects a subset of the endpoints; see selector. Empty means all.
	Selector string
}

// definition is a cluster without its endpoints.
type definition struct {
	name string
	// bare is the name without the port, or the address.
	bare     string
	port     uint16
	protocol port.Protocol
	// byAddress is set if the cluster is named after the dialed address, or is a route's backend.
	byAddress bool
	// selector is empty, or selects some of the port's pods.
	selector string
}

// sni returns the server name that the cluster presents. It is the port if requests name the service. Otherwise it
// also contains the service, so that a pod of another service refuses the connection even if it reuses the address
// and has the same account.
func (d definition) sni(key model.ServiceKey) string {
	if d.byAddress {
		return key.ServerName(port.Port{Number: d.port, Protocol: d.protocol})
	}
	return portText(d.port)
}

// isSplit reports whether, in this step, the explicit spelling of the default port has a separate cluster.
func (s *service) isSplit() bool { return s.step == Splitting || s.step == Moving }

// clustersOf returns the service's HTTP clusters whose names begin with
// the given name.
func (s *service) clustersOf(name string) []definition {
	var out []definition
	if s.bare.Number != 0 {
		out = append(out, definition{name: name, bare: name, port: s.bare.Number, protocol: s.bare.Protocol})
	}
	for _, p := range s.ports {
		if p.Protocol.Class() != port.ClassHTTP {
			continue
		}
		// While Joining, Envoy may still route by the virtual hosts of a split step.
		if p.Number != s.bare.Number || s.isSplit() || s.step == Joining {
			out = append(out, definition{name: name + ":" + portText(p.Number), bare: name, port: p.Number, protocol: p.Protocol})
		}
	}
	return out
}

// clusterNames returns the names of the service's clusters in its current step, without ports. The name that its
// virtual hosts route to is first.
func (s *service) clusterNames() []string {
	switch s.step {
	case Releasing:
		return []string{s.longName, s.flatName}
	case Renaming:
		return []string{s.flatName, s.longName}
	case Leaving:
		return nil
	case Settled, Splitting, Moving, Joining, Claiming:
	}
	return []string{s.bareName()}
}

// routedName returns the entry of clusterNames that the virtual hosts route to.
func (s *service) routedName() string {
	if s.step == Releasing {
		return s.longName
	}
	return s.bareName()
}

// clusterDefinitions returns the clusters of a service without aliases: first HTTP by name
// and port, then tcp by address family and port.
func (x *serviceIndex) clusterDefinitions(s *service) []definition {
	var out []definition
	for _, name := range s.clusterNames() {
		out = append(out, s.clustersOf(name)...)
	}
	if s.step == Leaving {
		return out
	}
	v4, v6 := x.vips.addrsOf(s.key)
	for _, a := range []netip.Addr{v4, v6} {
		for _, p := range s.ports {
			if a.IsValid() && p.Protocol.Class() == port.ClassTCP {
				// The TCP listener asks for the connection's original destination.
				out = append(out, definition{
					name: netip.AddrPortFrom(a, p.Number).String(), bare: a.String(), port: p.Number, protocol: p.Protocol, byAddress: true,
				})
			}
		}
	}
	return out
}

// matchKind classifies what a cluster name resolves to.
type matchKind uint8

const (
	// foreign is a name that does not have the form of a mesh cluster name.
	foreign matchKind = iota
	// notServed is a well-formed name for which there is no service or port.
	notServed
	// retiredName is the name of a cluster that must no longer exist.
	retiredName
	// alias is an alternative spelling of a served port, or a subset of the port's pods.
	alias
	// canonical is a cluster's primary name.
	canonical
)

// lookupResult is the result of lookupName.
type lookupResult struct {
	match matchKind
	// base is the name in lower case without the port.
	base    string
	service *service // nil if the name belongs to none
	def     definition
	// former is set if the name is an HTTP destination whose service is gone or leaving.
	former bool
	// isPortless is set if the name is a hostname without a port.
	isPortless bool
}

// lookupName resolves a cluster name. Names are compared in lowercase, but the definition keeps the name as Envoy
// requested it.
func (x *serviceIndex) lookupName(name string) lookupResult {
	if whole, text, ok := strings.Cut(name, selectorMark); ok {
		return x.findSubset(name, whole, text)
	}
	if target, ok := strings.CutPrefix(name, backendPrefix); ok {
		return x.findBackend(name, target)
	}
	if address, ok := strings.CutPrefix(name, model.HTTPDestination); ok {
		return x.findHTTPDestination(name, address)
	}
	if dest, err := netip.ParseAddrPort(name); err == nil {
		return x.findAddress(name, dest)
	}
	a, err := authority.Parse(name, x.cfg.Domain)
	if err == nil {
		return findPort(name, a.Host(x.cfg.Domain), a.Port, x.ownerOf(a))
	}
	hostname, of, err := authority.ParsePod(name, x.cfg.Domain)
	if err == nil {
		key := serviceKey(of.Namespace, of.Service).OfPod(hostname)
		return findPort(name, x.cfg.longName(key), of.Port, x.knownService(key))
	}
	return x.findImported(name)
}

// lookupTarget is like lookupName, for the part of a subset's or a backend's name that names the port. Only requests without a
// port use such a cluster of a portless name, so it follows a new default port before the bare cluster does.
func (x *serviceIndex) lookupTarget(name string) lookupResult {
	f := x.lookupName(name)
	if f.isPortless {
		p := f.service.portlessPort()
		f.def.port, f.def.protocol = p.Number, p.Protocol
	}
	return f
}

// findPort implements lookupName for a parsed name. host is in lowercase, number is 0 if the name has no port, and
// s is the service that owns the host, or nil.
func findPort(name, host string, number uint16, s *service) lookupResult {
	f := lookupResult{match: notServed, base: host, service: s}
	if s == nil || s.step == Leaving {
		return f
	}
	lower := host
	if number != 0 {
		lower += ":" + portText(number)
	}
	f.def = definition{name: name, bare: f.base, port: number}
	if number == 0 {
		f.isPortless = true
		f.def.port = s.bare.Number
		f.def.protocol = s.bare.Protocol
	} else if p, ok := s.portProtocol(number); ok {
		f.def.protocol = p
	}
	if slices.Contains(s.retired, lower) {
		f.match = retiredName
		return f
	}
	if f.def.port == 0 || f.def.protocol.Class() != port.ClassHTTP {
		return f
	}
	f.match = alias
	exact := lower == name
	for _, bare := range s.clusterNames() {
		if exact && bare == f.base && (number != s.bare.Number || s.isSplit() || s.step == Joining) {
			f.match = canonical
		}
	}
	return f
}

// findAddress implements lookupName for the original destination of a TCP connection.
func (x *serviceIndex) findAddress(name string, dest netip.AddrPort) lookupResult {
	if !x.vips.contains(dest.Addr()) || dest.Port() == 0 || dest.String() != name {
		return lookupResult{match: foreign}
	}
	f := x.atAddress(dest.Addr())
	if f.service != nil && f.service.step != Leaving && f.service.servesPort(dest.Port(), port.ClassTCP) {
		f.match = canonical
		f.def = definition{name: name, bare: f.base, port: dest.Port(), protocol: port.TCP, byAddress: true}
	}
	return f
}

// findHTTPDestination implements lookupName for the original destination of an HTTP request that names no service.
// The result is an alias of the port's own cluster, which no other request needs. Port 80 stands for the default
// port, because clients dial it for a name without a port. A client that connects to Envoy itself has not dialed a
// service, and gets the same answer as for a wrong address.
func (x *serviceIndex) findHTTPDestination(name, address string) lookupResult {
	dest, err := netip.ParseAddrPort(address)
	if err != nil || dest.Port() == 0 || dest.String() != address {
		return lookupResult{match: foreign}
	}
	f := x.atAddress(dest.Addr())
	if f.service == nil || f.service.step == Leaving {
		f.former = x.vips.wasAllocated(dest.Addr())
		return f
	}
	p := port.Port{Number: dest.Port()}
	if p.Number == defaultHTTPPort {
		p = f.service.portlessPort()
	} else if protocol, ok := f.service.portProtocol(p.Number); ok {
		p.Protocol = protocol
	}
	if p.Protocol.Class() == port.ClassHTTP {
		f.match = alias
		f.def = definition{name: name, bare: f.base, port: p.Number, protocol: p.Protocol, byAddress: true}
	}
	return f
}

// FindHTTPPort returns the HTTP port that is reached at a VIP and port, or false if there is none.
func (e *Engine) FindHTTPPort(at netip.AddrPort) (model.ServiceKey, port.Port, bool) {
	return e.findDialedPort(model.HTTPDestination+at.String(), alias)
}

// FindTCPPort is like FindHTTPPort for a raw TCP port.
func (e *Engine) FindTCPPort(at netip.AddrPort) (model.ServiceKey, port.Port, bool) {
	return e.findDialedPort(at.String(), canonical)
}

func (e *Engine) findDialedPort(name string, want matchKind) (model.ServiceKey, port.Port, bool) {
	e.settleServices()
	f := e.index.lookupName(name)
	if f.match != want {
		return model.ServiceKey{}, port.Port{}, false
	}
	return f.service.key, port.Port{Number: f.def.port, Protocol: f.def.protocol}, true
}

// defaultHTTPPort is what clients dial for a name without a port.
const defaultHTTPPort = 80

// atAddress returns the service that has a virtual address, with match set to notServed.
func (x *serviceIndex) atAddress(a netip.Addr) lookupResult {
	f := lookupResult{match: notServed, base: a.String()}
	if key, ok := x.vips.ownerOf(a); ok {
		f.service = x.services[key]
	}
	return f
}

// ownerOf returns the known service to which a name belongs, nil if there is none.
func (x *serviceIndex) ownerOf(a authority.Authority) *service {
	if a.Namespace != "" {
		return x.knownService(serviceKey(a.Namespace, a.Service))
	}
	if s := x.flatOwner(a.Service); s != nil && s.known {
		return s
	}
	return nil
}
