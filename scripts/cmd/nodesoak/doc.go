// Command nodesoak changes a node at random while a pod calls two services on it, and checks every response (package
// expect). `make soak-node` runs it. The node joins a real API server and a signer, but has no kubelet.
//
// It runs in rounds. In each round, pods with different ports, protocols and default ports start and stop, and
// some reuse the IP of a just-deleted pod of the other service. Rounds 1 and 11 also kill the registrar,
// replace Envoy and mesh DNS, and crash the whole node. Each round finishes by deleting all service pods. The
// node must then hold no more file descriptors, links, files, records, or Envoy listeners, clusters and secrets
// than after the first round, and the processes that were not replaced must not have grown.
//
// Meanwhile, each round changes a route and the services' access rules, and rotates the CA. The calls of a second pod,
// guest, must reach a backend of the route or be refused, according to the versions that were in force (policies).
//
// Before it checks for leaks, each round breaks one call for a lasting reason, such as dropped packets or an application
// that hangs. `registrar explain` must then not say that the call works (diagnosis).
//
// The seed and the round number determine the changes (plan). The expected responses are derived from the times at
// which the changes actually happened (history). A failure prints the step and the command that repeats the round:
//
//	make soak-node SEED=4711 ROUND=3
//
// This reproduces the order of the changes, but not their exact timing.
//
// It exits with 1 after a failure, and with 3 if the run is void because the machine was too busy to sustain the
// call rate. -break demonstrates that it detects wrong landings:
//
//	make soak-node BREAK=advertise   # pods advertise ports that they should not
//	make soak-node BREAK=admit       # the access rules are not written
package main
