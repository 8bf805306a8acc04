package resource

import (
	"cmp"
	"net/http"
	"slices"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// actionBuilder builds what happens to the requests that match a rule of one port.
type actionBuilder struct {
	port uint16
	// nameBackend is nil if all requests go to the dialed address.
	nameBackend BackendNamer
}

// buildRoutes returns a rule's routes. Their matches hold at most a share of the requests. prefix is pathPart.rewrite.
func (b actionBuilder) buildRoutes(routed model.RoutedRule, prefix string) []*routev3.Route {
	rule, status := routed.Rule, uint32(http.StatusInternalServerError)
	if routed.Route.Kind == model.GRPCRoute {
		status = http.StatusServiceUnavailable // Gateway API requires the gRPC status Unavailable
	}
	usable := slices.DeleteFunc(slices.Clone(rule.Backends), func(b model.RouteBackend) bool { return b.Problem != "" })
	switch {
	case rule.Problem != "":
		return []*routev3.Route{buildDirectResponse(status, unknownFilter)}
	case rule.Redirect != nil:
		return []*routev3.Route{b.buildRedirect(rule.Redirect, prefix)}
	case len(usable) == 0:
		return []*routev3.Route{buildDirectResponse(status, noBackend)}
	case len(usable) == len(rule.Backends):
		return []*routev3.Route{b.buildForward(routed, usable, prefix)}
	}
	missing, total, kept := buildDirectResponse(status, noBackend), sumWeights(rule.Backends), sumWeights(usable)
	missing.Match.RuntimeFraction = buildFraction(uint32((total - kept) * model.AllRequests / total))
	return []*routev3.Route{missing, b.buildForward(routed, scaleWeights(usable), prefix)}
}

func sumWeights(backends []model.RouteBackend) (sum uint64) {
	for _, b := range backends {
		sum += uint64(b.Weight)
	}
	return sum
}

// scaleWeights changes the weights to a small sum. Envoy uses one random number for a route's share and for its weights,
// each modulo its total, so the two choices are independent only if the weights' total is much smaller than the share.
func scaleWeights(backends []model.RouteBackend) []model.RouteBackend {
	const scaled = 9973
	total := sumWeights(backends)
	for i, b := range backends {
		backends[i].Weight = max(uint32(uint64(b.Weight)*scaled/total), 1)
	}
	return backends
}

func buildFraction(perMillion uint32) *corev3.RuntimeFractionalPercent {
	return &corev3.RuntimeFractionalPercent{DefaultValue: &typev3.FractionalPercent{Numerator: perMillion, Denominator: typev3.FractionalPercent_MILLION}}
}

func (b actionBuilder) buildForward(routed model.RoutedRule, backends []model.RouteBackend, prefix string) *routev3.Route {
	rule, action := routed.Rule, &routev3.RouteAction{PrefixRewrite: prefix}
	out := &routev3.Route{Action: buildForwardAction(action)}
	if rule.Rewrite != nil && !rule.Rewrite.IsPrefix {
		action.PathRewrite = escapeFormat(rule.Rewrite.Value)
	}
	action.Timeout = wrapDuration(rule.TotalTimeout())
	for _, m := range rule.Mirrors {
		if b.nameBackend == nil { // the rule is from before its Service was recreated as headless
			break
		}
		policy := buildMirrorPolicy(routed.Route.Namespace, b.nameBackend(m.BackendRef, nil), m.PerMillion)
		action.RequestMirrorPolicies = append(action.GetRequestMirrorPolicies(), policy)
	}
	if len(backends) > 1 {
		action.ClusterSpecifier = &routev3.RouteAction_WeightedClusters{WeightedClusters: b.buildWeights(backends)}
		return out
	}
	only := backends[0]
	action.ClusterSpecifier = &routev3.RouteAction_ClusterHeader{ClusterHeader: destinationHeader}
	if b.nameBackend != nil {
		action.ClusterSpecifier = &routev3.RouteAction_Cluster{Cluster: b.nameBackend(only.BackendRef, only.Selector)}
	}
	out.RequestHeadersToRemove, out.RequestHeadersToAdd = convertChanges(only.Request)
	out.ResponseHeadersToRemove, out.ResponseHeadersToAdd = convertChanges(only.Response)
	if only.Host != "" {
		action.HostRewriteSpecifier = &routev3.RouteAction_HostRewriteLiteral{HostRewriteLiteral: only.Host}
	}
	return out
}

func (b actionBuilder) buildWeights(backends []model.RouteBackend) *routev3.WeightedCluster {
	out := new(routev3.WeightedCluster)
	for _, backend := range backends {
		w := &routev3.WeightedCluster_ClusterWeight{ClusterHeader: destinationHeader, Weight: wrapUint32(backend.Weight)}
		if b.nameBackend != nil {
			w.Name, w.ClusterHeader = b.nameBackend(backend.BackendRef, backend.Selector), ""
		}
		w.RequestHeadersToRemove, w.RequestHeadersToAdd = convertChanges(backend.Request)
		w.ResponseHeadersToRemove, w.ResponseHeadersToAdd = convertChanges(backend.Response)
		if backend.Host != "" {
			w.HostRewriteSpecifier = &routev3.WeightedCluster_ClusterWeight_HostRewriteLiteral{HostRewriteLiteral: backend.Host}
		}
		out.Clusters = append(out.GetClusters(), w)
	}
	return out
}

func convertChanges(changes model.HeaderChanges) (remove []string, add []*corev3.HeaderValueOption) {
	for _, h := range changes.Add {
		option := setHeader(h.Name, escapeFormat(h.Value))
		option.KeepEmptyValue = h.Value == ""
		if !h.Replace {
			option.AppendAction = corev3.HeaderValueOption_APPEND_IF_EXISTS_OR_ADD
		}
		add = append(add, option)
	}
	return changes.Remove, add
}

func (b actionBuilder) buildRedirect(r *model.RouteRedirect, prefix string) *routev3.Route {
	action := &routev3.RedirectAction{HostRedirect: r.Host, PortRedirect: uint32(b.chooseRedirectPort(r))}
	action.ResponseCode = map[int]routev3.RedirectAction_RedirectResponseCode{
		http.StatusMovedPermanently: routev3.RedirectAction_MOVED_PERMANENTLY, http.StatusFound: routev3.RedirectAction_FOUND,
		http.StatusSeeOther: routev3.RedirectAction_SEE_OTHER, http.StatusTemporaryRedirect: routev3.RedirectAction_TEMPORARY_REDIRECT,
		http.StatusPermanentRedirect: routev3.RedirectAction_PERMANENT_REDIRECT,
	}[r.Status]
	if r.Scheme != "" {
		action.SchemeRewriteSpecifier = &routev3.RedirectAction_SchemeRedirect{SchemeRedirect: r.Scheme}
	}
	switch {
	case prefix != "":
		action.PathRewriteSpecifier = &routev3.RedirectAction_PrefixRewrite{PrefixRewrite: prefix}
	case r.Path != nil && !r.Path.IsPrefix:
		action.PathRewriteSpecifier = &routev3.RedirectAction_PathRedirect{PathRedirect: r.Path.Value}
	}
	out := &routev3.Route{Action: &routev3.Route_Redirect{Redirect: action}}
	out.ResponseHeadersToRemove, out.ResponseHeadersToAdd = convertChanges(r.Response)
	return out
}

// chooseRedirectPort returns the port for Envoy to write, or 0. By itself, Envoy drops the request's port with its host, and
// keeps the port if only the scheme changes. Gateway API requires the opposite.
func (b actionBuilder) chooseRedirectPort(r *model.RouteRedirect) uint16 {
	defaults := map[string]uint16{"http": 80, "https": 443}
	number := cmp.Or(r.Port, defaults[r.Scheme], b.port)
	isDefault := number == defaults[cmp.Or(r.Scheme, "http")]
	if r.Host == "" && r.Scheme == "" && r.Port == 0 || isDefault && (r.Host != "" || b.port == defaults["http"]) {
		return 0
	}
	return number
}
