// Package connection closes the connections to some ports of a pod's network namespace while the namespace still
// has its network, so that the peers are notified. The registrar does this at DEL. The CNI plugin does it if no
// registrar is available.
//
// Inbound can select only the connections to some local addresses, so that a pod's other interfaces keep their
// connections.
//
// Outbound does the same for the connections that Envoy has opened from inside the namespace.
//
// Delivery first waits for the data that an application wrote before it exited.
//
// List, FindDirections, ResetAll and ResetOne select and reset individual connections, for access rules.
//
// Cache.ListAccepted finds the connections of a proxy's listeners, and tells which of them are stalled.
//
// Cache lets frequent callers list connections without searching those of the whole machine.
//
// Monitor resets the connections to peers that disappeared without such a notification.
package connection
