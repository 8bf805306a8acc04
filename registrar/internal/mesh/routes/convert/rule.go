package convert

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/utils/ptr"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	// MaxRetries limits retry.attempts, so that retries cannot multiply an overload.
	MaxRetries = 10
	// maxWeight is the limit of the CRDs.
	maxWeight = 1_000_000
)

// asHTTPRule returns the fields that a GRPCRoute's rule shares with an HTTPRoute's rule.
func asHTTPRule(in gatewayv1.GRPCRouteRule) gatewayv1.HTTPRouteRule {
	//nolint:staticcheck // the deprecated field must be refused, and not ignored
	out := gatewayv1.HTTPRouteRule{Name: in.Name, Filters: asHTTPFilters(in.Filters), SessionPersistence: in.SessionPersistence}
	for _, b := range in.BackendRefs {
		out.BackendRefs = append(out.BackendRefs, gatewayv1.HTTPBackendRef{BackendRef: b.BackendRef, Filters: asHTTPFilters(b.Filters)})
	}
	return out
}

func asHTTPFilters(in []gatewayv1.GRPCRouteFilter) (out []gatewayv1.HTTPRouteFilter) {
	for _, f := range in {
		out = append(out, gatewayv1.HTTPRouteFilter{
			Type: gatewayv1.HTTPRouteFilterType(f.Type), RequestMirror: f.RequestMirror,
			RequestHeaderModifier: f.RequestHeaderModifier, ResponseHeaderModifier: f.ResponseHeaderModifier,
		})
	}
	return out
}

func (c *converter) convertRule(field string, in gatewayv1.HTTPRouteRule, matches []model.RouteMatch) model.RouteRule {
	f := c.convertFilters(field, in.Filters)
	out := model.RouteRule{
		Name: string(ptr.Deref(in.Name, "")), Matches: matches, Mirrors: f.mirrors, Redirect: f.redirect, Rewrite: f.path, Problem: f.unknown,
		Retry: c.convertRetry(field+".retry", in.Retry),
	}
	if in.Name != nil && len(validation.IsDNS1123Subdomain(out.Name)) > 0 {
		c.refuse(describe(field+".name", out.Name, "is not a valid name; use lowercase letters, digits, hyphens and dots"))
	}
	if in.SessionPersistence != nil { //nolint:staticcheck // the deprecated field must be refused, and not ignored
		c.refuse(field + ".sessionPersistence: the mesh does not implement it; remove the field")
	}
	if t := in.Timeouts; t != nil {
		out.Timeout, out.AttemptTimeout = c.parseDuration(field+".timeouts.request", t.Request), c.parseDuration(field+".timeouts.backendRequest", t.BackendRequest)
	}
	if c.checkCount(field+".backendRefs", len(in.BackendRefs)) {
		for i, b := range in.BackendRefs {
			out.Backends = append(out.Backends, c.convertBackend(fmt.Sprintf("%s.backendRefs[%d]", field, i), b, f))
		}
	}
	changed := f.path
	if f.redirect != nil {
		if len(in.BackendRefs) > 0 || f.path != nil || f.host != "" {
			c.refuse(field + ": a RequestRedirect filter excludes backendRefs and URLRewrite; move them to another rule")
		}
		changed, out.Redirect.Response = f.redirect.Path, f.response
	}
	if changed != nil && changed.IsPrefix && slices.ContainsFunc(matches, func(m model.RouteMatch) bool { return m.Path.Type != model.MatchPrefix }) {
		c.refuse(field + ".matches: ReplacePrefixMatch needs a prefix to replace; use the type PathPrefix, or use ReplaceFullPath")
	}
	return out
}

// convertBackend returns a backend with the changes of its rule's filters, followed by its own.
func (c *converter) convertBackend(field string, in gatewayv1.HTTPBackendRef, rule filters) model.RouteBackend {
	f, weight := c.convertFilters(field, in.Filters), ptr.Deref(in.Weight, 1)
	if weight < 0 || weight > maxWeight {
		c.refuse(describe(field+".weight", weight, "is out of range; use 0 to 1000000"))
	}
	if f.redirect != nil || f.path != nil || len(f.mirrors) > 0 {
		c.refuse(field + ".filters: a backend can change only headers and the hostname; move redirects, mirrors and changes of the path to the rule's filters")
	}
	out := model.RouteBackend{
		BackendRef: c.convertReference(field, in.BackendObjectReference), Weight: uint32(weight),
		Request: chainChanges(rule.request, f.request), Response: chainChanges(rule.response, f.response), Host: cmp.Or(f.host, rule.host),
	}
	out.Problem = cmp.Or(out.Problem, f.unknown)
	if out.Target.Kind == model.MeshTarget {
		out.Selector = findSelector(out.Request)
	}
	return out
}

func (c *converter) convertReference(field string, in gatewayv1.BackendObjectReference) model.BackendRef {
	group, named := ptr.Deref(in.Group, ""), ptr.Deref(in.Kind, gatewayv1.Kind(model.KubeTarget))
	kind, known := findTargetKind(group, named)
	out := model.BackendRef{Field: field, Target: c.buildTarget(kind, in.Namespace, in.Name), Port: uint16(ptr.Deref(in.Port, 0))}
	switch {
	case !known:
		out.Problem = describe(field+".kind", named, fmt.Sprintf("in the group %.80q is not a backend of the mesh; use Service, or MeshService with group: %s", group, MeshGroup))
	case in.Port == nil:
		out.Problem = field + ".port is missing; set it to the port that gets the requests"
	case !isPort(*in.Port):
		out.Problem = describe(field+".port", *in.Port, notPort)
	default:
		out.Problem = checkTarget(field, out.Target)
	}
	return out
}

// parseDuration returns 0 if the duration is nil or invalid.
func (c *converter) parseDuration(field string, text *gatewayv1.Duration) time.Duration {
	if text == nil {
		return 0
	}
	d, err := time.ParseDuration(string(*text))
	if err != nil || d < 0 || d > model.MaxRouteDuration || d%time.Millisecond != 0 {
		c.refuse(describe(field, *text, "is not a duration; use a value such as 500ms or 10s"))
		return 0
	}
	return d
}

func (c *converter) convertRetry(field string, in *gatewayv1.HTTPRouteRetry) *model.RouteRetry {
	if in == nil {
		return nil
	}
	attempts := ptr.Deref(in.Attempts, 1)
	if attempts < 0 || attempts > MaxRetries {
		c.refuse(describe(field+".attempts", attempts, fmt.Sprintf("is out of range; use 0 to %d", MaxRetries)))
	}
	out := &model.RouteRetry{Attempts: uint32(attempts), Backoff: c.parseDuration(field+".backoff", in.Backoff)}
	for i, code := range in.Codes {
		if code < 400 || code > 599 {
			c.refuse(describe(fmt.Sprintf("%s.codes[%d]", field, i), code, "is not an error status; use 400 to 599"))
		}
		out.Codes = append(out.Codes, uint32(code))
	}
	return out
}
