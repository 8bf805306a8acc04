package resource

import (
	_ "embed" // for the script
	"strings"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	luav3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/lua/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	// holdCluster is the cluster that never responds.
	holdCluster = "hold|trailers"
	// holdName names the filter that runs trailers.lua in listeners without another script.
	holdName = "hold_trailers"
	// holdBackoff is the longest delay before Envoy repeats a call to holdCluster.
	holdBackoff = 24 * time.Hour
)

//go:embed trailers.lua
var trailersScript string

// buildHoldScript returns trailers.lua, which must be the last part of a script.
func buildHoldScript() string {
	return strings.NewReplacer("HOLD-CLUSTER", holdCluster, "DESTINATION-HEADER", destinationHeader).Replace(trailersScript)
}

// HoldCluster builds the cluster that all listeners with on-demand HTTP clusters share. Its address cannot exist, so a
// call to it waits for its retry without holding a socket. Without it, a request with trailers can get a 503 if
// Envoy does not have the request's cluster yet.
func HoldCluster() *clusterv3.Cluster {
	out := &clusterv3.Cluster{
		Name: holdCluster, ClusterDiscoveryType: &clusterv3.Cluster_Type{Type: clusterv3.Cluster_STATIC}, CircuitBreakers: circuitBreakers(),
		LoadAssignment: &endpointv3.ClusterLoadAssignment{ClusterName: holdCluster, Endpoints: []*endpointv3.LocalityLbEndpoints{{
			LbEndpoints: []*endpointv3.LbEndpoint{{HostIdentifier: &endpointv3.LbEndpoint_Endpoint{
				Endpoint: &endpointv3.Endpoint{Address: pipeAddress("/dev/null/hold", 0)},
			}}},
		}}},
		TypedExtensionProtocolOptions: clientOptions{protocol: port.HTTP, retry: &routev3.RetryPolicy{
			RetryOn: "reset", NumRetries: wrapUint32(unlimited),
			RetryBackOff: &routev3.RetryPolicy_RetryBackOff{BaseInterval: wrapDuration(holdBackoff), MaxInterval: wrapDuration(holdBackoff)},
		}}.packOptions(),
	}
	out.CircuitBreakers.Thresholds[0].MaxRetries = wrapUint32(unlimited)
	return out
}

// buildHoldFilter returns a filter that runs only trailers.lua. It is off unless the route has enableHold, because it costs
// a twentieth of a request's CPU time. That route must remove destinationHeader.
func buildHoldFilter() *hcmv3.HttpFilter {
	out := httpFilter(holdName, packAny(&luav3.Lua{
		DefaultSourceCode: &corev3.DataSource{Specifier: &corev3.DataSource_InlineString{InlineString: buildHoldScript()}},
		SharedVmId:        holdName,
	}))
	out.Disabled = true
	return out
}

// enableHold returns the filter configuration of a route, a virtual host or a table that uses buildHoldFilter.
func enableHold() map[string]*anypb.Any {
	return map[string]*anypb.Any{holdName: packAny(&luav3.LuaPerRoute{})}
}

// buildTrailerRoutes returns copies of buildDialedRoute with enableHold, for the requests that announce trailers or have a
// body of unknown length. gRPC requests have no trailers.
func buildTrailerRoutes() []*routev3.Route {
	has := func(name string, isPresent bool) *routev3.HeaderMatcher {
		return &routev3.HeaderMatcher{Name: name, HeaderMatchSpecifier: &routev3.HeaderMatcher_PresentMatch{PresentMatch: isPresent}}
	}
	isNot := func(name string, value *matcherv3.StringMatcher) *routev3.HeaderMatcher {
		return &routev3.HeaderMatcher{
			Name: name, HeaderMatchSpecifier: &routev3.HeaderMatcher_StringMatch{StringMatch: value}, InvertMatch: true, TreatMissingHeaderAsEmpty: true,
		}
	}
	announced, streamed := buildDialedRoute(), buildDialedRoute()
	announced.Match.Headers = []*routev3.HeaderMatcher{has("trailer", true)}
	streamed.Match.Headers = []*routev3.HeaderMatcher{
		isNot(":method", matchText(model.TextMatch{Value: "GET"})), has("content-length", false),
		isNot("content-type", &matcherv3.StringMatcher{MatchPattern: &matcherv3.StringMatcher_Prefix{Prefix: "application/grpc"}}),
	}
	announced.TypedPerFilterConfig, streamed.TypedPerFilterConfig = enableHold(), enableHold()
	return []*routev3.Route{announced, streamed}
}
