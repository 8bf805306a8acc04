// Package inbound enforces the plaintext half of access rules in the kernel, and counts plaintext connections.
//
// A Filter is an nftables table in a pod's network namespace. It decides on each SYN, so it keeps working while every
// process of the mesh is down. It admits loopback, the mesh's ports, the ranges in the rule, and probes.
//
// When a rule changes, the connections that it refuses are reset. On a kernel that cannot do that, Block cuts them off.
// ListUncaptured and ResetUncaptured find and reset plaintext connections from the client's side.
//
// Neither the source address nor the TTL distinguishes the kubelet's probes from masqueraded NodePort traffic, so a
// probe proves itself with a token. Tokens is a table in the node's network namespace. It writes a pod's token into
// the SYNs that root's sockets send to that pod, in two header fields that a SYN does not use.
//
// OutsideTable counts the connections in the other direction, which leave the pod without the mesh. A ResponseSocket copies
// the pod's DNS responses, which name their destinations.
package inbound
