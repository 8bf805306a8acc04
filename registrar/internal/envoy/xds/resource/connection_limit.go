package resource

import (
	runtimev3 "github.com/envoyproxy/go-control-plane/envoy/service/runtime/v3"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// AddConnectionLimits adds the pods' limits, by pod ID, to a result of RecordsRuntime. Envoy reads a listener's key
// whenever it accepts a connection, and counts across workers and addresses. A change closes no connection.
func AddConnectionLimits(layer *runtimev3.Runtime, pods map[string]model.ConnectionLimits) *runtimev3.Runtime {
	set := func(limit uint32, listeners ...string) {
		if limit == 0 {
			return
		}
		for _, name := range listeners {
			layer.Layer.Fields["envoy.resource_limits.listener."+name+".connection_limit"] = structpb.NewNumberValue(float64(limit))
		}
	}
	for id, limits := range pods {
		services := ServiceListenerNames(id)
		set(limits.Outbound, OutboundHTTPListener(id), OutboundTCPListener(id), services[0], services[1], services[2])
		set(limits.Inbound, InboundListener(id), services[3], services[4])
	}
	return layer
}
