package resource

import (
	"time"

	delayv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/common/fault/v3"
	faultv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/fault/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	runtimev3 "github.com/envoyproxy/go-control-plane/envoy/service/runtime/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	throttleName = "portolan.throttle"
	// hasNoErrorFlag is a CEL expression. 512 is the flag DI, which the throttle sets.
	hasNoErrorFlag = "response.flags == 0 || response.flags == 512"
)

// AddPodLimits adds the limits of the pods' outbound listeners, by pod ID, to a result of RecordsRuntime. Envoy reads a
// connection limit whenever it accepts a connection, and counts across workers and addresses. A change closes no connection.
func AddPodLimits(layer *runtimev3.Runtime, limits map[string]model.PodLimits) *runtimev3.Runtime {
	for id, limit := range limits {
		services := ServiceListenerNames(id)
		for _, name := range []string{OutboundHTTPListener(id), OutboundTCPListener(id), services[0], services[1], services[2]} {
			layer.Layer.Fields["envoy.resource_limits.listener."+name+".connection_limit"] = structpb.NewNumberValue(float64(limit.Connections))
		}
		if limit.Delay > 0 {
			layer.Layer.Fields[formatDelayKey(id)] = structpb.NewNumberValue(float64(limit.Delay.Milliseconds()))
		}
	}
	return layer
}

func formatDelayKey(id string) string { return "portolan.delay_ms." + id }

// buildThrottle returns the filter that applies model.PodLimits.Delay to a pod's requests.
func buildThrottle(id string) *hcmv3.HttpFilter {
	return httpFilter(throttleName, packAny(&faultv3.HTTPFault{
		// Envoy rejects a default of zero, but rounds this one down to no delay.
		Delay: &delayv3.FaultDelay{
			FaultDelaySecifier: &delayv3.FaultDelay_FixedDelay{FixedDelay: wrapDuration(time.Nanosecond)},
			Percentage:         &typev3.FractionalPercent{Numerator: 100},
		},
		DelayDurationRuntime: formatDelayKey(id),
		// Otherwise a request's header would name a counter.
		DisableDownstreamClusterStats: true,
	}))
}
