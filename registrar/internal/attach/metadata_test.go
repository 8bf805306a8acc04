package attach

import (
	"fmt"
	"maps"
	"testing"

	endpointv1 "github.com/portolan-mesh/portolan/api/endpoint/v1"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// The record of a pod has its hostname and the meshes that may call it beside its subset keys, unless
// these are as many as a record can have.
func TestMetadataOf(t *testing.T) {
	t.Parallel()
	full := map[string]string{}
	for i := range endpointv1.MaxMetadata {
		full[fmt.Sprint("key-", i)] = "v"
	}
	version := map[string]string{"version": "v2"}
	for _, tt := range []struct {
		pod  model.Pod
		want map[string]string
	}{
		{model.Pod{Metadata: version}, version},
		{model.Pod{Hostname: "db-0"}, map[string]string{"pod": "db-0"}},
		{model.Pod{Metadata: version, Hostname: "db-0"}, map[string]string{"pod": "db-0", "version": "v2"}},
		{model.Pod{Metadata: version, ExportTo: []string{"mesh-b", "mesh-c"}}, map[string]string{"aether.io/export-to": "mesh-b,mesh-c", "version": "v2"}},
		{model.Pod{Hostname: "db-0", ExportTo: []string{"mesh-b"}}, map[string]string{"aether.io/export-to": "mesh-b", "pod": "db-0"}},
		{model.Pod{Metadata: full, Hostname: "db-0", ExportTo: []string{"mesh-b"}}, full},
	} {
		if got := metadataOf(tt.pod); !maps.Equal(got, tt.want) {
			t.Errorf("%+v: got %v", tt.pod, got)
		}
	}
	if len(version) != 1 {
		t.Errorf("the pod's own keys have changed: %v", version)
	}
}
