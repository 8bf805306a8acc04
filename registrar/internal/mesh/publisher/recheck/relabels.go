package recheck

import (
	"maps"
	"strconv"
	"sync"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/mesh/registry"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Relabels follows model.RelabeledKey in the records of all nodes. The zero value is ready, and safe for concurrent use.
type Relabels struct {
	mu       sync.Mutex
	isSynced bool
	// values holds the key's value by the record's UID, for the records that have the key.
	values map[string]string
	// recent holds until when a pod's change is recent. The pods have no UID.
	recent map[model.PodRef]time.Time
}

// OnRegistry applies one event of the registry's watch.
func (r *Relabels) OnRegistry(e registry.Event) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.isSynced = r.isSynced || e.Kind == registry.Complete
	value := e.Endpoint.Metadata[model.RelabeledKey]
	if value == "" {
		delete(r.values, e.UID)
		return
	}
	if r.values == nil {
		r.values, r.recent = map[string]string{}, map[model.PodRef]time.Time{}
	}
	// Only the first list depends on the other node's clock.
	seconds, _ := strconv.ParseInt(value, 10, 64)
	if value != r.values[e.UID] && (r.isSynced || time.Since(time.Unix(seconds, 0)) < model.MissedChangeTimeout) {
		r.recent[model.PodRef{Namespace: e.Endpoint.Service.Namespace, Name: e.Endpoint.PodName}] = time.Now().Add(model.PolicyChangeTimeout)
	}
	r.values[e.UID] = value
}

// listRecent returns the pods whose labels have changed recently.
func (r *Relabels) listRecent() map[model.PodRef]time.Time {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	maps.DeleteFunc(r.recent, func(_ model.PodRef, until time.Time) bool { return !now.Before(until) })
	return maps.Clone(r.recent)
}

// chooseByLabels returns the clusters with one of these pods.
func chooseByLabels(relabeled map[model.PodRef]time.Time, clusters []model.PooledCluster) map[string]bool {
	chosen := map[string]bool{}
	for _, cluster := range clusters {
		for _, p := range cluster.Pods {
			if _, ok := relabeled[model.PodRef{Namespace: p.Namespace, Name: p.Name}]; ok {
				chosen[cluster.Name] = true
			}
		}
	}
	return chosen
}
