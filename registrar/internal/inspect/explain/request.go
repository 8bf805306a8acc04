package explain

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"golang.org/x/net/http/httpguts"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Request is what the user has said about the HTTP request. It can hold credentials, so it stays in the user's process.
// The zero value stands for GET /.
type Request struct {
	// Method and Path are empty if the user gave none. Path may have a query.
	Method, Path string
	// Headers is as in routes.Request.
	Headers map[string][]string
	// rule is the route's rule that has sent the request to a backend, or nil. isIdempotent is set together with it.
	rule         *model.RouteRule
	isIdempotent bool
}

// ParseRequest combines the path of a target with a method and with headers of the form "Name: value".
func ParseRequest(target, method string, headers []string) (Request, error) {
	ref, path, err := parseTarget(target)
	if err != nil {
		return Request{}, err
	}
	if method != "" && !httpguts.ValidHeaderFieldName(method) {
		return Request{}, fmt.Errorf("the method %q is not valid: write a word such as POST", method)
	}
	r := Request{Method: strings.ToUpper(method), Headers: map[string][]string{}}
	if r.Path, _, _ = strings.Cut(path, "#"); (r.Path != "" || ref.Scheme != "") && !strings.HasPrefix(r.Path, "/") {
		r.Path = "/" + r.Path
	}
	for _, header := range headers {
		name, value, ok := strings.Cut(header, ":")
		if !ok || !httpguts.ValidHeaderFieldName(name) {
			return Request{}, errors.New(`a header is malformed: write a name, a colon and a value, as in "x-canary: true"`)
		}
		name = strings.ToLower(name)
		r.Headers[name] = append(r.Headers[name], strings.TrimSpace(value))
	}
	return r, nil
}

func (r Request) isEmpty() bool { return r.Method+r.Path == "" && len(r.Headers) == 0 }

// complete returns the request that a client such as curl would send.
func (r Request) complete(caller Caller, call Call) routes.Request {
	host := strings.TrimSuffix(strings.TrimPrefix(call.Asked, string(call.Kind)+"/"), ":80")
	out := routes.Request{Namespace: caller.namespace(), Method: cmp.Or(r.Method, http.MethodGet), Path: cmp.Or(r.Path, "/"), Headers: map[string][]string{"host": {host}}}
	maps.Copy(out.Headers, r.Headers)
	return out
}

// forward returns what a backend's access rule sees of the request. That is unknown if the route rewrites the path.
func (r Request) forward(rule *model.RouteRule) Request {
	r.rule, r.isIdempotent = rule, slices.Contains(model.IdempotentMethods(), cmp.Or(r.Method, http.MethodGet))
	if rule.Rewrite != nil {
		return Request{rule: rule, isIdempotent: r.isIdempotent}
	}
	r.Headers = maps.Clone(r.Headers)
	maps.DeleteFunc(r.Headers, func(name string, _ []string) bool {
		return name != access.UpgradeHeader && !slices.Contains(access.MethodOverrideHeaders(), name)
	})
	return r
}

// countRetries returns how often the route retries the request after this status. Each retry prefers a pod that the request
// has not tried, even with sticky sessions.
func (r Request) countRetries(code uint32) int {
	if r.rule == nil || r.rule.Retry == nil || !slices.Contains(r.rule.Retry.Codes, code) {
		return 0
	}
	return int(r.rule.Retry.Attempts)
}

// addTo adds the request to a call, unless the user gave neither a method nor a path.
func (r Request) addTo(call access.Call) access.Call {
	if r.Method+r.Path != "" {
		call.Method, call.Path = cmp.Or(r.Method, http.MethodGet), cmp.Or(r.Path, "/")
		call.OverridesMethod = access.OverridesMethod(call.Method, r.Headers)
	}
	return call
}

// describe omits the query and the headers, which often hold credentials.
func (r Request) describe() string {
	path, _, _ := strings.Cut(r.Path, "?")
	return cmp.Or(r.Method, http.MethodGet) + " " + text.Escape(strings.ReplaceAll(cmp.Or(path, "/"), " ", "%20"))
}

// selectsPods reports whether the request's headers select some of the target's pods.
func (t callTarget) selectsPods() bool {
	for name := range t.request.Headers {
		if t.obeysHeaders && (name == "x-aether-pod" || strings.HasPrefix(name, "x-aether-subset-")) {
			return true
		}
	}
	return false
}

// checkHeaders doubts a call if a header may send the request to other pods.
func (t callTarget) checkHeaders() finding {
	s := finding{step: routeStep, mention: ifWorks}
	switch _, hasHost := t.request.Headers["host"]; {
	case t.selectsPods():
		return s.doubt("the request selects pods, and explain does not check that one of them matches", "").
			suggest("compare the header with the pods, or explain the call without it")
	case hasHost && t.obeysHeaders && !t.caller.ByDestination:
		return s.doubt("the Host header decides where the request goes", "explain that hostname instead")
	}
	return s
}
