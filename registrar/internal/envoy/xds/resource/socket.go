package resource

import (
	"slices"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	netnsoverridev3 "github.com/envoyproxy/go-control-plane/envoy/extensions/local_address_selectors/filter_state_override/v3"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/host/nodesocket"
)

// unackedTimeout is how long a server on the mesh hop may leave data unacknowledged. Without it, after a node
// failed, open requests and new ones on its pooled connections would wait for the kernel's timeout of a quarter
// of an hour. The kernel also closes a connection whose peer reads nothing for so long. The server side
// therefore does not set the option, because a client may pause while it reads a response. Raw TCP does not set
// it either, because brokers stop reading to slow their publishers down. The registrar detects failed nodes
// there (connection.Monitor).
const unackedTimeout = 15 * time.Second

// tcpBufferLimit is how many bytes Envoy buffers for each side of a raw TCP connection. With Envoy's
// default of 1 MiB, a client that stops reading holds 3 MB. Outbound HTTP listeners keep the default,
// because their limit is also the largest request body that can be retried.
const tcpBufferLimit = 128 << 10

// Linux's levels and names of socket options.
const (
	ipprotoIP           = 0
	ipTTL               = 2
	ipBindAddressNoPort = 24
	ipprotoIPv6         = 41
	ipv6UnicastHops     = 16
	solSocket           = 1
	soPriority          = 12
	soMark              = 36
	ipprotoTCP          = 6
	tcpUserTimeout      = 18
)

// The socket marks and the TTL that a pod's rules know. Package capture has the same values.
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
// arrive. With unackedTimeout, the kernel closes the connection at the first unanswered probe that is older
// than that timeout.
func buildKeepalive() *corev3.TcpKeepalive {
	return &corev3.TcpKeepalive{KeepaliveTime: wrapUint32(30), KeepaliveInterval: wrapUint32(5), KeepaliveProbes: wrapUint32(3)}
}

// userTimeout detects a lost server while data is unacknowledged.
func userTimeout() []*corev3.SocketOption {
	return []*corev3.SocketOption{buildSocketOption("TCP_USER_TIMEOUT", ipprotoTCP, tcpUserTimeout, unackedTimeout.Milliseconds())}
}

func buildMarkOption() *corev3.SocketOption {
	return buildSocketOption("SO_MARK", solSocket, soMark, meshMark)
}

// buildMarkerOptions returns the options of a socket that dials an application's own port with mutual TLS.
func buildMarkerOptions(mark int64) []*corev3.SocketOption {
	return append(buildTTLOptions(), buildSocketOption("SO_MARK", solSocket, soMark, mark))
}

func buildTTLOptions() []*corev3.SocketOption {
	four := buildSocketOption("IP_TTL", ipprotoIP, ipTTL, markerTTL)
	six := buildSocketOption("IPV6_UNICAST_HOPS", ipprotoIPv6, ipv6UnicastHops, markerTTL)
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

// buildPodBinding makes a cluster dial in the network namespace that the listener has set (netnsState). Without that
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
