package resource

import (
	runtimev3 "github.com/envoyproxy/go-control-plane/envoy/service/runtime/v3"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/portolan-mesh/portolan/api/port"
)

// BuildConnectionLimit returns the part of the runtime layer that limits the outbound listeners of the pod with this ID. Envoy
// reads a listener's key whenever it accepts a connection, and counts across workers and addresses. A change closes no connection.
// held counts the connections that other Envoys have, by the listener's port.
func BuildConnectionLimit(id string, limit uint32, held map[uint16]uint32) *runtimev3.Runtime {
	values, services := map[string]*structpb.Value{}, ServiceListenerNames(id)
	for number, name := range map[uint16]string{
		OutboundHTTPPort: OutboundHTTPListener(id), OutboundTCPPort: OutboundTCPListener(id),
		port.ServicesHTTP: services[0], port.ServicesTCP: services[1], port.ServicesPod: services[2],
	} {
		values["envoy.resource_limits.listener."+name+".connection_limit"] = structpb.NewNumberValue(float64(limit - min(limit, held[number])))
	}
	return &runtimev3.Runtime{Layer: &structpb.Struct{Fields: values}}
}
