package resource

import (
	runtimev3 "github.com/envoyproxy/go-control-plane/envoy/service/runtime/v3"
	"google.golang.org/protobuf/types/known/structpb"
)

// BuildConnectionLimit returns the part of the runtime layer that limits the outbound listeners of the pod with this ID. Envoy
// reads a listener's key whenever it accepts a connection, and counts across workers and addresses. A change closes no connection.
func BuildConnectionLimit(id string, limit uint32) *runtimev3.Runtime {
	values, services := map[string]*structpb.Value{}, ServiceListenerNames(id)
	for _, name := range []string{OutboundHTTPListener(id), OutboundTCPListener(id), services[0], services[1], services[2]} {
		values["envoy.resource_limits.listener."+name+".connection_limit"] = structpb.NewNumberValue(float64(limit))
	}
	return &runtimev3.Runtime{Layer: &structpb.Struct{Fields: values}}
}
