// Package publisher turns the registry's records and the local pods into Envoy resources. A change that Envoy must
// apply in several steps is sent step by step, each after the acknowledgement of the previous one.
//
// It is the only writer of the projection and of the xDS cache: every method takes a single lock, changes the
// projection, and applies the resulting changes to the cache as one batch before it returns. Work that can wait for
// a file, a process or a stream is not done under the lock: background goroutines save the catalog, then program
// the pods' port sets, then publish the names to the mesh DNS. The order matters, because a name may be resolved
// only when its address is saved and the pods' port sets contain it.
//
// Publisher holds the lock and decides the order of changes. The resources are built by clusterTable, podTable,
// exportTable and package routetable, and Ports programs the kernel. None of them refers to the Publisher. Routes and
// Policies are further entry points of the Publisher. They take its lock, because their changes must be ordered with all
// others, and their methods count as the Publisher's.
//
// Kubernetes Services and pod addresses are delegated to package kube, which has a separate engine and lock.
//
// It is called by the registry's watch, the identity manager and package attach, and serves the cache's on-demand
// requests. It calls the cache and the consumers of its background work. It opens no socket and reads no file.
package publisher
