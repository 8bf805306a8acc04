// Package pods serves DNS inside the pods' network namespaces. It listens for UDP and TCP on each pod's
// loopback, to which the pod's own rules redirect port 53.
//
// A Set runs one goroutine per pod, which owns that pod's sockets: it opens them, keeps the
// capture of port 53 alive while they are open, and opens them again after an error. It
// closes them when the pod is removed or its path disappears.
//
// The order matters. The capture is refreshed only while the sockets are open, so that no
// query is redirected to a closed port, and it is withdrawn before they are closed. If the
// process dies, the capture expires by itself.
//
// The responder decides how to handle a query, and the forwarder queries upstream resolvers. This package
// opens the forwarder's sockets in the pod's namespace, and does not interpret names. It relays the
// messages for servers other than the pod's first nameserver.
package pods
