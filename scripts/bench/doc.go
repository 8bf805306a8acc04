// Command bench measures the costs of the mesh on this machine. Each row of its table compares two alternatives, which
// it measures in turns in the same run, so that other load on the machine affects both equally. `make bench` runs it;
// docs/reference/performance.md summarizes the results and their limits.
//
// A row has the result (ok or MISS), the figure, the alternative and the target. The exit status is 1 only if a row
// could not be measured, not for a MISS.
//
// Like the demo, it re-executes itself in a sandbox (package sandbox), with real nodes (packages node and meshes), the
// reference CNI plugins and fortio as the load generator. The state directories of host-local and the registrar are in
// memory there. Rows about code in one process come from the Go benchmarks of the packages. Rows about Kubernetes
// Services add a real API server (package controlplane). Rows that compare with the latest release run each version
// in a nested sandbox (type Agent).
package main
