package status

import (
	"reflect"
	"slices"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/portolan-mesh/portolan/registrar/internal/kube/gatewayapi"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// maxEntries is the CRDs' limit for status.parents, which all controllers share.
const maxEntries = 32

// backendsMissing is the type of the mesh's own condition for routes.Status.MissingBackends. It is true or absent.
const backendsMissing = "aether.io/BackendsMissing"

type routeKey struct {
	resource        gatewayapi.Resource
	namespace, name string
}

// String returns a text such as "httproutes/shop/canary".
func (k routeKey) String() string { return string(k.resource) + "/" + k.namespace + "/" + k.name }

func convertKey(key model.RouteKey) routeKey {
	if key.Kind == model.GRPCRoute {
		return routeKey{gatewayapi.GRPCRoutes, key.Namespace, key.Name}
	}
	return routeKey{gatewayapi.HTTPRoutes, key.Namespace, key.Name}
}

// route is what a write needs from an API object. It is never modified. The lists stay untyped, so that the fields of a newer
// Gateway API survive a write.
type route struct {
	resourceVersion string
	// parentRefs is spec.parentRefs, and entries is status.parents.
	parentRefs, entries []any
}

func readRoute(u *unstructured.Unstructured) route {
	r := route{resourceVersion: u.GetResourceVersion()}
	// The CRDs ensure that both fields are lists.
	r.parentRefs, _, _ = unstructured.NestedSlice(u.Object, "spec", "parentRefs")
	r.entries, _, _ = unstructured.NestedSlice(u.Object, "status", "parents")
	return r
}

func (r route) hasOwnEntry() bool {
	return slices.ContainsFunc(r.entries, func(raw any) bool {
		_, isOwn := decodeOwnEntry(raw)
		return isOwn
	})
}

// entry is an element of status.parents.
type entry struct {
	ParentRef      any                `json:"parentRef"`
	ControllerName string             `json:"controllerName"`
	Conditions     []metav1.Condition `json:"conditions"`
}

// decodeOwnEntry returns false for another controller's entry.
func decodeOwnEntry(raw any) (e entry, isOwn bool) {
	fields, _ := raw.(map[string]any)
	if fields["controllerName"] != ControllerName {
		return entry{}, false
	}
	if err := runtime.DefaultUnstructuredConverter.FromUnstructured(fields, &e); err != nil {
		return entry{}, true // it matches no parentRef, and is replaced
	}
	return e, true
}

// mergeEntries returns status.parents with exactly these statuses as the mesh's entries. Existing entries keep their order, so
// that controllers do not undo each other's writes. omitted counts the statuses that do not fit.
func (r route) mergeEntries(statuses []routes.Status) (out []any, changed bool, omitted int) {
	out = []any{} // the field is required
	missing := slices.Clone(statuses)
	for _, raw := range r.entries {
		e, isOwn := decodeOwnEntry(raw)
		if !isOwn {
			out = append(out, raw)
			continue
		}
		i := slices.IndexFunc(missing, func(s routes.Status) bool { return reflect.DeepEqual(r.parentRefs[s.Parent], e.ParentRef) })
		if i < 0 {
			changed = true
			continue
		}
		changed = e.setConditions(missing[i]) || changed
		out, missing = append(out, e), slices.Delete(missing, i, i+1)
	}
	fitting := min(len(missing), max(0, maxEntries-len(out)))
	for _, s := range missing[:fitting] {
		e := entry{ParentRef: r.parentRefs[s.Parent], ControllerName: ControllerName}
		e.setConditions(s)
		out = append(out, e)
	}
	return out, changed || fitting > 0, len(missing) - fitting
}

// setConditions reports whether it has changed a condition. Conditions of other types stay, as Gateway API requires.
func (e *entry) setConditions(s routes.Status) (changed bool) {
	missing := metav1.Condition{Type: backendsMissing}
	if s.MissingBackends != "" {
		missing.Status, missing.Reason, missing.Message = metav1.ConditionTrue, "NoBackendRefs", s.MissingBackends
	}
	for _, c := range []metav1.Condition{
		convertCondition(gatewayv1.RouteConditionAccepted, s.Accepted), convertCondition(gatewayv1.RouteConditionResolvedRefs, s.ResolvedRefs), missing,
	} {
		if c.ObservedGeneration = s.Generation; c.Reason == "" {
			changed = meta.RemoveStatusCondition(&e.Conditions, c.Type) || changed
		} else {
			changed = meta.SetStatusCondition(&e.Conditions, c) || changed
		}
	}
	return changed
}

func convertCondition(name gatewayv1.RouteConditionType, c routes.Condition) metav1.Condition {
	out := metav1.Condition{Type: string(name), Status: metav1.ConditionFalse, Reason: string(c.Reason), Message: c.Message}
	if c.IsTrue() {
		out.Status = metav1.ConditionTrue
	}
	return out
}
