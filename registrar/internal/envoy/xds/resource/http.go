package resource

import (
	"math"
	"slices"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	routerv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/router/v3"
	upstreamcodecv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/upstream_codec/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	preservecasev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/http/header_formatters/preserve_case/v3"
	upstreamhttpv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/upstreams/http/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/portolan-mesh/portolan/api/port"
)

const (
	// maxHeadersKB and maxHeaders are the same on every hop, so that no hop refuses a
	// message that another one accepted. Envoy's defaults of 60 KiB and 100 headers
	// are lower than the limits of common servers.
	maxHeadersKB = 256
	maxHeaders   = 1000
	// maxControlFrames is how many frames without data may wait to be sent on a connection. Flow control does
	// not limit them, so a client that reads nothing could exhaust Envoy's memory. A client that goes away
	// cancels all its streams simultaneously, with such a frame for each.
	maxControlFrames = 100_000
	// streamWindow is how many bytes of an HTTP/2 stream may be in flight or unread. It allows 200 MB/s if a
	// round trip takes 10 ms.
	streamWindow = 2 << 20
	// assumedStreams is how many streams Envoy opens on one connection to an application. RFC 9113 recommends that servers allow
	// as many. nginx allows 128, and closes a connection whose first requests exceed that by far. The module has the same value.
	assumedStreams = 100
	// serverIdleTimeout and clientIdleTimeout close idle mesh connections. The client side closes first, so
	// that it never sends a request on a connection that is being closed. It must also close before a drain of
	// the server's listener ends, which takes 30 seconds by default and gives an idle connection no notice.
	serverIdleTimeout = time.Hour
	clientIdleTimeout = 20 * time.Second
	// appIdleTimeout closes idle connections to the application. It is shorter than the keep-alive of common
	// servers (2-5 s) for the same reason; a new loopback connection costs about 50 us.
	appIdleTimeout = time.Second
	// closeDelay is how long Envoy waits before it closes a connection from another Envoy. Closing
	// with unread data resets the connection, and the other Envoy would then report an early response,
	// such as a 413, as a 503. The delay must be short, because only the close tells the other Envoy
	// that an upgraded connection has closed or that a response is incomplete. Envoy uses the same
	// value as a timeout for flushing; docs/reference/protocols.md lists the consequence.
	closeDelay = time.Second
	// routerName is the last filter of every HTTP chain.
	routerName = "envoy.filters.http.router"
	// upstreamOptions is the key of a cluster's HTTP options.
	upstreamOptions = "envoy.extensions.upstreams.http.v3.HttpProtocolOptions"
)

// connectionManager returns the common settings of all HTTP chains: the proxy
// changes messages only where it must.
func connectionManager(statPrefix string) *hcmv3.HttpConnectionManager {
	return &hcmv3.HttpConnectionManager{
		StatPrefix: statPrefix,
		CodecType:  hcmv3.HttpConnectionManager_AUTO,
		CommonHttpProtocolOptions: &corev3.HttpProtocolOptions{
			IdleTimeout:     wrapDuration(serverIdleTimeout),
			MaxHeadersCount: wrapUint32(maxHeaders),
		},
		HttpProtocolOptions:  http1Server(),
		Http2ProtocolOptions: http2Server(),
		MaxRequestHeadersKb:  wrapUint32(maxHeadersKB),
		// A gRPC or WebSocket stream may be idle, and a client may take any time to read a response. TCP
		// keepalive detects a lost peer.
		StreamIdleTimeout:   wrapDuration(0),
		StreamFlushTimeout:  wrapDuration(0),
		DelayedCloseTimeout: wrapDuration(closeDelay),
		// Without internal addresses Envoy drops x-envoy-retry-on, x-envoy-upstream-rq-timeout-ms and similar
		// headers, with which an application could control the router. An empty message would mean all private addresses.
		InternalAddressConfig: nil,
		// x-forwarded-for and x-request-id belong to the applications.
		UseRemoteAddress:           wrapBool(false),
		SkipXffAppend:              true,
		GenerateRequestId:          wrapBool(false),
		PreserveExternalRequestId:  true,
		ServerHeaderTransformation: hcmv3.HttpConnectionManager_PASS_THROUGH,
		// The application responds to Expect: 100-continue, and gets the path unchanged.
		Proxy_100Continue:            true,
		NormalizePath:                wrapBool(false),
		MergeSlashes:                 false,
		PathWithEscapedSlashesAction: hcmv3.HttpConnectionManager_KEEP_UNCHANGED,
		// svc.domain.:9090 is svc.domain:9090. The port stays, because it is
		// part of the route.
		StripTrailingHostDot: true,
		UpgradeConfigs:       buildUpgradeConfigs(),
		HttpFilters:          []*hcmv3.HttpFilter{routerFilter(false)},
	}
}

