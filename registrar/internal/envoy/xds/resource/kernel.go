package resource

import (
	"slices"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	"google.golang.org/protobuf/proto"
)

// UnackedTimeout is how long an HTTP server may leave data unacknowledged or unread if the kernel cannot reset sockets.
// Without it, requests on the pooled connections to a failed node would wait for a quarter of an hour.
const UnackedTimeout = 15 * time.Second

// Kernel describes how a node's kernel differs from the kernel for which the builders choose socket options.
type Kernel struct {
	// NeedsForcedBuffer is set if net.core.wmem_max is too low for SendBuffer, and Envoy may exceed it. Envoy rejects
	// listeners and fails connections if the kernel refuses that.
	NeedsForcedBuffer bool
	// LacksReset is set if the registrar cannot reset the connections to unreachable servers.
	LacksReset bool
	// LacksIPv6 is set if the kernel has no IPv6 sockets.
	LacksIPv6 bool
}

// Adapt changes the socket options of a listener or cluster for the kernel. It ignores other resources.
func (k Kernel) Adapt(m proto.Message) {
	switch m := m.(type) {
	case *listenerv3.Listener:
		k.adaptOptions(m.GetSocketOptions())
	case *clusterv3.Cluster:
		k.adaptOptions(m.GetUpstreamBindConfig().GetSocketOptions())
		for _, extra := range m.GetUpstreamBindConfig().GetExtraSourceAddresses() {
			k.adaptOptions(extra.GetSocketOptions().GetSocketOptions())
		}
	}
}

// adaptOptions replaces the results of buildHopOption.
func (k Kernel) adaptOptions(options []*corev3.SocketOption) {
	replace := func(level, name int64, with *corev3.SocketOption) {
		if i := slices.IndexFunc(options, func(o *corev3.SocketOption) bool { return o.GetLevel() == level && o.GetName() == name }); i >= 0 {
			options[i] = with
		}
	}
	if k.NeedsForcedBuffer {
		replace(solSocket, soSndbuf, buildSocketOption("SO_SNDBUFFORCE", solSocket, soSndbufForce, buildSendBufferOption().GetIntValue()))
	}
	if k.LacksReset {
		replace(ipprotoIP, ipFreebind, buildSocketOption("TCP_USER_TIMEOUT", ipprotoTCP, tcpUserTimeout, UnackedTimeout.Milliseconds()))
	}
}
