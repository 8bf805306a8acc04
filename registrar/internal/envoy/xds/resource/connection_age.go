package resource

import (
	"crypto/sha256"
	"encoding/binary"
	"time"

	upstreamtcpv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/upstreams/tcp/v3"
	"google.golang.org/protobuf/types/known/anypb"
)

// Networks apply a policy or a firewall rule only to new connections, so Envoy must not reuse a connection for long.

const (
	// DenyTimeout is how long after the network has begun to deny a connection a new request can still use an older one.
	DenyTimeout = 30 * time.Second
	// maxConnectionAge is how long an HTTP connection is reused at most. Envoy counts from the end of the TLS handshake. Requests
	// in progress finish.
	maxConnectionAge = DenyTimeout - connectTimeout
	// maxProxiedAge replaces it behind a relay or a peer's ingress, either of which may continue over an unused connection.
	maxProxiedAge = maxConnectionAge - unusedTimeout
	// unusedTimeout is how long Envoy keeps a raw TCP connection that has no caller. It starts with the dial, so it must exceed
	// connectTimeout.
	unusedTimeout = 5 * time.Second
)

// spreadAge shortens a maximum age by up to a quarter, differently for each node and cluster. Connections that have opened
// together, as after Envoy's start or to a new pod, would otherwise keep repeating their handshakes together.
//
// Rejected: Envoy's jitter for each connection, which only the server's side has. That side can lose the end of a response when
// it closes (closeDelay), and also serves applications whose raw TCP the caller's Envoy forwards.
func spreadAge(limit time.Duration, node, cluster string) time.Duration {
	const steps = 1 << 16
	hash := sha256.Sum256([]byte(node + "|" + cluster))
	return limit - (limit / 4 * time.Duration(binary.BigEndian.Uint16(hash[:])) / steps).Truncate(time.Millisecond)
}

// packUnusedTimeout returns the options of a raw TCP cluster. One failed attempt fails all waiting callers, and Envoy keeps their
// other connections for later callers, by default for 10 minutes. The timeout never applies once a caller has the connection.
func packUnusedTimeout() map[string]*anypb.Any {
	const key = "envoy.extensions.upstreams.tcp.v3.TcpProtocolOptions"
	return map[string]*anypb.Any{key: packAny(&upstreamtcpv3.TcpProtocolOptions{IdleTimeout: wrapDuration(unusedTimeout)})}
}
