package projection

import (
	"slices"

	"github.com/portolan-mesh/portolan/api/port"
)

// vote counts what the pods of a service declare about one port.
type vote struct {
	number uint16
	// pods counts the endpoints that advertise the port, and healthy counts the HEALTHY ones among them.
	pods, healthy int
	// declared and declaredHealthy count the endpoints that declare it as their default port.
	declared, declaredHealthy int
	// by and byHealthy count the endpoints by protocol.
	by, byHealthy [port.TCP + 1]int
}

// decision is the result of decidePorts.
type decision struct {
	// ports are all advertised ports, ascending, each with its decided protocol.
	ports []port.Port
	// def is the default port.
	def port.Port
	// votes has one entry per port, in the order of ports.
	votes []vote
}

// decidePorts computes the ports, protocols and default port of a service whose pods may disagree. Among the
// default ports that HEALTHY endpoints declare, it picks the port that most HEALTHY endpoints advertise. Ties go to
// the port declared most often, then to the lower number. If no endpoint is HEALTHY, all endpoints count. An
// endpoint is HEALTHY if any of its ports is healthy. profiles must not be empty.
func decidePorts(profiles map[string]*profile) decision {
	var votes []vote
	anyHealthy := false
	for _, p := range profiles {
		anyHealthy = anyHealthy || p.healthy
		for _, s := range p.ports {
			i, found := slices.BinarySearchFunc(votes, s.Number, func(v vote, n uint16) int { return int(v.number) - int(n) })
			if !found {
				votes = slices.Insert(votes, i, vote{number: s.Number})
			}
			votes[i].addProfile(p, s.Protocol)
		}
	}
	d := decision{votes: votes, ports: make([]port.Port, len(votes))}
	best := -1
	for i := range votes {
		d.ports[i] = port.Port{Number: votes[i].number, Protocol: votes[i].decideProtocol()}
		if votes[i].defaultScore(anyHealthy).declared > 0 && (best < 0 || votes[i].beats(&votes[best], anyHealthy)) {
			best = i
		}
	}
	d.def = d.ports[best]
	return d
}

// addProfile adds the pods of profile p, which lists this port.
func (v *vote) addProfile(p *profile, protocol port.Protocol) {
	if protocol > port.TCP {
		protocol = port.Unknown
	}
	v.pods += p.pods
	v.by[protocol] += p.pods
	if p.healthy {
		v.healthy += p.pods
		v.byHealthy[protocol] += p.pods
	}
	if p.def == v.number {
		v.declared += p.pods
		if p.healthy {
			v.declaredHealthy += p.pods
		}
	}
}

// score ranks candidates for the default port: first by how many endpoints
// advertise it, then by how many declare it.
type score struct{ advertise, declared int }

// defaultScore counts HEALTHY endpoints only, or all endpoints if none is HEALTHY.
func (v *vote) defaultScore(anyHealthy bool) score {
	if anyHealthy {
		return score{advertise: v.healthy, declared: v.declaredHealthy}
	}
	return score{advertise: v.pods, declared: v.declared}
}

// beats reports whether v is preferred to o as the default port. Votes are
// compared in ascending order of their numbers, so a tie keeps the lower one.
func (v *vote) beats(o *vote, anyHealthy bool) bool {
	a, b := v.defaultScore(anyHealthy), o.defaultScore(anyHealthy)
	if a.advertise != b.advertise {
		return a.advertise > b.advertise
	}
	return a.declared > b.declared
}

// decideProtocol picks the port's wire class by a vote of the HEALTHY endpoints that advertise it, or of all its
// endpoints if none is HEALTHY, so that most endpoints stay usable. HTTP wins a tie. Endpoints with a protocol unknown
// to this version do not vote and are excluded. The port is unroutable only if no endpoint advertises it with a known
// protocol.
//
// The port is h2 only if no endpoint declares http, whatever its health. An h2 cluster sends HTTP/2 to every pod, which
// the application of an http pod may not support, whereas the Envoy of an h2 pod translates HTTP/1.1.
func (v *vote) decideProtocol() port.Protocol {
	by := v.byHealthy
	if by[port.HTTP]+by[port.H2]+by[port.TCP] == 0 {
		by = v.by
	}
	web, tcp := by[port.HTTP]+by[port.H2], by[port.TCP]
	switch {
	case web == 0 && tcp == 0:
		return port.Unknown
	case tcp > web:
		return port.TCP
	case v.by[port.HTTP] == 0:
		return port.H2
	}
	return port.HTTP
}

// leftOut counts the endpoints that advertise the port with a different wire class, and the endpoints with an
// unknown protocol.
func (v *vote) leftOut(decided port.Protocol) (other, unknown int) {
	for p := port.HTTP; p <= port.TCP; p++ {
		if p.Class() != decided.Class() {
			other += v.by[p]
		}
	}
	return other, v.by[port.Unknown]
}
