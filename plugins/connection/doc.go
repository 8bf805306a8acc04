// Package connection ends the connections to one port inside a pod's network namespace
// while the namespace still has its network, so that the peers are notified. The registrar
// does so at DEL, and the CNI plugin if no registrar can.
//
// Functions that take local addresses consider only the connections to these, so that a pod's other
// interfaces keep theirs. Without an address they consider all.
//
// Monitor resets the connections to peers that disappeared without such a notification.
package connection