// buildUpgradeConfigs lists the protocols that a client may upgrade to, since Envoy forwards only listed
// upgrades. The list has the registered protocols other than HTTP versions, and the protocols of widely used
// software.
func buildUpgradeConfigs() []*hcmv3.HttpConnectionManager_UpgradeConfig {
	var out []*hcmv3.HttpConnectionManager_UpgradeConfig
	for _, protocol := range []string{
		"websocket", "connect-ip",
		"tcp", "SPDY/3.1", // container runtimes and Kubernetes: attach, exec, port-forward
		"jboss-remoting", "activemq-remoting", // WildFly and Artemis
		"tailscale-control-protocol", "DERP", // Tailscale and Headscale
		"alpn", "alpn-ping", // Teleport
	} {
		out = append(out, &hcmv3.HttpConnectionManager_UpgradeConfig{UpgradeType: protocol})
	}
	return out
}

// routerFilter forwards without Envoy's own headers (x-envoy-upstream-service-time
// and the like) in either direction. Counting each cluster's responses by status takes 3% of a request's CPU time, so
// it is optional. The exported metrics come from access loggers, and do not need it.
func routerFilter(countsStatuses bool) *hcmv3.HttpFilter {
	return httpFilter(routerName, packAny(&routerv3.Router{SuppressEnvoyHeaders: true, DynamicStats: wrapBool(countsStatuses)}))
}

func httpFilter(name string, config *anypb.Any) *hcmv3.HttpFilter {
	return &hcmv3.HttpFilter{Name: name, ConfigType: &hcmv3.HttpFilter_TypedConfig{TypedConfig: config}}
}

func networkFilter(name string, config *anypb.Any) *listenerv3.Filter {
	return &listenerv3.Filter{Name: name, ConfigType: &listenerv3.Filter_TypedConfig{TypedConfig: config}}
}

func listenerFilter(name string, config proto.Message) *listenerv3.ListenerFilter {
	return &listenerv3.ListenerFilter{Name: name, ConfigType: &listenerv3.ListenerFilter_TypedConfig{TypedConfig: packAny(config)}}
}

// http1Options preserve what HTTP/1 clients and servers may rely on: the case of
// header names, the reason phrase, trailers, HTTP/1.0. Some clients send an
// Upgrade to TLS or a newer HTTP with every request; a proxy that does not
// support it must ignore it. Envoy always ignores h2c.
func http1Options() *corev3.Http1ProtocolOptions {
	return &corev3.Http1ProtocolOptions{
		AcceptHttp_10:  true,
		EnableTrailers: true,
		HeaderKeyFormat: &corev3.Http1ProtocolOptions_HeaderKeyFormat{
			HeaderFormat: &corev3.Http1ProtocolOptions_HeaderKeyFormat_StatefulFormatter{
				StatefulFormatter: packExtension("envoy.http.stateful_header_formatters.preserve_case",
					&preservecasev3.PreserveCaseFormatterConfig{ForwardReasonPhrase: true}),
			},
		},
		IgnoreHttp_11Upgrade: []*matcherv3.StringMatcher{
			{MatchPattern: &matcherv3.StringMatcher_Prefix{Prefix: "TLS/"}, IgnoreCase: true},
			{MatchPattern: &matcherv3.StringMatcher_Prefix{Prefix: "HTTP/"}, IgnoreCase: true},
		},
	}
}

// http1Server returns the downstream HTTP/1 options, which accept any method, such as Vault's LIST. Clusters need no
// such option, because they parse only responses. Envoy marks the option as work in progress, and has no other way.
func http1Server() *corev3.Http1ProtocolOptions {
	out := http1Options()
	out.AllowCustomMethods = true
	return out
}

// http2Options allow WebSocket over an HTTP/2 hop (RFC 8441), and make a malformed message reset only its own
// stream, not the pooled connection. A single header field may be as large as all fields together. With Envoy's
// default of 64 KiB, a larger field would close the connection and all its streams.
//
// Envoy's limits on queued outbound frames and on canceled streams also close the connection, and applications
// do reach them. A gRPC server that sends small messages produces 10,000 frames in a moment, and clients cancel
// many calls to a slow server. Flow control still limits the queued bytes. By default, two consecutive empty
// DATA frames close the connection too, and some servers send them when an application flushes an empty buffer.
//
// The streams between two pods share a connection. Its window covers the data that their receivers have not
// read yet, and is large enough for a thousand streams. With Envoy's defaults (24 MiB, and 16 MiB per stream),
// two clients that stop reading would block all others.
func http2Options() *corev3.Http2ProtocolOptions {
	return &corev3.Http2ProtocolOptions{
		AllowConnect:                                true,
		OverrideStreamErrorOnInvalidHttpMessage:     wrapBool(true),
		MaxHeaderFieldSizeKb:                        wrapUint32(maxHeadersKB),
		InitialStreamWindowSize:                     wrapUint32(streamWindow),
		InitialConnectionWindowSize:                 wrapUint32(math.MaxInt32),
		MaxOutboundFrames:                           wrapUint32(unlimited),
		MaxOutboundControlFrames:                    wrapUint32(maxControlFrames),
		MaxConsecutiveInboundFramesWithEmptyPayload: wrapUint32(unlimited),
		StreamResetBurst:                            wrapperspb.UInt64(unlimited),
		StreamResetRate:                             wrapperspb.UInt64(unlimited),
	}
}

