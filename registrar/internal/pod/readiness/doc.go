// Package readiness watches which ports of the local pods are listening, including the mesh's own listeners. It polls
// each pod's kernel listen table, frequently after an ADD or a change and less often later. One goroutine polls all
// pods, and uses at most a quarter of a core. Most polls of a pod without recent changes are short: they look up its
// application's ports and only one of the mesh's listeners. Any difference immediately causes a full poll.
//
// A port that closes is reported immediately. So is a port that opens, unless it is flapping. A flapping port must
// first stay open for a time that grows with each loss.
//
// For a pod that uses the mesh for Kubernetes Services, it reports the declared ports on which nothing listens at the
// pod's addresses. Connections to those ports are refused, so here a port that is flapping or that listens on demand
// counts as open.
//
// The package also decides where Envoy dials the application of each port. That is the pod's own address, or loopback
// if the port listens only there and has never been seen on the pod's address. The caller of Watch persists these
// decisions across restarts.
package readiness
