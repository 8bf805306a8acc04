package resource

import (
	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
)

// httpPriority tells a pod's rules that a socket carries HTTP to the application. Package capture has the same value.
const httpPriority = 5

// keepEarlyResponses makes the pod's rules hold back an application's reset until Envoy has read the response. Envoy
// reads nothing more after a write has failed, so a response to an unfinished request would often become a 503.
func keepEarlyResponses(c *clusterv3.Cluster) *clusterv3.Cluster {
	bind := c.GetUpstreamBindConfig()
	bind.SocketOptions = append(bind.GetSocketOptions(), buildSocketOption("SO_PRIORITY", solSocket, soPriority, httpPriority))
	return c
}
