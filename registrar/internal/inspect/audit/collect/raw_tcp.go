package collect

import (
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// needsRequests reports whether a port has a rate limit or a fault, which raw TCP bypasses.
func needsRequests(p model.Pod, number uint16) bool {
	a := p.Access
	return len(a.Limits.Enforced(number))+len(a.Limits.Tried(number)) > 0 || a.Faults.Find(number) != nil
}

// ListRawTCPCallers returns the identities that have bypassed a rate limit or a fault of a pod's service with raw TCP, by port.
// A port that is now HTTP has only the connections that are still open. Other ports also have those that closed after since.
func (f Facts) ListRawTCPCallers(p model.Pod, since time.Time) map[uint16][]string {
	callers := map[uint16][]string{}
	add := func(number uint16, id string) {
		if id != "" && needsRequests(p, number) {
			callers[number] = append(callers[number], access.Caller{ID: id}.Format(f.TrustDomain))
		}
	}
	for call, last := range f.LastCalls {
		number, _ := port.ParseNumber(call.Port) // 0 has no entries
		if call.Protocol == port.TCP.String() && findDestination(call) == findService(p) && last.Passed.After(since) && !slices.Contains(p.ListHTTPPorts(), number) {
			add(number, formatID(call, f.TrustDomain))
		}
	}
	for c, reported := range f.Open {
		if c.IsRawTCP && c.Service == findService(p) && f.Now.Sub(reported) <= OpenTimeout {
			add(c.Port, c.ID)
		}
	}
	return callers
}
