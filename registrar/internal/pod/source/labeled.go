package source

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/client-go/tools/cache"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/cni/labeled"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/admission"
)

// WatchLabeled calls fn with the namespaces and this node's pods whose labels ask for the mesh, once both are listed and
// after each change. It returns when ctx is canceled.
func (s *Source) WatchLabeled(ctx context.Context, fn func(labeled.List)) {
	if !cache.WaitForCacheSync(ctx.Done(), s.podsSynced, s.namespacesSynced) {
		return
	}
	var list labeled.List
	s.watchList(ctx, func() (compared []string) {
		list = s.listLabeled()
		for _, name := range slices.Sorted(maps.Keys(list)) {
			compared = append(compared, name, string(list[name]))
		}
		return compared
	}, func([]string) { fn(list) })
}

// listLabeled returns the current list. The caller holds mu.
func (s *Source) listLabeled() labeled.List {
	list := labeled.List{}
	for name, settings := range s.namespaceSettings {
		if use := resolveUse(pod{}, settings); use != labeled.None {
			list[name] = use
		}
	}
	for _, p := range s.known {
		if use := resolveUse(p, s.namespaceSettings[p.workload.Namespace]); use != list[p.workload.Namespace] {
			list[p.workload.Ref()] = use
		}
	}
	return list
}

func resolveUse(p pod, namespace namespaceSettings) labeled.Use {
	switch w := admission.ResolveOptIn(model.Workload{Annotations: p.workload.Annotations}, p.switches, namespace.switches); {
	case w.OptIn == annotation.Joined:
		return labeled.Hostnames
	case w.Services.Asks:
		return labeled.Services
	}
	return labeled.None
}

// IsLabeled asks the API server whether a pod's labels, or its namespace's, ask for the mesh. It is meant for a starting pod
// that the watches have not delivered. A pod that does not exist counts as its namespace does.
func (s *Source) IsLabeled(ctx context.Context, namespace, name string) (bool, error) {
	var objects [2]metav1.PartialObjectMetadata
	for i, query := range []struct{ resource, namespace, name string }{{"pods", namespace, name}, {"namespaces", metav1.NamespaceAll, namespace}} {
		// The registrar may list these objects, but not get them.
		list, err := s.cfg.Namespaces.Resource(corev1.SchemeGroupVersion.WithResource(query.resource)).Namespace(query.namespace).
			List(ctx, metav1.ListOptions{FieldSelector: fields.OneTermEqualSelector("metadata.name", query.name).String()})
		if err != nil {
			return false, fmt.Errorf("read the labels of pod %s/%s: %w", namespace, name, err)
		}
		copy(objects[i:i+1], list.Items)
	}
	p := pod{workload: model.Workload{Annotations: objects[0].Annotations}, switches: admission.ReadPodSwitches(objects[0].Labels, objects[0].Annotations)}
	return resolveUse(p, namespaceSettings{switches: admission.ReadNamespaceSwitches(objects[1].Labels)}) != labeled.None, nil
}

// trimManagedFields keeps the entries that findLabelTime reads.
func trimManagedFields(entries []metav1.ManagedFieldsEntry) []metav1.ManagedFieldsEntry {
	return slices.Clone(slices.DeleteFunc(entries, func(e metav1.ManagedFieldsEntry) bool {
		return e.Time == nil || !strings.Contains(e.FieldsV1.GetRawString(), `"f:`+annotation.KeyServices+`"`)
	}))
}

// findLabelTime returns a time by which a trimmed namespace had its label aether.io/services, or the zero time if that is
// unknown. The API server records when each client last changed any of its fields.
func findLabelTime(namespace *metav1.PartialObjectMetadata) (earliest time.Time) {
	for _, e := range namespace.ManagedFields {
		if earliest.IsZero() || e.Time.Time.Before(earliest) {
			earliest = e.Time.Time
		}
	}
	return earliest
}
