package consumer

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"strconv"

	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
	hamlettypes "github.com/portolan-mesh/portolan/api/hamlet/types/v1alpha2"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// firstDerivedPort is the start of the range of derived ports, which reaches to 65535. Services and
// Kubernetes NodePorts rarely use it.
const firstDerivedPort = 1 << 15

// layout assigns the ports of a service's parent name to its instances.
type layout struct {
	// holders maps a declared or conventional port to the index of the instance that it leads to.
	holders map[uint16]int
	// derived maps the index of an instance to its derived port, if it has one.
	derived map[int]uint16
	// defaultInstance is the index of the instance for requests without a port, or -1.
	defaultInstance int
	// defaultPort is the port for those requests. It has no holder if there is no default instance.
	defaultPort uint16
}

// assignPorts gives every instance at least one port of the parent name. The result depends only on
// the instances, so all nodes agree on it without any stored state.
func assignPorts(instances []instance) layout {
	l := layout{holders: map[uint16]int{}, defaultInstance: slices.IndexFunc(instances, func(n instance) bool { return n.preferred })}
	if l.defaultInstance < 0 {
		l.defaultInstance = slices.IndexFunc(instances, func(n instance) bool { return !n.excluded })
	}
	if l.defaultInstance >= 0 {
		l.defaultPort = instances[l.defaultInstance].port.Number
		l.holders[l.defaultPort] = l.defaultInstance
	}
	var pending []int
	for n, one := range instances {
		number := one.port.Number
		// Clients omit ":80", so an HTTP request for that port always reaches the default instance.
		if !l.isHeld(number) && (number != 80 || one.port.Protocol.Class() != port.ClassHTTP) {
			l.holders[number] = n
		}
		// An instance without PORT gets a derived port even while it holds the conventional one,
		// which another instance may take with the next update.
		if !one.declared || !l.leadsTo(number, n) {
			pending = append(pending, n)
		}
	}
	if l.defaultInstance < 0 {
		l.defaultPort = 80
		for l.isHeld(l.defaultPort) {
			l.defaultPort++
		}
	}
	l.derived = l.derivePorts(instances, pending)
	return l
}

func (l layout) isHeld(number uint16) bool {
	_, held := l.holders[number]
	return held
}

func (l layout) leadsTo(number uint16, n int) bool { return l.isHeld(number) && l.holders[number] == n }

// derivePorts returns a free port for each pending instance. If two instances hash to the same port,
// neither gets it: clients may already use it for one of them, and must not reach the other.
func (l layout) derivePorts(instances []instance, pending []int) map[int]uint16 {
	out, tried := map[int]uint16{}, map[uint16]bool{}
	for attempt := 0; len(pending) > 0; attempt++ {
		claims := map[uint16][]int{}
		for _, n := range pending {
			number := hashPort(instances[n].label, attempt)
			claims[number] = append(claims[number], n)
		}
		pending = nil
		for number, claimants := range claims {
			if len(claimants) == 1 && !tried[number] && !l.isHeld(number) {
				out[claimants[0]] = number
			} else {
				pending = append(pending, claimants...)
			}
			tried[number] = true
		}
	}
	return out
}

// hashPort returns a candidate for the derived port of an instance. Clients are configured with
// these numbers, so the function must never change.
func hashPort(label string, attempt int) uint16 {
	sum := sha256.Sum256([]byte(label + "/" + strconv.Itoa(attempt)))
	return binary.BigEndian.Uint16(sum[:]) | firstDerivedPort
}

// listPorts returns the ports that lead to an instance, in the order of the instances.
func (l layout) listPorts(instances []instance) []model.ImportPort {
	var out []model.ImportPort
	for n, one := range instances {
		if l.leadsTo(one.port.Number, n) {
			out = append(out, one.port)
		}
		if number, ok := l.derived[n]; ok {
			one.port.Number = number
			out = append(out, one.port)
		}
	}
	return out
}

// buildParent returns the service's own name, at which each port leads to one instance.
func (i *importer) buildParent(template model.Import, instances []instance) model.Import {
	l := assignPorts(instances)
	template.Default, template.Ports = l.defaultPort, l.listPorts(instances)
	for n, one := range instances {
		derived, ok := l.derived[n]
		switch number := one.port.Number; {
		case !ok:
		case l.leadsTo(number, n):
			i.addNote("instance %s is at port %d, and currently also at port %d", one.label, derived, number)
		case l.isHeld(number):
			i.addNote("instance %s is at port %d; port %d leads to instance %s", one.label, derived, number, instances[l.holders[number]].label)
		default:
			i.addNote("instance %s is at port %d; requests for port 80 go to the default port", one.label, derived)
		}
	}
	if l.defaultInstance < 0 { // a port without endpoints responds with 503
		template.Ports = append(template.Ports, model.ImportPort{Number: l.defaultPort, Protocol: port.HTTP})
		i.addNote("requests without a port fail: the service's default port is not exported")
	}
	slices.SortFunc(template.Ports, func(a, b model.ImportPort) int { return int(a.Number) - int(b.Number) })
	return template
}

// ListPorts returns the ports that the service's name has if the peer's configuration allows the
// service, in the order of the instances. It returns nil for an invalid service.
func ListPorts(s *hamlettypes.FederatedService) []port.Port {
	i := &importer{peer: federationv1alpha1.Peer{Cleartext: true}}
	endpoints, err := mergeEndpoints(s.GetEndpoints(), func(_, text string) (endpoint, error) { return endpoint{host: text}, nil })
	if err != nil {
		return nil
	}
	instances, err := i.parseInstances(s.GetFqdn(), s.GetInstances(), endpoints)
	if err != nil {
		return nil
	}
	var out []port.Port
	for _, p := range assignPorts(instances).listPorts(instances) {
		out = append(out, p.Port)
	}
	return out
}
