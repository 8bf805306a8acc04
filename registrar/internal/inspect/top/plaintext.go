package top

import (
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
)

// listRefusingPorts returns the selected pod ports that have just refused plaintext. The kernel refuses it, so no row counts it.
func (m *Monitor) listRefusingPorts(q Query, now time.Time) (ports []string) {
	fronts := m.mesh.IndexFronts()
	for _, node := range m.mesh.Nodes {
		for _, c := range node.Plaintext {
			flow := traffic.Flow{Service: c.Service, Port: strconv.Itoa(int(c.Port)), Inbound: true}
			if now.Sub(c.LastRefused) < traffic.RateWindow && slices.ContainsFunc(fronts.ListPorts(flow), q.selects) {
				ports = append(ports, c.Service+" "+c.FormatPort())
			}
		}
	}
	slices.Sort(ports)
	return slices.Compact(ports)
}

func (r Report) formatRefusedPlaintext() []string {
	if len(r.refusingPorts) == 0 {
		return nil
	}
	return []string{makePrintable(fmt.Sprintf("%s refused plaintext in the last minute, which no row counts: kubectl portolan access lists the callers",
		status.JoinNames(r.refusingPorts)))}
}
