// Package attach owns the attachments of this node. An attachment is in one of three phases:
//
//   - attaching: its ADD or adoption is in progress. The record is written to state.db while Envoy opens the pod's
//     listeners. None of its ports is HEALTHY, and a new attachment has no endpoint in the registry yet.
//   - attached: its listeners were confirmed listening, by this process or an earlier one. Attachments that are
//     loaded from state.db start in this phase. A repeated ADD returns the attachment to attaching.
//   - leaving: its endpoint is withdrawn and it is being torn down. If the registrar stops while a DEL drains, the
//     attachment returns to its previous phase, and the next registrar deletes it.
//
// Package cniserver calls Manager for every CNI request. At startup, Manager loads the stored attachments, replays
// the spool, and recovers lost records from the notes that the plugin left beside its pins. It registers pods with
// the publisher, which builds their listeners, and with the mesh DNS, and it publishes their endpoints to the
// registry. It never builds an Envoy resource and never enters a network namespace itself.
//
// Manager itself handles ADD, DEL, adoption, restore and sweeps. It keeps the attachments in a table, and delegates
// the other work to its parts, none of which holds a reference to it.
//
// An attached pod can start and stop using the mesh for Kubernetes Services; see transition. Its access rule
// follows its annotations and its namespace's; see enforcer. Connections that bypass the mesh
// because the node was late are reset; see lateResets.
//
// Package problems stores and reports what is wrong with a pod. Manager passes it invalid annotations, failed ADDs
// and failed adoptions, and snapshots of the attachments.
//
// Attachments are keyed by container ID and interface, never by pod name, so a late DEL of an old sandbox cannot
// affect a newer sandbox.
package attach
