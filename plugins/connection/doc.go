// Package connection closes the connections to one port inside a pod's network namespace while the namespace still
// has its network, so that the peers are notified. The registrar does this at DEL. The CNI plugin does it if no
// registrar is available.
//
// Functions that take local addresses consider only the connections to those addresses, so that a pod's other
// interfaces keep their connections. Without an address they consider all connections.
//
// Outbound does the same for the connections that Envoy has opened from inside the namespace.
//
// Delivery first waits for the data that an application wrote before it exited.
//
// List, FindDirections, ResetAll and ResetOne select and reset individual connections, for access rules.
//
// ListAccepted finds the connections of a proxy's listeners, and tells which of them are stalled.
//
// Cache lets frequent callers list connections without searching those of the whole machine.
//
// Monitor resets the connections to peers that disappeared without such a notification.
package connection
