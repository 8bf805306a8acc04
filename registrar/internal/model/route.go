package model

import (
	"cmp"
	"strconv"
	"time"
)

// RouteKind is a kind of Gateway API route.
type RouteKind string

// The kinds of routes.
const (
	HTTPRoute RouteKind = "HTTPRoute"
	GRPCRoute RouteKind = "GRPCRoute"
)

// RouteKey names a route.
type RouteKey struct {
	Kind            RouteKind
	Namespace, Name string
}

// String returns a text such as "HTTPRoute shop/canary".
func (k RouteKey) String() string { return string(k.Kind) + " " + k.Namespace + "/" + k.Name }

// Compare orders keys by namespace, name and kind.
func (k RouteKey) Compare(o RouteKey) int {
	return cmp.Or(cmp.Compare(k.Namespace, o.Namespace), cmp.Compare(k.Name, o.Name), cmp.Compare(k.Kind, o.Kind))
}

// TargetKind is the kind of a route's parent or backend.
type TargetKind string

// The kinds of targets.
const (
	// KubeTarget is a Kubernetes Service.
	KubeTarget TargetKind = "Service"
	// MeshTarget is a service with a mesh hostname. No object of this kind exists.
	MeshTarget TargetKind = "MeshService"
)

// RouteTarget is a route's parent or backend, without a port.
type RouteTarget struct {
	Kind    TargetKind
	Service ServiceKey
}

// String returns a text such as "Service shop/payments".
func (t RouteTarget) String() string { return string(t.Kind) + " " + t.Service.String() }

// Compare orders targets by service and kind.
func (t RouteTarget) Compare(o RouteTarget) int {
	return cmp.Or(t.Service.Compare(o.Service), cmp.Compare(t.Kind, o.Kind))
}

// Route is the part of an HTTPRoute or a GRPCRoute that the mesh uses. It is persisted as JSON.
type Route struct {
	Key        RouteKey
	Generation int64
	Created    time.Time
	// Parents omits the parents that are not for a mesh, such as Gateways.
	Parents []RouteParent
	// Rules contain only values that Envoy accepts. There are none if the route has Problems.
	Rules []RouteRule `json:",omitempty"`
	// Size estimates the bytes that the rules add to a route table.
	Size int `json:",omitempty"`
	// Problems describe the values that the mesh does not support, each with the field and the fix.
	Problems []string `json:",omitempty"`
}

// RouteParent is an entry of a route's parentRefs.
type RouteParent struct {
	// Index is the position in parentRefs.
	Index  int
	Target RouteTarget
	// Port and Section select a port by number and by name. Both may be unset.
	Port    uint16 `json:",omitempty"`
	Section string `json:",omitempty"`
	// Problem is set if the entry is malformed. It names the field and the fix.
	Problem string `json:",omitempty"`
}

// RouteRule says what happens to the requests that have one of its matches.
type RouteRule struct {
	// Name is the rule's name, or its index if it has none.
	Name string
	// Matches is never empty.
	Matches  []RouteMatch
	Backends []RouteBackend `json:",omitempty"`
	Mirrors  []RouteMirror  `json:",omitempty"`
	// IdleBackends and IdleMirrors are the usable references that get no requests. Only a RoutedRule has them.
	IdleBackends []RouteBackend `json:"-"`
	IdleMirrors  []RouteMirror  `json:"-"`
	// Redirect excludes Backends.
	Redirect *RouteRedirect `json:",omitempty"`
	// Rewrite changes the path that the backends get.
	Rewrite *PathChange `json:",omitempty"`
	// Timeout limits the whole request, and AttemptTimeout each delivery. 0 means no limit.
	Timeout        time.Duration `json:",omitempty"`
	AttemptTimeout time.Duration `json:",omitempty"`
	Retry          *RouteRetry   `json:",omitempty"`
	// Problem is set if the rule has a filter that the mesh does not implement. Its requests then fail, because the
	// filter might have refused them.
	Problem string `json:",omitempty"`
}

