package lint

import "github.com/portolan-mesh/portolan/registrar/internal/model"

// checkLinkerd names Linkerd's annotations for retries and timeouts, which users expect to move with their routes. They
// are only warnings, because Linkerd may still serve some callers.
func (l *Linter) checkLinkerd(o object, v *value) {
	var place string
	switch o.ref.Kind {
	case string(model.HTTPRoute):
		place = " in the route's rules"
	case string(model.GRPCRoute):
		place = " in the rules of an HTTPRoute that replaces this route, because a GRPCRoute has no such field"
	case string(model.KubeTarget):
		place = " in the rules of an HTTPRoute for this Service"
	default:
		return
	}
	for _, f := range v.get("metadata", "annotations").listFields() {
		if fix := findLinkerdFix(f.key); fix != "" {
			l.add(o, f.line, Warning, f.key+" is Linkerd's annotation, and has no effect in this mesh: "+fix+place)
		}
	}
}

// findLinkerdFix returns what replaces one of Linkerd's annotations, or "" for any other key.
func findLinkerdFix(key string) string {
	return map[string]string{
		"retry.linkerd.io/http":       "list each status in retry.codes",
		"retry.linkerd.io/grpc":       "to retry Unavailable, list 503 in retry.codes",
		"retry.linkerd.io/limit":      "set retry.attempts",
		"retry.linkerd.io/timeout":    "set timeouts.backendRequest and retry",
		"timeout.linkerd.io/request":  "set timeouts.request",
		"timeout.linkerd.io/response": "set timeouts.backendRequest",
		"timeout.linkerd.io/idle":     "routes have no idle timeout, so limit the whole request with timeouts.request",
	}[key]
}
