// Package multicluster tests the federation of two real Kubernetes clusters (scripts/lab) of one node each. Both use
// the stock manifests, installed as docs/guides/federation.md describes, and their pod and service addresses overlap. `make
// test-clusters` runs the tests.
//
// With KEEP=1, TestFailover leaves the clusters running, and uses clusters that already run. Stop each with
// `LAB=/tmp/portolan-mesh-a scripts/lab/lab.sh down`.
package multicluster
