package kubernetes

import (
	"maps"
	"math/rand/v2"
	"time"

	"k8s.io/apimachinery/pkg/api/validate/content"
	"k8s.io/apimachinery/pkg/types"

	"github.com/portolan-mesh/portolan/api/endpoint/v1alpha1"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	// labelSpreadInterval is the period over which labels are added to unlabeled objects.
	labelSpreadInterval = time.Hour
	// relabelInterval is the minimum interval between attempts to restore removed labels, because an admission webhook
	// may remove them every time.
	relabelInterval = 24 * time.Hour
)

// labelsOf returns the labels of a record's object.
func labelsOf(ep model.Endpoint) map[string]string {
	labels := map[string]string{v1alpha1.LabelService: ep.Service.Name}
	if len(content.IsLabelValue(ep.Node)) == 0 {
		labels[v1alpha1.LabelNode] = ep.Node
	}
	return labels
}

// hasLabels reports whether an object has these labels.
func hasLabels(object *v1alpha1.ServiceEndpoint, labels map[string]string) bool {
	for key, value := range labels {
		if object.Labels[key] != value {
			return false
		}
	}
	return true
}

// mergeLabels returns an object's labels with these labels added, or nil if it already has them.
func mergeLabels(object *v1alpha1.ServiceEndpoint, labels map[string]string) map[string]string {
	if hasLabels(object, labels) {
		return nil
	}
	merged := make(map[string]string)
	maps.Copy(merged, object.Labels)
	maps.Copy(merged, labels)
	return merged
}

// relabelTarget returns the object to write if o has the right content and no labels, as after an upgrade from a version
// that wrote none. No reader needs labels, so each object is written at a random time within the hour, or earlier
// with the next change of its pod. Otherwise an upgrade would write every object of the cluster in a few minutes,
// and the API server sends each write to every node.
func (b *Backend) relabelTarget(key types.NamespacedName, o *ownObject) (*v1alpha1.ServiceEndpoint, bool) {
	if o.have == nil || hasLabels(o.have, labelsOf(*o.want)) {
		return nil, false
	}
	if o.labelAt.IsZero() {
		o.labelAt = time.Now().Add(rand.N(labelSpreadInterval)) //nolint:gosec // not a secret
	}
	if wait := time.Until(o.labelAt); wait > 0 {
		b.queue.AddAfter(key, wait)
		return nil, false
	}
	object, err := objectOf(*o.want, b.meshName(o.want.Service))
	if err != nil {
		return nil, false // Publish has checked it
	}
	object.Spec.Generation = o.have.Spec.Generation // readers ignore it
	return object, true
}
