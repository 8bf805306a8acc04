package source

import (
	"context"
	"maps"
	"slices"

	"k8s.io/client-go/tools/cache"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/cni/protected"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// filterKeys returns the labels or annotations for whose key keep is true, or nil if there are none.
func filterKeys(all map[string]string, keep func(string) bool) (out map[string]string) {
	for key, value := range all {
		if keep(key) {
			if out == nil {
				out = map[string]string{}
			}
			out[key] = value
		}
	}
	return out
}

// ListNamespaceKeys returns the keys of every namespace that has any, by the namespace's name.
// ok is false until the initial list of namespaces is complete.
func (s *Source) ListNamespaceKeys() (keys map[string]model.NamespaceKeys, ok bool) {
	if !s.namespacesSynced() {
		return nil, false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.namespaceKeys), true
}

// WatchProtected calls fn with the namespaces and this node's pods that have an access rule, once both are listed and
// after each change. It returns when ctx is canceled.
func (s *Source) WatchProtected(ctx context.Context, fn func(protected.List)) {
	if cache.WaitForCacheSync(ctx.Done(), s.podsSynced, s.namespacesSynced) {
		s.watchList(ctx, s.listProtected, func(names []string) { fn(names) })
	}
}

// listProtected returns the sorted elements of a protected.List. The caller holds mu.
func (s *Source) listProtected() (names []string) {
	for namespace, keys := range s.namespaceKeys {
		if annotation.HasRule(keys.Access, true) {
			names = append(names, namespace)
		}
	}
	for _, p := range s.known {
		if hasOwnRule(p) {
			names = append(names, p.workload.Ref())
			if annotation.HasRule(annotation.MergeStrictLabel(nil, p.labels), false) {
				names = append(names, p.workload.Namespace) // the plugin sees no labels, and would trust the annotations
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func hasOwnRule(p pod) bool {
	return annotation.HasRule(p.workload.Annotations, false) && annotation.OptIn(p.workload.Annotations) != annotation.Out
}
