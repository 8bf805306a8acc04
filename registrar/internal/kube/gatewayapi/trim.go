package gatewayapi

import (
	"slices"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// trim removes what the mesh does not read from an object, because a list holds all objects until it is complete. Most routes
// of a cluster belong to Gateways. Their status stays, because the controller may have to remove its own entry from it, and
// must then write the other entries back.
func trim(u *unstructured.Unstructured) *unstructured.Unstructured {
	unstructured.RemoveNestedField(u.Object, "metadata", "managedFields")
	unstructured.RemoveNestedField(u.Object, "metadata", "annotations") // kubectl stores a copy of the object there
	spec, _ := u.Object["spec"].(map[string]any)
	if parents, _ := spec["parentRefs"].([]any); !slices.ContainsFunc(parents, isMeshParent) {
		delete(spec, "rules")
		delete(spec, "hostnames")
	}
	return u
}

// isMeshParent ignores the group, because a route with the wrong group gets a condition that says so.
func isMeshParent(ref any) bool {
	fields, _ := ref.(map[string]any)
	return fields["kind"] == string(model.KubeTarget) || fields["kind"] == string(model.MeshTarget)
}
