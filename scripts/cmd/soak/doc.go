// Command soak uses the mesh's features together for a long time, and checks that nothing goes wrong and nothing grows.
// `make soak` runs it on the two-node lab, with flannel, kube-router and the Helm chart.
//
// Pods in the namespace front call two Services in shop, and other pods call a mesh hostname. In each round, the test changes
// their routes, access rules, limits, faults, load balancing, affinity, NetworkPolicies, labels, replicas and ports (package plan).
// Meanwhile, it runs Jobs whose namespaces, Services and ServiceAccounts never come back. Most rounds also disrupt one component,
// by a restart or with SIGKILL, and create pods while it is down.
// The pods in the namespace bystander call a Service that never changes.
//
// The test judges six things:
//
//   - Each call must have a result that the manual permits (package model).
//   - No connection between labeled pods may be plaintext. A packet socket in each node sees them all.
//   - The servers count the POSTs, some of whose clients close without reading. None may be lost or repeated.
//   - Raw TCP sessions, and the upload with which each Job exits, carry up to 20 MB. No reader may get wrong bytes, or EOF
//     before the last byte.
//   - After each round, `explain` must agree with real calls, and `check` with the model.
//   - At the end, each resource of node1 must be within 10% of its level after the warm-up (package resources). Only the
//     processes of node2 restart, because a restart hides a leak. testdata/shortened.txt shortens the expiries, and the lab's small
//     Service range limits Envoy's subscriptions to Service ports. Subscriptions to mesh hostnames stay, as the section
//     "Deleted names" of docs/reference/capacity.md says.
//
// The seed determines the changes and their order, but not their exact timing. A run stops after the first round with a failure.
// A complete run writes summary.md, resources.svg and the details of both measurements to the directory of -out.
//
// The other files in testdata add bugs to the mesh, which the test must detect:
//
//	make soak BREAK=route
package main
