package resource

import (
	"slices"
	"strings"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	mutationrulesv3 "github.com/envoyproxy/go-control-plane/envoy/config/common/mutation_rules/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	statsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/stats/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	headermutationv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/http/early_header_mutation/header_mutation/v3"
	rawbufferv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/raw_buffer/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protopath"
	"google.golang.org/protobuf/reflect/protorange"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// httpPriority tells the rules that v0.6.0 has put into a pod that a socket carries HTTP to the application.
const httpPriority = 5

// OmitModule changes a listener or cluster for an Envoy of v0.6.0, which has no module. It ignores other resources.
func OmitModule(m proto.Message) {
	switch m.(type) {
	case *listenerv3.Listener, *clusterv3.Cluster:
	default:
		return
	}
	// Range descends into each Any, and packs it again if it has changed. It returns only the callback's errors.
	_ = protorange.Range(m.ProtoReflect(), func(path protopath.Values) error {
		if part, ok := path.Index(-1).Value.Interface().(protoreflect.Message); ok {
			omitFromPart(part.Interface())
		}
		return nil
	})
}

func omitFromPart(m proto.Message) {
	switch m := m.(type) {
	case *listenerv3.Listener:
		m.ListenerFilters = slices.DeleteFunc(m.GetListenerFilters(), isModule)
	case *listenerv3.FilterChain:
		m.Filters = slices.DeleteFunc(m.GetFilters(), isModule)
		if isModule(m.GetTransportSocket()) {
			m.TransportSocket = nil
		}
	case *hcmv3.HttpConnectionManager:
		m.HttpFilters = slices.DeleteFunc(m.GetHttpFilters(), isModule)
	case *headermutationv3.HeaderMutation:
		m.Mutations = slices.DeleteFunc(m.GetMutations(), func(m *mutationrulesv3.HeaderMutation) bool { return proto.Equal(m, exposeChunks()) })
	case *routev3.Route:
		if proto.Equal(m.GetRoute().GetRetryPolicy(), buildIdleCloseRetry()) {
			retryAllResets(m)
		}
	case *statsv3.Config_Counter:
		if format, ok := map[string]string{requestBytes: "%BYTES_RECEIVED%", responseBytes: "%BYTES_SENT%"}[m.GetValueFormat()]; ok {
			m.ValueFormat = format
		}
	case *clusterv3.Cluster:
		omitFromCluster(m)
	case *clusterv3.Cluster_TransportSocketMatch:
		if isModule(m.GetTransportSocket()) {
			m.TransportSocket = buildRawSocket()
		}
	case *tlsv3.CommonTlsContext:
		m.AlpnProtocols = slices.DeleteFunc(m.GetAlpnProtocols(), func(value string) bool { return value == framesALPN })
	}
}

// retryAllResets replaces the retry that the module triggers. The condition includes a refused connection, so only the byte
// count shows whether the first attempt was delivered. The caller's Envoy removes that header.
func retryAllResets(r *routev3.Route) {
	policy := r.GetRoute().GetRetryPolicy()
	policy.RetryOn, policy.RetriableHeaders = "reset", nil
	r.ResponseHeadersToAdd = append(r.GetResponseHeadersToAdd(), notDelivered("sent=%UPSTREAM_WIRE_BYTES_SENT%"))
}

func omitFromCluster(c *clusterv3.Cluster) {
	c.TransportSocketMatcher = nil
	c.TransportSocketMatches = slices.DeleteFunc(c.GetTransportSocketMatches(), func(m *clusterv3.Cluster_TransportSocketMatch) bool {
		return strings.HasPrefix(m.GetName(), framedPrefix)
	})
	if !isModule(c.GetTransportSocket()) {
		return
	}
	// Without the module, Envoy reads nothing more after a write has failed, so a response to an unfinished request would often
	// become a 503. The priority makes the pod's rules hold back the application's reset.
	if bind := c.GetUpstreamBindConfig(); proto.Equal(c.GetTransportSocket(), httpServer.buildSocket()) {
		bind.SocketOptions = append(bind.GetSocketOptions(), buildSocketOption("SO_PRIORITY", solSocket, soPriority, httpPriority))
		c.ConnectTimeout = wrapDuration(connectTimeout)
	}
	c.TransportSocket = nil
}

func buildRawSocket() *corev3.TransportSocket {
	return &corev3.TransportSocket{
		Name:       "envoy.transport_sockets.raw_buffer",
		ConfigType: &corev3.TransportSocket_TypedConfig{TypedConfig: packAny(&rawbufferv3.RawBuffer{})},
	}
}

func isModule[T interface{ GetName() string }](extension T) bool {
	return extension.GetName() == moduleName
}
