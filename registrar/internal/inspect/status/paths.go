package status

// The paths of the admin API.
const (
	// DocumentPath returns a Document.
	DocumentPath = "/status"
	// CheckPath returns a list of check.Result.
	CheckPath = "/check"
	// ConsolePath returns a reading.Reading. With services=false the services are omitted. The parameters namespace form a reading.Scope.
	ConsolePath = "/console"
	// ExplainPath returns the explain.Facts for the parameters pod and call.
	ExplainPath = "/explain"
	// AccessPath returns an audit.Report for the parameter namespace, or for all namespaces if that is empty.
	AccessPath = "/access"
	// OutsidePath returns a model.OutsideReport for the parameter namespace, or for all namespaces. With open=false the open
	// connections are not counted, which is faster.
	OutsidePath = "/outside"
	// ReconnectPath returns a BypassReport for the parameters namespace and client. With reset=true it resets the connections.
	ReconnectPath = "/reconnect"
	// EnvoyReadyPath succeeds if the Envoy that the parameter admin identifies serves every pod.
	EnvoyReadyPath = "/envoy/ready"
	// EnvoyDrainPath starts to drain the Envoy that the parameter admin identifies, and returns a handover.Progress.
	EnvoyDrainPath = "/envoy/drain"
	// CAPath returns a rotation.Report of this node.
	CAPath = "/ca"
	// CAStepPath applies the rotation.Request in the parameters step, revision and to, and returns the rotation.Status.
	CAStepPath = "/ca/step"
	// RootsPath returns the mesh's root certificates as PEM.
	RootsPath = "/federation/roots"
	// OffersPath, followed by a peer's name, returns an OfferList.
	OffersPath = "/federation/offers/"
)
