package resource

import (
	"math"
	"slices"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	netnsoverridev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/local_address_selectors/filter_state_override/v3"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/host/nodesocket"
)

// SendBuffer is the size of the kernel's send buffer for raw TCP between two Envoys, and the most that Linux would give
// the socket by default. Envoy tries only once to send the TLS alert that ends a stream, and loses it if the last data has
// just filled the buffer. A buffer that the kernel tunes is full after 46 kB on a new connection.
const SendBuffer = 4 << 20

// tcpBufferLimit is how many bytes Envoy buffers for each side of a raw TCP connection. With Envoy's
// default of 1 MiB, a client that stops reading holds 3 MB. Outbound HTTP listeners keep the default,
// because their limit is also the largest request body that can be retried.
const tcpBufferLimit = 128 << 10

// The limits of raw TCP between Envoy and an application. That hop has no delay to cover, but Linux would grow its send
// buffers to megabytes.
const (
	// maxUnsent limits the data that Envoy has written and the kernel has not sent. With 128 KiB, a download is an eighth slower.
	maxUnsent = 512 << 10
	// Linux sizes the application's send buffer as its congestion window times the segment size that Envoy announces. A server
	// gets nearly the largest size that the option allows. A client's segments already have the size of the pod's interface,
	// because it dials through that.
	serverSegment, clientSegment = 32_000, 1460
)

// Linux's levels and names of socket options.
const (
	ipprotoIP           = 0
	ipTTL               = 2
	ipFreebind          = 15
	ipBindAddressNoPort = 24
	ipprotoIPv6         = 41
	ipv6UnicastHops     = 16
	solSocket           = 1
	soSndbuf            = 7
	soPriority          = 12
	soSndbufForce       = 32
	soMark              = 36
	soMaxPacingRate     = 47
	ipprotoTCP          = 6
	tcpMaxseg           = 2
	tcpUserTimeout      = 18
	tcpNotsentLowat     = 25
)

// The socket marks and the TTLs that a pod's rules know. Package capture has the same values.
const (
	// meshMark exempts Envoy's connections out of a pod from capture.
	meshMark = 0x706f7274
	// sourceMark makes the kernel route an application's replies back to Envoy, which dials with the caller's address.
	sourceMark = 0x706f7275
	// serviceTLSMark and podTLSMark replace meshMark for mutual TLS to an application's own port.
	serviceTLSMark = 0x706f7278
	podTLSMark     = 0x706f7279
	// markerTTL tells the other pod's rules that such a connection comes from Envoy, or has reached it.
	markerTTL = 192
)

// noNetns is a path that cannot exist.
const noNetns = "/dev/null/netns"

// buildKeepalive detects a lost peer on an idle connection. Inside a pod it also keeps the connection in the
// kernel's connection tracking, which translates the address that the application dialed. A half-closed
// connection is dropped from that table after 60 s without data, and the application's close would never
// arrive.
func buildKeepalive() *corev3.TcpKeepalive {
	return &corev3.TcpKeepalive{KeepaliveTime: wrapUint32(30), KeepaliveInterval: wrapUint32(5), KeepaliveProbes: wrapUint32(3)}
}

// buildHopOption returns the option of the sockets that carry a class of calls to another pod or mesh.
//
// An HTTP socket gets IP_FREEBIND, which has no effect on it, but which sock_diag reports. connection.Monitor gives up sooner
// on such a socket's server. Rejected: TCP_USER_TIMEOUT, which also closes a connection whose server is alive and busy.
func buildHopOption(class port.Class) *corev3.SocketOption {
	if class == port.ClassHTTP {
		return buildSocketOption("IP_FREEBIND", ipprotoIP, ipFreebind, 1)
	}
	return buildSendBufferOption()
}

func buildSendBufferOption() *corev3.SocketOption {
	return buildSocketOption("SO_SNDBUF", solSocket, soSndbuf, SendBuffer/2) // the kernel doubles the value
}

