package model

// The namespaces and services whose settings change. Service names are unique across namespaces.
const (
	// Front has the callers Web and Guest, which call API and Canary in Shop.
	Front  = "front"
	Shop   = "shop"
	Web    = "web"
	Guest  = "guest"
	API    = "api"
	Canary = "canary"
	// Stock has a mesh hostname instead of a Service.
	Stock = "stock"
)

// The ports on which every server listens.
const (
	HTTPPort uint16 = 8080
	GRPCPort uint16 = 9090
	TCPPort  uint16 = 5432
)

// Kind is a kind of setting.
type Kind string

// The kinds of settings. Each kind's values follow below.
const (
	Label     Kind = "label"
	Route     Kind = "route"
	Rule      Kind = "access rule"
	Limit     Kind = "rate limit"
	Fault     Kind = "fault"
	Balancing Kind = "load balancing"
	Affinity  Kind = "session affinity"
	SlowStart Kind = "slow start"
	Ejection  Kind = "ejection"
	Policy    Kind = "NetworkPolicy"
	Replicas  Kind = "replicas"
	Ports     Kind = "ports"
	// Revision has any value. Each new value rolls the workload.
	Revision Kind = "revision"
)

// Value is the value of a setting.
type Value string

// Default is every setting's initial value: a labeled namespace, two replicas with all ports, and no other setting.
const Default Value = ""

// The other values.
const (
	// Removed is a Label's other value.
	Removed Value = "removed"

	// ToCanary, Split, ByHeader and OnlyOrders are routes for API's HTTP port. ByHeader sends the requests with CanaryHeader to
	// Canary. OnlyOrders has one rule, which sends OrdersPath to API.
	ToCanary   Value = "to canary"
	Split      Value = "split"
	ByHeader   Value = "by header"
	OnlyOrders Value = "only orders"

	// OnlyMesh, OnlyWeb and AdminForWeb are access rules. AdminForWeb admits the mesh to the HTTP port, but only Web to
	// AdminPath. OnlyWeb is also a Policy.
	OnlyMesh    Value = "only mesh"
	OnlyWeb     Value = "only web"
	AdminForWeb Value = "admin for web"

	// Generous and SlowGuest are limits for the HTTP port. The test never reaches the first. The second allows Guest one
	// request per second.
	Generous  Value = "generous"
	SlowGuest Value = "slow guest"

	// AbortGuest is a Fault for all of Guest's requests to the HTTP port.
	AbortGuest Value = "abort guest"

	// LeastRequest and Sticky are values of Balancing. Sticky keeps each value of UserHeader on one pod.
	LeastRequest Value = "least request"
	Sticky       Value = "sticky"

	// Enabled is the other value of Affinity, SlowStart and Ejection.
	Enabled Value = "enabled"

	// AllPods is a Policy that admits every pod.
	AllPods Value = "all pods"

	// Zero and One are numbers of Replicas.
	Zero Value = "zero"
	One  Value = "one"

	// WithoutGRPC and WithoutTCP are the Ports that a mesh hostname advertises.
	WithoutGRPC Value = "without-grpc"
	WithoutTCP  Value = "without-tcp"
)

// The parts of a request on which settings depend.
const (
	AdminPath    = "/admin"
	OrdersPath   = "/orders"
	CanaryHeader = "X-Canary"
	UserHeader   = "X-User"
)

// Key identifies a setting. Its subject is a namespace for a Label, and otherwise a service.
type Key struct {
	Kind    Kind
	Subject string
}

// State has the value of each setting.
type State map[Key]Value

// Get returns the value of a setting.
func (s State) Get(kind Kind, subject string) Value { return s[Key{kind, subject}] }

// isAdvertised reports whether a pod with this value of Ports advertises a port.
func isAdvertised(ports Value, port uint16) bool {
	return (ports != WithoutGRPC || port != GRPCPort) && (ports != WithoutTCP || port != TCPPort)
}

// listRouteBackends returns the services to which a route may send a call, or nothing if no rule matches.
func listRouteBackends(route Value, c Call) []string {
	switch {
	case route == ToCanary, route == ByHeader && c.ForCanary:
		return []string{Canary}
	case route == Split:
		return []string{API, Canary}
	case route == OnlyOrders && c.Path != OrdersPath:
		return nil
	}
	return []string{c.Service}
}

// isAdmittedByRule reports whether an access rule admits a call. A plaintext call has no identity.
func isAdmittedByRule(rule Value, c Call, hasIdentity bool) bool {
	switch {
	case rule == OnlyMesh:
		return hasIdentity
	case rule == OnlyWeb, rule == AdminForWeb && c.Port == HTTPPort && c.Path == AdminPath:
		return hasIdentity && c.Caller.Account == Web
	case rule == AdminForWeb && c.Port == HTTPPort:
		return hasIdentity
	}
	return true
}

func isAdmittedByPolicy(policy Value, c Call) bool {
	return policy != OnlyWeb || c.Caller.Account == Web
}
