package projection

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// backendPrefix starts the cluster names of routes' backends. No application can make Envoy request such a name.
const backendPrefix = "backend://"

// IsBackend reports whether a cluster name has the form of the results of NameBackend.
func IsBackend(name string) bool { return strings.HasPrefix(name, backendPrefix) }

// NameBackend returns the cluster name for a route's backend. The Engine resolves it whether or not a route uses it.
func NameBackend(domain string, ref model.BackendRef, selected map[string]string) string {
	name, separator := backendPrefix+Config{Domain: domain}.longName(ref.Target.Service)+":"+portText(ref.Port), selectorMark
	for _, key := range slices.Sorted(maps.Keys(selected)) {
		name, separator = name+separator+escapeTerm(key)+"="+escapeTerm(selected[key]), "&"
	}
	return name
}

// findBackend implements lookupName for a route's backend. The result is an alias. Its SNI contains the service, because
// the request's authority names the route's parent.
func (x *serviceIndex) findBackend(name, target string) lookupResult {
	f := x.lookupTarget(target)
	if f.match == foreign {
		return f
	}
	f.match = notServed
	if f.def.port != 0 && f.def.protocol.Class() == port.ClassHTTP {
		f.match = alias
		f.def.name, f.def.byAddress = name, true
	}
	return f
}

// SetRouted sets the sorted ports that routes in a service's namespace name. The service has them as HTTP ports unless its
// pods say otherwise, and it exists for as long as there are any, even without pods.
func (e *Engine) SetRouted(key model.ServiceKey, ports []uint16, now time.Time) {
	e.advanceClock(now)
	s := e.index.services[key]
	if s == nil && len(ports) == 0 || s != nil && slices.Equal(s.routed, ports) {
		return
	}
	s = e.index.ensureService(key)
	s.routed, s.idleSince, s.overdue = ports, time.Time{}, false
	if !s.isServed() {
		s.idleSince = e.now
	}
	e.updateIdle(s)
	e.markUnsettled(s)
}

// addRoutedPorts adds the ports that only routes name to the ports of the service's pods, and records them in routeOnly.
func (s *service) addRoutedPorts(d decision) decision {
	s.routeOnly = nil
	for _, number := range s.routed {
		i, found := slices.BinarySearchFunc(d.ports, number, func(p port.Port, n uint16) int { return cmp.Compare(p.Number, n) })
		if !found {
			d.ports, s.routeOnly = slices.Insert(d.ports, i, port.Port{Number: number, Protocol: port.HTTP}), append(s.routeOnly, number)
		}
	}
	if !slices.Contains(d.ports, d.def) {
		d.def = d.ports[0]
	}
	return d
}

// listPodPorts returns a new list of the ports of the service's current or last pods.
func (s *service) listPodPorts() []port.Port {
	if s.isPodless() {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(s.ports), func(p port.Port) bool { return slices.Contains(s.routeOnly, p.Number) })
}

// isPodless reports whether the service is known only from its routes, and this node has never seen one of its pods.
func (s *service) isPodless() bool { return s.key.Peer == "" && len(s.accounts) == 0 }

// lacksIdentities reports whether a port's cluster could not verify any server, and must therefore be a tombstone.
func (s *service) lacksIdentities(number uint16) bool {
	return s.isPodless() || s.isPortWithdrawn(number)
}

// isDefaultUnknown reports whether requests without a port must be refused, because only a pod can say which of several
// ports they mean.
func (s *service) isDefaultUnknown() bool {
	return s.isPodless() && len(s.ports) > 1 && s.bare.Number != s.def.Number
}

// Routing holds what is needed to add routes to a service's virtual hosts in its current step.
type Routing struct {
	name string
	// portless is the port that requests without a port reach, or 0.
	portless uint16
	isSplit  bool
	// vips are invalid if the service shares its addresses.
	vips [2]netip.Addr
}

// Routing returns the value that goes with the current result of Shape.
func (e *Engine) Routing(key model.ServiceKey) Routing {
	e.settleServices()
	s := e.index.knownService(key)
	if s == nil {
		return Routing{}
	}
	v4, v6 := e.index.vips.addrsOf(key)
	return Routing{name: s.routedName(), portless: s.portlessPort().Number, isSplit: s.isSplit(), vips: [...]netip.Addr{v4, v6}}
}

// RoutedHost replaces a virtual host of a service that has routes on any of its ports.
type RoutedHost struct {
	// Port is the port whose rules apply.
	Port uint16
	// ByName is for requests that are routed by their authority, and ByAddress by the address that was dialed. ByAddress
	// may have no domains.
	ByName, ByAddress VirtualHost
}

// ReplaceHost returns the replacement of a virtual host. ByName is only valid if the host has a cluster.
func (r Routing) ReplaceHost(h VirtualHost) RoutedHost {
	out, isBare := RoutedHost{Port: r.portless, ByName: h}, h.Name == r.name
	if h.Cluster == "" && (!isBare || r.portless == 0) {
		return out // its addresses lead to no cluster either
	}
	if !isBare {
		number, _ := strconv.ParseUint(strings.TrimPrefix(h.Name, r.name+":"), 10, 16) // virtualHosts has formatted it
		out.Port = uint16(number)
	}
	var dialed []uint16
	if isBare {
		dialed = append(dialed, defaultHTTPPort)
	}
	// While split, the default port has its own virtual host.
	if (!isBare || !r.isSplit) && out.Port != defaultHTTPPort {
		dialed = append(dialed, out.Port)
	}
	if !r.vips[0].IsValid() {
		return out
	}
	nameDestination := func(vip netip.Addr, number uint16) string {
		return model.HTTPDestination + netip.AddrPortFrom(vip, number).String()
	}
	out.ByAddress = VirtualHost{Name: h.Name, Cluster: nameDestination(r.vips[0], out.Port)}
	for _, number := range dialed {
		out.ByAddress.Domains = append(out.ByAddress.Domains, nameDestination(r.vips[0], number), nameDestination(r.vips[1], number))
	}
	return out
}