// buildLoopbackOptions returns the options of Envoy's end of raw TCP to an application. A full buffer cannot lose the end of
// a stream here, because that is a FIN.
//
// The kernel must stay free to grow the receive buffer. Newer kernels drop a segment that overruns a fixed one, and a writer
// that has closed then gives up on the rest of its data.
func buildLoopbackOptions(segment int64) []*corev3.SocketOption {
	return []*corev3.SocketOption{
		buildSocketOption("TCP_NOTSENT_LOWAT", ipprotoTCP, tcpNotsentLowat, maxUnsent),
		buildSocketOption("TCP_MAXSEG", ipprotoTCP, tcpMaxseg, segment),
	}
}

// buildPacingOption turns on pacing for a socket with a long round trip, with a limit that it does not reach. The kernel
// then holds the last packet back for a moment, and can append the alert that ends the stream even if the buffer is full.
func buildPacingOption() *corev3.SocketOption {
	return buildSocketOption("SO_MAX_PACING_RATE", solSocket, soMaxPacingRate, math.MaxInt32)
}

func buildMarkOption() *corev3.SocketOption {
	return buildSocketOption("SO_MARK", solSocket, soMark, meshMark)
}

// buildMarkerOptions returns the options of a socket that dials an application's own port with mutual TLS.
func buildMarkerOptions(mark int64) []*corev3.SocketOption {
	return append(buildTTLOptions(markerTTL), buildSocketOption("SO_MARK", solSocket, soMark, mark))
}

func buildTTLOptions(ttl int64) []*corev3.SocketOption {
	four := buildSocketOption("IP_TTL", ipprotoIP, ipTTL, ttl)
	six := buildSocketOption("IPV6_UNICAST_HOPS", ipprotoIPv6, ipv6UnicastHops, ttl)
	four.IpVersion, six.IpVersion = corev3.SocketOption_SOCKET_IP_VERSION_IPV4, corev3.SocketOption_SOCKET_IP_VERSION_IPV6
	return []*corev3.SocketOption{four, six}
}

// buildNoTokenOption keeps a connection on the node's network from passing a pod's plaintext filter as a probe.
func buildNoTokenOption() *corev3.SocketOption {
	return buildSocketOption("SO_PRIORITY", solSocket, soPriority, nodesocket.Priority)
}

func buildSocketOption(description string, level, name, value int64) *corev3.SocketOption {
	return &corev3.SocketOption{
		Description: description,
		Level:       level,
		Name:        name,
		Value:       &corev3.SocketOption_IntValue{IntValue: value},
		State:       corev3.SocketOption_STATE_PREBIND,
	}
}

// buildPodBinding makes a cluster dial in the network namespace that the listener has set (netnsKey). Without that
// state the connection fails, rather than leave from the node.
func buildPodBinding(options ...*corev3.SocketOption) *corev3.BindConfig {
	// Envoy binds before it connects. Without this option each connection would reserve a port for all
	// destinations, and take it away from the application.
	options = append(options, buildSocketOption("IP_BIND_ADDRESS_NO_PORT", ipprotoIP, ipBindAddressNoPort, 1))
	four, six := omitFamily(options, corev3.SocketOption_SOCKET_IP_VERSION_IPV6), &corev3.ExtraSourceAddress{Address: inNetns(noNetns, "::", 0)}
	// Envoy would skip an option of the other family by itself, but log that for every connection.
	if len(four) < len(options) {
		six.SocketOptions = &corev3.SocketOptionsOverride{SocketOptions: omitFamily(options, corev3.SocketOption_SOCKET_IP_VERSION_IPV4)}
	}
	return &corev3.BindConfig{
		SourceAddress:        inNetns(noNetns, "0.0.0.0", 0),
		ExtraSourceAddresses: []*corev3.ExtraSourceAddress{six},
		LocalAddressSelector: packExtension("envoy.upstream.local_address_selector.filter_state_override", &netnsoverridev3.Config{}),
		SocketOptions:        four,
	}
}

func omitFamily(options []*corev3.SocketOption, family corev3.SocketOption_SocketIpVersion) []*corev3.SocketOption {
	return slices.DeleteFunc(slices.Clone(options), func(o *corev3.SocketOption) bool { return o.GetIpVersion() == family })
}

// chooseBufferLimit returns the buffer limit of a cluster; nil keeps Envoy's default.
func chooseBufferLimit(protocol port.Protocol) *wrapperspb.UInt32Value {
	if protocol.Class() != port.ClassTCP {
		return nil
	}
	return wrapUint32(tcpBufferLimit)
}
