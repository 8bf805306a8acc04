// Package explain traces a call from a pod to a mesh service, a Kubernetes Service or another pod's address, and
// reports the first problem on its path and how to fix it. Facts holds what a registrar knows about the call, and
// Explain is a pure function of it. The package has no state and performs no I/O.
//
// A tracer runs the steps on the call's path. Each step returns a finding, and formatVerdict combines the findings.
package explain
