package handover

import (
	"path/filepath"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/wiretest"
)

// An Envoy that still waits for its configuration has no workers. One that is draining does not count, and one
// without a reachable admin interface blocks nothing.
func TestCheckWorkers(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	path := filepath.Join(dir, "admin.sock")
	bootstrap, err := resource.Bootstrap(resource.BootstrapParams{NodeID: "n1", Cluster: "mesh", XDSSocket: filepath.Join(dir, "xds.sock"), AdminSocket: path})
	if err != nil {
		t.Fatal(err)
	}
	wiretest.NewLab(t).StartEnvoy(wiretest.EnvoyConfig{Bootstrap: bootstrap, AdminSocket: path})
	for name, tt := range map[string]struct {
		envoys  connected
		started bool
	}{
		"starting":           {connected{{Admin: path}}, false},
		"draining":           {connected{{Draining: true}, {Admin: path}}, false},
		"behind":             {connected{{Behind: true}, {Admin: path}}, false},
		"no admin interface": {connected{cache.Envoy{}}, true},
		"missing socket":     {connected{{Admin: path}, {Admin: filepath.Join(dir, "missing.sock")}}, true},
	} {
		if err := CheckWorkers(t.Context(), tt.envoys); (err == nil) != tt.started {
			t.Errorf("%s: got %v, want started: %t", name, err, tt.started)
		}
	}
}
