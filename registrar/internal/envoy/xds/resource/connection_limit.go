package resource

import (
	runtimev3 "github.com/envoyproxy/go-control-plane/envoy/service/runtime/v3"
	"google.golang.org/protobuf/types/known/structpb"
)

// AddConnectionLimits adds the limits of the pods' outbound listeners, by pod ID, to a result of RecordsRuntime. Envoy reads
// a listener's key whenever it accepts a connection, and counts across workers and addresses. A change closes no connection.
func AddConnectionLimits(layer *runtimev3.Runtime, limits map[string]uint32) *runtimev3.Runtime {
	for id, limit := range limits {
		services := ServiceListenerNames(id)
		for _, name := range []string{OutboundHTTPListener(id), OutboundTCPListener(id), services[0], services[1], services[2]} {
			layer.Layer.Fields["envoy.resource_limits.listener."+name+".connection_limit"] = structpb.NewNumberValue(float64(limit))
		}
	}
	return layer
}
