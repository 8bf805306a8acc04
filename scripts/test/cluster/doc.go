// Package cluster tests the mesh on a real Kubernetes (scripts/lab): two nodes with kubelet and containerd, the mesh
// installed by its manifests, and pods that the kubelet starts. It uses only the documented interfaces.
//
// `make e2e` runs it. TestMain starts a lab in LAB (default /tmp/portolan-e2e), loads the images on its nodes,
// installs Gateway API's CRDs and the mesh, runs the tests in the control plane's network namespace, which reaches the
// API server, and always stops the lab at the end. A failed test logs the directory with the registrars' logs and
// status, Envoy's configuration and the events.
//
// A test calls t.Parallel if it changes nothing that another test uses. A test that disrupts a node or the mesh,
// inspects the whole cluster, or needs a fixed call rate does not. In .ci/run, other steps run at the same time, so
// list a test that needs an idle machine in the Makefile's E2E_LOAD.
//
// The tests named TestNetworkPolicy* need a lab whose LAB_NETWORK enforces NetworkPolicies. `make e2e-policies` runs
// only them, and `make e2e-features` runs them with most other tests. Those tests must therefore pass on both the bridge
// and the flannel network. The tests in the Makefile's E2E_UPSTREAM need programs that only their own targets build.
//
// KEEP=1 leaves the lab running, and uses a lab that already runs, for manual tests:
//
//	KEEP=1 go test -count 1 -v ./scripts/test/cluster -run TestAddressing
//	KEEP=1 go test -count 1 -v ./scripts/test/cluster -run TestRolledDataplane -kubetest.rolls=3 -kubetest.rate=500
//	LAB=/tmp/portolan-e2e scripts/lab/lab.sh kubectl get sep -A
//	LAB=/tmp/portolan-e2e scripts/lab/lab.sh down
package cluster
