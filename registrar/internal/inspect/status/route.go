package status

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// RouteParent is a Kubernetes Service or a mesh hostname that an HTTPRoute or a GRPCRoute names as its parent.
type RouteParent struct {
	// Kind is Service or MeshService, and Service is namespace/name.
	Kind    string `json:"kind"`
	Service string `json:"service"`
	// Rules are ordered by port, and then as they are tried.
	Rules []RouteRule `json:"rules,omitempty"`
	// Warnings are the problems of its routes, each with the route's name and the fix. Notes need no action.
	Warnings []model.Problem `json:"warnings,omitempty"`
	Notes    []string        `json:"notes,omitempty"`
	// Rejection is the reason for which this node's Envoy has rejected the rules.
	Rejection string `json:"rejection,omitempty"`
}

// RouteRule is one match of a route's rule on one port.
type RouteRule struct {
	// Port is 0 for the HTTP ports of a mesh hostname that no route names.
	Port uint16 `json:"port"`
	// Callers is the namespace to whose pods the rule applies. It is empty for all other callers.
	Callers string `json:"callers,omitempty"`
	// Route is a text such as "HTTPRoute shop/canary". Name is the rule's name or index.
	Route string `json:"route"`
	Name  string `json:"name"`
	Match string `json:"match"`
	// Actions describe what the rule does besides forwarding, or instead of it.
	Actions  []string       `json:"actions,omitempty"`
	Backends []RouteBackend `json:"backends,omitempty"`
	// Redirects is set if the rule needs no backend.
	Redirects bool `json:"redirects,omitempty"`
}

// MayFail reports whether the rule lacks a usable backend for some of its requests.
func (r RouteRule) MayFail() bool {
	return !r.Redirects && (len(r.Backends) == 0 || slices.ContainsFunc(r.Backends, func(b RouteBackend) bool { return b.Problem != "" }))
}

// RouteBackend gets a share of a rule's requests.
type RouteBackend struct {
	// Name is the result of NameBackend.
	Name string `json:"name"`
	// Service, Port and Subset are the parts of Name.
	Service string `json:"service,omitempty"`
	Port    uint16 `json:"port,omitempty"`
	Subset  string `json:"subset,omitempty"`
	Weight  uint32 `json:"weight"`
	// Share is a text such as "10%".
	Share string `json:"share"`
	// Problem is why its requests fail.
	Problem string `json:"problem,omitempty"`
}

// DescribeRule converts a rule. It omits the port, the callers, and the problems that depend on pods.
func DescribeRule(r model.RoutedRule) RouteRule {
	out := RouteRule{Route: r.Route.String(), Name: r.Rule.Name, Match: DescribeMatch(r.Match), Actions: listActions(r.Rule)}
	if r.Rule.Problem != "" {
		return out
	}
	out.Redirects = r.Rule.Redirect != nil
	total := 0.0
	for _, b := range r.Rule.Backends {
		total += float64(b.Weight)
	}
	for _, b := range r.Rule.Backends {
		out.Backends = append(out.Backends, RouteBackend{
			Name: NameBackend(b), Service: text.Escape(b.Target.Service.String()), Port: b.Port, Subset: formatSubset(b.Selector),
			Weight: b.Weight, Share: fmt.Sprintf("%.4g%%", 100*float64(b.Weight)/total), Problem: text.Escape(b.Problem),
		})
	}
	return out
}

// NameBackend returns a text such as "MeshService shop/payments:8080 (version=v2)".
func NameBackend(b model.RouteBackend) string {
	name := text.Escape(strings.TrimSpace(b.String())) // an unknown kind is empty
	if len(b.Selector) > 0 {
		name += " (" + formatSubset(b.Selector) + ")"
	}
	return name
}

func formatSubset(selector map[string]string) string {
	var terms []string
	for _, key := range slices.Sorted(maps.Keys(selector)) {
		terms = append(terms, key+"="+selector[key])
	}
	return text.Escape(strings.Join(terms, ", "))
}

