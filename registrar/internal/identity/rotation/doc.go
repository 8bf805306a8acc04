// Package rotation replaces a mesh's root certificate without failed connections. It defines what the CA and the nodes
// report, and decides when each step is safe:
//
//	steady --start--> trusting --switch--> reissuing --retire--> steady
//
// The CA stores the phase and, except in an automatic rotation, takes a step only on request. Run requests the next step
// once every node has reported that it completed the previous step, so it can be interrupted and run again at any time.
//
// The package has no I/O besides the Mesh interface, because the kubectl plugin imports it.
package rotation
