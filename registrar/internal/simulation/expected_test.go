package simulation

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	domain        = "aether.internal"
	flatNamespace = "default" // the first of flatNamespaces
)

// flatNamespaces is the configuration of the tests: default has precedence over shop.
func flatNamespaces() []string { return []string{flatNamespace, "shop"} }

// set holds the weights of the endpoints that serve one port of one service, by address.
type set map[netip.Addr]uint32

// expected computes from the records of a mesh which endpoints an authority may reach.
type expected struct{ records map[string]model.Endpoint }

// endpointsOf returns a service's records that have ports and own their address. If records share an address,
// a healthy record wins, and then the newer record.
func (c expected) endpointsOf(key model.ServiceKey) []model.Endpoint {
	owner := map[netip.Addr]model.Endpoint{}
	for _, ep := range c.records {
		old, taken := owner[ep.Addresses[0]]
		switch {
		case !taken, isHealthy(ep) && !isHealthy(old):
			owner[ep.Addresses[0]] = ep
		case isHealthy(ep) == isHealthy(old) && cmp.Or(ep.Since.Compare(old.Since), cmp.Compare(ep.UID, old.UID)) > 0:
			owner[ep.Addresses[0]] = ep
		}
	}
	return slices.DeleteFunc(slices.Collect(maps.Values(owner)), func(ep model.Endpoint) bool {
		return ep.Service != key || len(ep.Ports) == 0
	})
}

// filterHealthy returns the endpoints with a HEALTHY port, or all endpoints if none has such a port.
func filterHealthy(eps []model.Endpoint) []model.Endpoint {
	out := slices.DeleteFunc(slices.Clone(eps), func(ep model.Endpoint) bool { return !isHealthy(ep) })
	if len(out) == 0 {
		return eps
	}
	return out
}

// isHealthy reports whether one of the pod's ports is HEALTHY.
func isHealthy(ep model.Endpoint) bool {
	return slices.ContainsFunc(ep.Ports, func(s model.PortStatus) bool { return s.Health == model.Healthy })
}

// filterByPort returns the endpoints that list a port.
func filterByPort(eps []model.Endpoint, number uint16) []model.Endpoint {
	return slices.DeleteFunc(slices.Clone(eps), func(ep model.Endpoint) bool { return portStatus(ep, number).Number == 0 })
}

func portStatus(ep model.Endpoint, number uint16) model.PortStatus {
	for _, s := range ep.Ports {
		if s.Number == number {
			return s
		}
	}
	return model.PortStatus{}
}

// defaultPort considers the default ports that HEALTHY endpoints declare, and returns the port that most of
// these endpoints advertise. Ties go to the port that is declared most often, and then to the lower number. It
// returns 0 if there is no such port.
func defaultPort(eps []model.Endpoint) uint16 {
	var best uint16
	var most [2]int
	eps = filterHealthy(eps)
	for _, candidate := range eps {
		declared := 0
		for _, ep := range eps {
			if ep.Default == candidate.Default {
				declared++
			}
		}
		votes := [2]int{len(filterByPort(eps, candidate.Default)), declared}
		if c := slices.Compare(votes[:], most[:]); c > 0 || c == 0 && candidate.Default < best {
			best, most = candidate.Default, votes
		}
	}
	return best
}

// classOf decides a port's wire class in the same way; ties go to HTTP.
func classOf(eps []model.Endpoint, number uint16) port.Class {
	votes := map[port.Class]int{}
	for _, ep := range filterHealthy(filterByPort(eps, number)) {
		votes[portStatus(ep, number).Protocol.Class()]++
	}
	switch {
	case votes[port.ClassTCP] > votes[port.ClassHTTP]:
		return port.ClassTCP
	case votes[port.ClassHTTP] > 0:
		return port.ClassHTTP
	}
	return port.ClassNone
}

// servingAddresses returns the endpoints that list a port in the chosen wire class and are healthy.
func servingAddresses(eps []model.Endpoint, number uint16, class port.Class) set {
	out := set{}
	if classOf(eps, number) != class {
		return out
	}
	for _, ep := range filterByPort(eps, number) {
		if s := portStatus(ep, number); s.Protocol.Class() == class && s.Health == model.Healthy {
			out[ep.Addresses[0]] = ep.Weight
		}
	}
	return out
}

// known is the set of services that have endpoints or had some recently.
type known map[model.ServiceKey]bool

// resolveName returns the known service and the port that an authority names; the port
// is 0 for the default.
func (k known) resolveName(name string) (key model.ServiceKey, number uint16, ok bool) {
	host, text, _ := strings.Cut(name, ":")
	n, _ := strconv.ParseUint(text, 10, 16)
	labels := strings.Split(strings.TrimSuffix(host, "."+domain), ".")
	if len(labels) == 2 {
		key = model.ServiceKey{Namespace: labels[1], Name: labels[0]}
		return key, uint16(n), k[key]
	}
	for _, ns := range flatNamespaces() {
		if key = (model.ServiceKey{Namespace: ns, Name: labels[0]}); k[key] {
			return key, uint16(n), true
		}
	}
	return model.ServiceKey{}, uint16(n), false
}

// reachedBy returns the endpoints that an HTTP request to an authority may reach at
// rest, and their port.
func (c expected) reachedBy(k known, name string) (set, uint16) {
	key, number, ok := k.resolveName(name)
	if !ok {
		return set{}, number
	}
	eps := c.endpointsOf(key)
	if number == 0 {
		number = defaultPort(eps)
	}
	return servingAddresses(eps, number, port.ClassHTTP), number
}
