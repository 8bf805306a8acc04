package collect

import (
	"testing"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// explain assigns a pod outside the mesh to the service that the pod would join.
func TestServiceOfWorkload(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		annotations map[string]string
		want        string
	}{
		{nil, "account"},
		{map[string]string{annotation.KeyService: "Payments\n"}, "payments"},
		{map[string]string{annotation.KeyService: "Payments", annotation.KeyManaged: "false", annotation.KeyPorts: "x"}, "payments"},
	} {
		if got := serviceOfWorkload(model.Workload{Account: "account", Annotations: tt.annotations}); got.Name != tt.want {
			t.Errorf("%q: got %q, want %q", tt.annotations, got.Name, tt.want)
		}
	}
}