// MatchType says how a TextMatch compares.
type MatchType string

// The types of matches. Only a path can have MatchPrefix.
const (
	MatchExact MatchType = "exact"
	// MatchPrefix matches whole path segments. Its value has no trailing slash, unless it is "/".
	MatchPrefix MatchType = "prefix"
	// MatchRegex matches the whole text with an RE2 expression.
	MatchRegex MatchType = "regex"
)

// TextMatch is a condition on a path, a header or a query parameter.
type TextMatch struct {
	// Name is empty for a path, and in lowercase for a header.
	Name  string `json:",omitempty"`
	Type  MatchType
	Value string
}

// RouteMatch selects the requests that meet all of its conditions.
type RouteMatch struct {
	Path    TextMatch
	Method  string      `json:",omitempty"`
	Headers []TextMatch `json:",omitempty"`
	Query   []TextMatch `json:",omitempty"`
	// Precedence holds Gateway API's criteria for the order of matches. The lexicographically greatest wins.
	Precedence [5]int
}

// BackendRef is a reference to the port that gets a rule's requests or their copies.
type BackendRef struct {
	Target RouteTarget
	Port   uint16
	// Field is the reference's path in the route, such as spec.rules[0].backendRefs[1].
	Field string
	// Problem is set if the reference is unusable. It names the field and the fix.
	Problem string `json:",omitempty"`
}

// String returns a text such as "Service shop/payments:8080".
func (r BackendRef) String() string { return r.Target.String() + ":" + strconv.Itoa(int(r.Port)) }

// RouteBackend gets a share of a rule's requests. Its changes include the rule's changes.
type RouteBackend struct {
	BackendRef
	Weight   uint32
	Request  HeaderChanges `json:",omitzero"`
	Response HeaderChanges `json:",omitzero"`
	// Host replaces the request's authority, unless it is empty.
	Host string `json:",omitempty"`
	// Selector holds the subset keys and values that the pods of a MeshTarget must have.
	Selector map[string]string `json:",omitempty"`
}

// AllRequests is RouteMirror.PerMillion for a mirror that gets every request.
const AllRequests = 1_000_000

// RouteMirror gets copies of a rule's requests.
type RouteMirror struct {
	BackendRef
	PerMillion uint32
}

// HeaderChanges are applied in the order of the fields. Names are in lowercase.
type HeaderChanges struct {
	Remove []string      `json:",omitempty"`
	Add    []AddedHeader `json:",omitempty"`
}

// AddedHeader is appended to the headers of its name, or replaces them.
type AddedHeader struct {
	Name, Value string
	Replace     bool `json:",omitempty"`
}

// PathChange replaces a whole path, or the prefix that the rule matched.
type PathChange struct {
	// Value starts with a slash.
	Value    string
	IsPrefix bool `json:",omitempty"`
}

// RouteRedirect is a response with a Location. Unset fields keep their part of the request's URL.
type RouteRedirect struct {
	Status       int
	Scheme, Host string        `json:",omitempty"`
	Port         uint16        `json:",omitempty"`
	Path         *PathChange   `json:",omitempty"`
	Response     HeaderChanges `json:",omitzero"`
}

// RouteRetry replaces the mesh's default retries.
type RouteRetry struct {
	// Attempts is the maximum number of retries. 0 also turns off the retries of undelivered requests.
	Attempts uint32
	Codes    []uint32 `json:",omitempty"`
	// Backoff is 0 for the mesh's default.
	Backoff time.Duration `json:",omitempty"`
}

// GrantKey names a ReferenceGrant.
type GrantKey struct{ Namespace, Name string }

// String returns namespace/name.
func (k GrantKey) String() string { return k.Namespace + "/" + k.Name }

// Grant is the part of a ReferenceGrant that concerns the mesh's routes. It is persisted as JSON.
type Grant struct {
	Key GrantKey
	// From holds kinds and namespaces of routes, without names.
	From []RouteKey
	// To holds targets in the grant's namespace. An empty name stands for all targets of the kind.
	To []RouteTarget
}
