// Package resource builds Envoy's configuration: one pure builder per resource type.
//
//	a pod of this node      Inbound, OutboundHTTP, OutboundTCP, AppCluster
//	its rule and limits     ListAccessFilters, AccessFilter
//	a service               Cluster, Tombstone, Endpoints, NewVirtualHost, NewIndexEntry
//	the node's route table  Routes
//	a Kubernetes Service    KubeCluster, KubeEndpoints
//	its callers and pods    ServiceListeners, SharedServiceClusters, ServiceRoutes
//	a port with a cookie    NewCookieHost
//	a port with routes      NewRoutedService, NewRoutedHost, NewRoutedDestination, Mirror, MirrorCluster
//	an exported port        ExportCluster, Endpoints
//	the node's ingress      Ingress
//	an identity             SVID, Bundle
//	the Envoy process       Bootstrap
//
// A builder takes a small value, validates it and returns a new message that shares no
// memory with any other. It reads no clock, file or global state. Equal values produce
// equal bytes regardless of list order, because repeated fields are sorted and
// messages are packed into an Any deterministically.
//
// A comment gives the reason for every deviation from Envoy's defaults. The tests
// in package wire check the resources on a real Envoy. This package does not
// use attachments, the registry or streams: the publisher sets the values and
// passes the messages to the cache.
package resource