// AnyRequest is the description of a match without conditions.
const AnyRequest = "any request"

// DescribeMatch returns a text such as `POST, path prefix "/api", header x-canary "1"`.
func DescribeMatch(m model.RouteMatch) string {
	var terms []string
	add := func(subject string, t model.TextMatch) {
		if t.Type != model.MatchExact {
			subject += " " + string(t.Type)
		}
		terms = append(terms, subject+" "+strconv.Quote(t.Value))
	}
	if m.Method != "" {
		terms = append(terms, m.Method)
	}
	if m.Path.Type != model.MatchPrefix || m.Path.Value != "/" {
		add("path", m.Path)
	}
	for _, h := range m.Headers {
		add("header "+h.Name, h)
	}
	for _, q := range m.Query {
		add("query parameter "+q.Name, q)
	}
	return cmp.Or(text.Escape(strings.Join(terms, ", ")), AnyRequest)
}

// listActions omits the changes of headers, whose values can be credentials.
func listActions(r *model.RouteRule) (out []string) {
	switch {
	case r.Problem != "":
		return []string{"fails because of an unsupported filter"}
	case r.Redirect != nil:
		return []string{fmt.Sprintf("redirects with status %d", r.Redirect.Status)}
	case len(r.Backends) == 0:
		return []string{"fails because it has no backend"}
	}
	if r.Rewrite != nil && r.Rewrite.IsPrefix {
		out = append(out, fmt.Sprintf("replaces the prefix with %q", r.Rewrite.Value))
	} else if r.Rewrite != nil {
		out = append(out, fmt.Sprintf("replaces the path with %q", r.Rewrite.Value))
	}
	if total := r.TotalTimeout(); total > 0 {
		out = append(out, "times out after "+total.String())
	}
	if r.AttemptTimeout > 0 && r.HasRetries() {
		out = append(out, "limits each attempt to "+r.AttemptTimeout.String())
	}
	if r.HasRetries() {
		out = append(out, "retries up to "+text.FormatCount(int(r.Retry.Attempts), "time"))
	} else if r.Retry != nil {
		out = append(out, "does not retry")
	}
	for _, m := range r.Mirrors {
		out = append(out, fmt.Sprintf("mirrors %.4g%% to %s", 100*float64(m.PerMillion)/model.AllRequests, m.BackendRef))
	}
	return out
}

// DescribeRejection returns the problem of a parent whose Rejection is set.
func (p RouteParent) DescribeRejection() string {
	cause, fix := p.ExplainRejection()
	return cause + ": " + fix + ": " + p.Rejection
}

// ExplainRejection returns the parts of DescribeRejection, without Envoy's reason.
func (p RouteParent) ExplainRejection() (cause, fix string) {
	return fmt.Sprintf("Envoy has rejected the routes of %s %s, and uses their previous rules, if any", p.Kind, p.Service), "undo the last change to these routes"
}

// FormatPort returns the port's number, or "other".
func (r RouteRule) FormatPort() string {
	if r.Port == 0 {
		return "other"
	}
	return strconv.Itoa(int(r.Port))
}

func (doc Document) printRoutes(w io.Writer) {
	if len(doc.Routes) == 0 {
		return
	}
	t := NewTable()
	t.AddRow(nil, "ROUTE PARENT", "PORTS", "ROUTES")
	for _, p := range doc.Routes {
		var ports, names []string
		for _, r := range p.Rules {
			ports, names = append(ports, r.FormatPort()), append(names, r.Route)
		}
		applied := "-"
		if len(names) > 0 {
			applied = text.JoinNames(slices.Compact(slices.Sorted(slices.Values(names))))
		}
		var notes []string
		for _, w := range p.Warnings {
			notes = append(notes, w.String())
		}
		notes = append(notes, p.Notes...)
		if p.Rejection != "" {
			notes = append(notes, p.DescribeRejection())
		}
		t.AddRow(notes, p.Kind+" "+p.Service, cmp.Or(strings.Join(slices.Compact(ports), ", "), "-"), applied)
	}
	t.Print(w)
}
