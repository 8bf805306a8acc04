package stats

const (
	// Prefix is the name prefix of all statistics of calls.
	Prefix = "portolan"
	// CallTag is the name of the tag that holds a Call.
	CallTag = "call"
	// ServiceTag marks the counters of denied calls to ServiceListeners, which are in another table than those of calls to
	// mesh hostnames.
	ServiceTag = "by_service"
	// ServiceRefusals counts the same calls without their port, so that a port scan hides no caller and no refusal.
	ServiceRefusals = "access_service_refusals"
)

const (
	// ByPod ends the names of the statistics whose CallTag has a pod's name in place of its service, and omits the other side.
	ByPod = "_by_pod"
	// ReceivedByPod counts the requests to a pod's port, with the tags from which the registrar classifies failures.
	ReceivedByPod = "received" + ByPod
)

const (
	// RouteRequests is the counter of requests by route. Besides CallTag it has RouteTag.
	RouteRequests = "route_requests"
	// RouteDuration is their histogram.
	RouteDuration = "route_request_duration"
	// RouteRetried counts the RouteRequests at the source that took more than one attempt, and has the same tags.
	RouteRetried = "route_retried_requests"
	// RouteTag holds the name of a route's rule at the source, and a gRPC method or a request entry at the destination.
	RouteTag = "route"
	// ForwardedRequests counts the requests to a port with routes under that port. Its BackendTag holds the port that got them.
	ForwardedRequests = "forwarded_requests"
	// BackendTag is empty if a request went to no backend.
	BackendTag = "backend"
)

const (
	// LimitedRequests is the counter of the requests that exceeded a port's rate limit or its dry run.
	LimitedRequests = "rate_limited_requests"
	// LimitedDryRunTag is "false" for the limit and "true" for the dry run. A request that exceeds both counts in both series.
	LimitedDryRunTag = "dry_run"
	// StoppedInTCP is the counter of the limited and aborted requests that the caller's node misses, because it carries
	// them in a raw TCP connection.
	StoppedInTCP = "stopped_in_tcp_requests"
)

// UnroutedRequests is the counter of the requests that Envoy rejected before they had a cluster. The registrar finds
// their destination by the dialed address, and adds them to the other counters.
const UnroutedRequests = "refused_unrouted_requests"
