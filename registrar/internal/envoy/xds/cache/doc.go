// Package cache holds every resource that Envoy may be sent, and tracks what each connected stream subscribes
// to, was sent and has acknowledged.
//
// It runs under go-control-plane's delta server, with one Stream as the ConfigWatcher of each gRPC stream. The
// publisher is the only writer. It calls Apply, drains Demand and waits with Await. The package imports no
// other Portolan package and deals only in names and bytes, not pods or services.
//
// It guarantees:
//
//   - Every subscription to a name gets a response, even if the client seems to have the resource already. A
//     name that does not exist is remembered and sent once it exists.
//   - Each type on each stream has at most one unacknowledged response. Later changes are merged into the next
//     response. The cache never blocks on a client.
//   - A version counts as acknowledged only after an explicit acknowledgement. After a rejection the cache
//     remembers the rejected resource and resends the rest of that response. It resends the rejected resource
//     only after it changes or is listed in Batch.Resend.
//   - On one stream, listeners follow the clusters that they may reference, and routes wait until both are
//     acknowledged. Cluster removals wait for the listeners and routes that referenced the cluster, and secret
//     removals wait for the listeners and clusters that referenced the secret. An on-demand cluster's load
//     assignment waits until the cluster is acknowledged. None of these gates holds a resource longer than
//     two seconds.
//   - A cluster that an Envoy received on both of its streams is removed on the on-demand stream first.
//   - Whenever a cluster is sent, its load assignment is sent after it, changed or not. See AssignmentNames.
//   - A starting Envoy receives the on-demand clusters in use on the node before its listeners.
//   - A listener in Batch.Withhold is neither sent nor removed, and delays no other listener.
//   - An Envoy keeps a listener of another release until the listener's inputs change. A new Envoy of another release
//     receives no listeners while another Envoy serves the node.
//   - No response is sent before Release.
//
// The types form layers, and each layer uses only the layers below it:
//
//   - Cache and Stream are the API. They take the mutex, set timers and run flushes.
//   - sender and gate decide what a stream sends and when.
//   - client and clientSet pair an Envoy's streams, and hold the rules that span several kinds or streams.
//   - store and subscription hold the resources and the sent and acknowledged versions. They request a flush
//     through flushQueue.
//
// One mutex guards the store and all streams. The work in each critical section is proportional to what
// changed, and none makes a call that can block.
package cache
