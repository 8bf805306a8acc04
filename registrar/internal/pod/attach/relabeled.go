package attach

import (
	"maps"
	"strconv"

	endpointv1 "github.com/portolan-mesh/portolan/api/endpoint/v1"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// addRelabeled returns the metadata with model.RelabeledKey, if the pod needs it and there is room. The caller holds table.mu.
func (a *attachment) addRelabeled(metadata map[string]string) map[string]string {
	if a.workload == nil || a.workload.Relabeled.IsZero() || len(metadata) >= endpointv1.MaxMetadata {
		return metadata
	}
	out := map[string]string{model.RelabeledKey: strconv.FormatInt(a.workload.Relabeled.Unix(), 10)}
	maps.Copy(out, metadata)
	return out
}
