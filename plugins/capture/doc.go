// Package capture redirects a pod's traffic to the mesh, using one nftables table (inet portolan) and a route for
// the service addresses in the pod's network namespace. The CNI plugin applies the capture at ADD. The registrar
// applies it again when it repairs a flushed table or adopts a running pod, and keeps its TCP ports up to date if
// it does not use the port map. The mesh DNS process keeps the redirection of DNS alive.
//
// What is captured, in this order:
//
//	loopback, sockets with Mark                      never
//	excluded ranges and ports                        never
//	TCP to a (VIP, port) in tcp_ports4, tcp_ports6   to :15002, or refused while no pod is ready there
//	TCP to a (VIP, port) in the node's port map      the same, with PortPrograms
//	other TCP to the VIP ranges                      to :15001
//	UDP to the VIP ranges                            refused
//	link-local IPv6 addresses                        never
//	UDP and TCP to port 53                           to :15053, while alive holds 53
//	a SYN that a program of ServicePrograms selects  refused, or to :15003, :15004 or :15005
//	anything else                                    never
//
// With ServiceReplies, three more chains and an ip rule let Envoy connect to an application from its caller's
// address (replies.go).
//
// Other tables recognize mutual TLS on an application's own port by its TTL (marker.go), and keep forwarded DNS queries
// apart from the application's (queryzone.go).
//
// A pure function builds the rules (ruleset.go), and one nftables transaction programs them, so a namespace has
// either the old rules or the new ones. Only the zone rule has its own transaction (zone.go). Other software's
// tables are never modified.
//
// The package runs no other process, resolves no names, and reads none of the pod's files. Only dedicated threads
// enter the namespace, and a thread that cannot switch back is discarded.
package capture
