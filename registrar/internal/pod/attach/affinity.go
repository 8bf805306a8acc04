package attach

import (
	"context"
	"maps"

	endpointv1 "github.com/portolan-mesh/portolan/api/endpoint/v1"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// addAffinity returns the metadata with model.AffinityKey, if it applies and there is room for it. The caller holds table.mu.
func (a *attachment) addAffinity(metadata map[string]string) map[string]string {
	if !a.announced || !a.pod.Services.AcceptsAffinity || len(metadata) >= endpointv1.MaxMetadata {
		return metadata
	}
	out := map[string]string{model.AffinityKey: "true"}
	maps.Copy(out, metadata)
	return out
}

// acceptAffinity announces that a pod from an earlier release accepts the calls to Services with session affinity. Callers
// switch to mutual TLS when they see that, so Envoy must have this release's listeners first.
func (t transition) acceptAffinity(ctx context.Context) error {
	if err := t.confirmListeners(ctx); err != nil {
		return err
	}
	err := t.updateAndStore(func(a *attachment) { a.pod.Services.AcceptsAffinity = true })
	t.endpoints.publish(ctx, t.key)
	return err
}
