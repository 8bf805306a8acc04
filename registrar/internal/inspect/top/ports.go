package top

import (
	"strconv"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/portpair"
)

// resolvePort replaces a pod's port in the query by the service's port, unless the number has rows itself.
func (m *Monitor) resolvePort(q *Query) error {
	number, _ := port.ParseNumber(q.Port) // SetTarget has validated it
	if number == 0 {
		return nil
	}
	var pairs []portpair.Pair
	for key, own := range m.pairs {
		if q.selects(traffic.Flow{Service: key, Port: q.Port}) {
			pairs = append(pairs, own...)
		}
	}
	if m.hasRows(*q) { // calls to pod IPs are counted under the pod's port
		pairs = append(pairs, portpair.Pair{Port: number})
	}
	number, note, err := portpair.ServiceSide.Resolve(number, pairs)
	if err != nil {
		return err
	}
	q.Port = strconv.Itoa(int(number))
	q.portNote = note
	return nil
}

// formatPort returns both numbers of a row's port.
func (m *Monitor) formatPort(key traffic.Flow, isInbound bool) string {
	if isInbound {
		return portpair.PodSide.FormatNumber(key.Port, m.pairs[key.Service])
	}
	return portpair.ServiceSide.FormatNumber(key.Port, m.pairs[key.Service])
}
