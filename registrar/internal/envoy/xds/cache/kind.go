package cache

import (
	"cmp"

	"github.com/envoyproxy/go-control-plane/pkg/resource/v3"
)

// Kind is a resource type together with the kind of stream that carries it.
type Kind uint8

// The kinds, in the order in which one stream sends them.
const (
	// WildcardCluster is a cluster that every Envoy holds: CDS on the ADS stream.
	// The cache's set is complete: a name that is not in it does not exist.
	WildcardCluster Kind = iota
	// Endpoints is a ClusterLoadAssignment on the ADS stream. It has one of its cluster's
	// AssignmentNames. If it does not exist, Envoy is sent an empty assignment, because Envoy
	// ignores the removal of one.
	Endpoints
	// Secret is a TLS secret on the ADS stream.
	Secret
	// Extension is a filter's configuration on the ADS stream (ECDS). Envoy subscribes to it while a filter chain
	// refers to it, even a chain that is draining. A removal disables such a chain, so use Evict to delete one.
	Extension
	// Listener is a listener that every Envoy holds: LDS on the ADS stream. The
	// cache's set is complete.
	Listener
	// Route is a RouteConfiguration on the ADS stream.
	Route
	// OnDemandCluster is a cluster that is sent only to clients that subscribe to its name, on the separate delta CDS
	// stream, where a warming cluster does not delay others. The same name can also be a WildcardCluster with the same
	// content, for example while one Envoy replaces another (see handover.go).
	OnDemandCluster

	numKinds
)

// String returns the kind's name as used in logs, status and metric labels.
func (k Kind) String() string {
	switch k {
	case WildcardCluster:
		return "cluster"
	case Endpoints:
		return "endpoints"
	case Secret:
		return "secret"
	case Extension:
		return "extension"
	case Listener:
		return "listener"
	case Route:
		return "route"
	case OnDemandCluster:
		return "on-demand-cluster"
	case numKinds:
	}
	return "unknown"
}

// Kinds returns all kinds in sending order.
func Kinds() []Kind {
	return []Kind{WildcardCluster, Endpoints, Secret, Extension, Listener, Route, OnDemandCluster}
}

// TypeURL returns the xDS type URL of the kind's resources.
func (k Kind) TypeURL() string {
	switch k {
	case WildcardCluster, OnDemandCluster:
		return resource.ClusterType
	case Endpoints:
		return resource.EndpointType
	case Secret:
		return resource.SecretType
	case Extension:
		return resource.ExtensionConfigType
	case Listener:
		return resource.ListenerType
	case Route:
		return resource.RouteType
	case numKinds:
	}
	return ""
}

// isComplete reports whether the cache always has the full set of the kind. A
// name that is not in it is then known not to exist, and a wildcard
// subscription gets the whole set.
func (k Kind) isComplete() bool { return k == WildcardCluster || k == Listener }

// service returns the kind of stream that carries k.
func (k Kind) service() Service {
	if k == OnDemandCluster {
		return OnDemand
	}
	return ADS
}

// Service is a kind of stream.
type Service uint8

const (
	// ADS is DeltaAggregatedResources.
	ADS Service = iota
	// OnDemand is DeltaClusters: clusters that Envoy asks for by name.
	OnDemand

	numServices
)

// String returns the service's name as used in logs, status and metric labels.
func (s Service) String() string {
	if s == OnDemand {
		return "on-demand"
	}
	return "ads"
}

// Services returns all services.
func Services() []Service { return []Service{ADS, OnDemand} }

// lookupKind returns the kind of a type URL on a stream of the service.
func (s Service) lookupKind(typeURL string) (Kind, bool) {
	for k := range numKinds {
		if k.service() == s && k.TypeURL() == typeURL {
			return k, true
		}
	}
	return 0, false
}

// Key names one resource.
type Key struct {
	Kind Kind
	Name string
}

// String returns kind/name.
func (k Key) String() string { return k.Kind.String() + "/" + k.Name }

// Compare orders keys by kind, then name.
func (k Key) Compare(o Key) int {
	return cmp.Or(cmp.Compare(k.Kind, o.Kind), cmp.Compare(k.Name, o.Name))
}