// http2Server returns the downstream HTTP/2 options. A gRPC client uses one connection, and beyond Envoy's
// default of 1024 streams its calls would wait for others to finish.
func http2Server() *corev3.Http2ProtocolOptions {
	out := http2Options()
	out.MaxConcurrentStreams = wrapUint32(math.MaxInt32)
	return out
}

// clientOptions are the HTTP options of a cluster.
type clientOptions struct {
	protocol    port.Protocol
	idleTimeout time.Duration
	maxAge      time.Duration // 0: no limit
	requests    uint32        // per connection; 0: no limit
	retry       *routev3.RetryPolicy
	hash        []*routev3.RouteAction_HashPolicy
	// filters precede the codec.
	filters []*hcmv3.HttpFilter
	// failures selects the responses that count toward an ejection.
	failures *upstreamhttpv3.HttpProtocolOptions_OutlierDetection
	// application is true if the cluster's hosts are applications rather than Envoys.
	application bool
}

// packOptions returns the cluster's extension options. An http port gets the protocol of its client on the mesh
// hop and at the application: HTTP/1.1 stays HTTP/1.1, and h2c stays HTTP/2. An h2 port always gets HTTP/2. A
// tcp port has no such options.
//
// Rejected: HTTP/2 on the mesh hop for all ports. Compared with HTTP/1.1, it was measured to cost Envoy a tenth
// more CPU time for sequential requests and a quarter less for eight concurrent requests. The deciding factor
// was that an HTTP/1.1 application receives what its client sent, including upgrades.
func (o clientOptions) packOptions() map[string]*anypb.Any {
	if o.protocol.Class() != port.ClassHTTP {
		return nil
	}
	common := &corev3.HttpProtocolOptions{
		IdleTimeout:          wrapDuration(o.idleTimeout),
		MaxHeadersCount:      wrapUint32(maxHeaders),
		MaxResponseHeadersKb: wrapUint32(maxHeadersKB),
	}
	if o.maxAge > 0 {
		common.MaxConnectionDuration = wrapDuration(o.maxAge)
	}
	if o.requests > 0 {
		common.MaxRequestsPerConnection = wrapUint32(o.requests)
	}
	options := &upstreamhttpv3.HttpProtocolOptions{CommonHttpProtocolOptions: common, RetryPolicy: o.retry, OutlierDetection: o.failures, HashPolicy: o.hash}
	if len(o.filters) > 0 {
		options.HttpFilters = append(slices.Clip(o.filters), httpFilter("envoy.filters.http.upstream_codec", packAny(&upstreamcodecv3.UpstreamCodec{})))
	}
	http2 := http2Options()
	if o.application {
		http2.MaxConcurrentStreams = wrapUint32(assumedStreams)
	}
	if o.protocol == port.H2 {
		options.UpstreamProtocolOptions = &upstreamhttpv3.HttpProtocolOptions_ExplicitHttpConfig_{
			ExplicitHttpConfig: &upstreamhttpv3.HttpProtocolOptions_ExplicitHttpConfig{
				ProtocolConfig: &upstreamhttpv3.HttpProtocolOptions_ExplicitHttpConfig_Http2ProtocolOptions{Http2ProtocolOptions: http2},
			},
		}
	} else {
		http1 := http1Options()
		// Some applications send a Content-Length together with chunks. Clients read the chunks (RFC 9112,
		// section 6.3), and so does Envoy, which drops the length. A request with both is always rejected,
		// because two parsers may disagree on where the next request begins.
		http1.AllowChunkedLength = o.application
		options.UpstreamProtocolOptions = &upstreamhttpv3.HttpProtocolOptions_UseDownstreamProtocolConfig{
			UseDownstreamProtocolConfig: &upstreamhttpv3.HttpProtocolOptions_UseDownstreamHttpConfig{
				HttpProtocolOptions:  http1,
				Http2ProtocolOptions: http2,
			},
		}
	}
	return map[string]*anypb.Any{upstreamOptions: packAny(options)}
}
