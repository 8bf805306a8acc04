// Package series keeps a namespace's statistics in Envoy after its last pod has left the node. Otherwise Prometheus would
// miss a Job's last calls, and `access` would propose rules without the callers of pods that have moved.
package series

import (
	"log/slog"
	"maps"
	"slices"
	"sync"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/batch"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Holder publishes resource.SeriesHolder. It is safe for concurrent use. A nil Holder ignores pods.
type Holder struct {
	cache *cache.Cache
	log   *slog.Logger

	mu sync.Mutex
	// pods has the namespace of each local pod.
	pods map[model.AttachmentKey]string
	// counted has the namespaces that may own statistics, and removed has those that have lost a pod since the last report.
	counted, removed map[string]bool
	// published has the namespaces in the listener, sorted.
	published []string
}

// NewHolder returns a Holder without pods.
func NewHolder(c *cache.Cache, log *slog.Logger) *Holder {
	return &Holder{cache: c, log: log, pods: map[model.AttachmentKey]string{}, counted: map[string]bool{}, removed: map[string]bool{}}
}

// AddPod records a pod that has listeners.
func (h *Holder) AddPod(pod model.Pod) {
	if h == nil {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.pods[pod.Key] = pod.Identity.Namespace
	h.publishListener()
}

// RemovePod takes over the statistics of a known pod's namespace, unless it has other pods.
func (h *Holder) RemovePod(key model.AttachmentKey) {
	if h == nil {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.counted[h.pods[key]], h.removed[h.pods[key]] = true, true
	delete(h.pods, key)
	h.publishListener()
}

// KeepNamespaces reports the namespaces that own statistics in Envoy. It must be called periodically, so that a namespace
// without pods is released when Envoy has evicted its statistics. After a restart, the first report arrives while the
// previous listener is still draining.
func (h *Holder) KeepNamespaces(namespaces []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.counted, h.removed = h.removed, map[string]bool{} // the report may be older than their pods' last calls
	for _, namespace := range namespaces {
		h.counted[namespace] = true
	}
	h.publishListener()
}

// publishListener updates the cache if the listener has changed. A node without pods has no listener at all.
func (h *Holder) publishListener() {
	var wanted []string
	if len(h.pods) > 0 {
		absent := maps.Clone(h.counted)
		for _, namespace := range h.pods {
			delete(absent, namespace)
		}
		wanted = slices.Sorted(maps.Keys(absent))
	}
	if slices.Equal(wanted, h.published) {
		return
	}
	b := batch.New(h.log)
	if h.published = wanted; len(wanted) == 0 {
		b.Delete(cache.Key{Kind: cache.Listener, Name: resource.SeriesHolderName})
	} else {
		b.Put(cache.Listener, resource.SeriesHolderName, resource.SeriesHolder(wanted))
	}
	b.ApplyTo(h.cache)
}
