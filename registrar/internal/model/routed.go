package model

// PortRoutes are the compiled routes of one port. A request uses the first scope that includes its caller. If there is
// none, the request goes to the port's own pods. Values are shared, and must not be modified.
type PortRoutes []RouteScope

// RouteScope holds the rules for some callers of a port. A request that matches no rule gets 404.
type RouteScope struct {
	// Namespace is the callers' namespace. It is empty for all callers, which only the last scope can have.
	Namespace string `json:",omitempty"`
	// Rules are in the order in which they are tried.
	Rules []RoutedRule
}

// RoutedRule is one match of a rule, with its references resolved.
type RoutedRule struct {
	Route RouteKey
	Match RouteMatch
	// Rule has no backends with weight 0, and no unusable mirrors. The share of a backend with a Problem fails.
	Rule *RouteRule
	// Index is the rule's position in the route.
	Index int
}

// Name returns <namespace>/<route>/<rule name or index>.
func (r RoutedRule) Name() string { return r.Route.Namespace + "/" + r.Route.Name + "/" + r.Rule.Name }
