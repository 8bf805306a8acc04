package collect

import (
	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/metrics"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/audit"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// countUnlisted returns the refusals since before for which Envoy had no room by port, under calls without a port. It
// has only the services whose table is full. A count can be slightly off, and even negative, because Envoy does not
// read its counters atomically.
func countUnlisted(calls, before metrics.InboundCounts) map[stats.Call]int64 {
	listed := map[model.ServiceKey]int{}
	for call, count := range calls {
		if count.ByService > 0 && call.Port != "" {
			listed[findDestination(call)]++
		}
	}
	unlisted := map[stats.Call]int64{}
	for call, count := range calls {
		if count.ByService == 0 || listed[findDestination(call)] < stats.DeniedPortSeries.Limit().Counters {
			continue
		}
		increase := int64(subtractCounter(count.ByService, before[call].ByService))
		if call.Port != "" {
			call.Port, increase = "", -increase
		}
		unlisted[call] += increase
	}
	return unlisted
}

// subtractCounter returns the increase of a counter that may have restarted.
func subtractCounter(now, before uint64) uint64 {
	if now < before {
		return now
	}
	return now - before
}

func findDestination(call stats.Call) model.ServiceKey {
	return model.ServiceKey{Namespace: call.DestinationNamespace, Name: call.DestinationService}
}

// describeUnlisted returns a part of a service for each caller with refusals that no port lists.
func (f Facts) describeUnlisted() (parts []audit.Service) {
	for call, n := range countUnlisted(f.Calls, nil) {
		if id := formatID(call, f.TrustDomain); n > 0 && id != "" {
			parts = append(parts, audit.Service{
				Namespace: call.DestinationNamespace, Name: call.DestinationService, Since: f.Since,
				Unlisted: []audit.Unlisted{{Caller: access.Caller{ID: id}, Refused: uint64(n)}},
			})
		}
	}
	return parts
}
