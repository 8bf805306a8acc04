package wire_test

import (
	"path/filepath"
	"strings"
	"testing"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resourcetest"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/wiretest"
)

// Envoy rejects the bootstrap if it cannot load the module.
func TestEnvoyNeedsModule(t *testing.T) {
	t.Parallel()
	params := resourcetest.BootstrapParams()
	params.ModulePath = filepath.Join(t.TempDir(), "missing.so")
	config, err := resource.Bootstrap(params)
	if err != nil {
		t.Fatal(err)
	}
	if out, err := wiretest.ValidateConfig(t, config); err == nil || !strings.Contains(out, params.ModulePath) {
		t.Errorf("got %v, want an error that names the file:\n%s", err, out)
	}
}

// A resource finds the loaded module by its name, although no file has that name, and Envoy has no search path.
func TestWireModuleByName(t *testing.T) {
	t.Parallel()
	const text = `{"name": "named", "transport_socket": {"name": "module", "typed_config": {
		"@type": "type.googleapis.com/envoy.extensions.transport_sockets.dynamic_modules.v3.DynamicModuleTransportSocket",
		"dynamic_module_config": {"name": "portolan", "do_not_close": true}, "transport_socket_name": "endpoint"}}}`
	cluster := new(clusterv3.Cluster)
	if err := protojson.Unmarshal([]byte(text), cluster); err != nil {
		t.Fatal(err)
	}
	m := newMesh(t)
	m.xds.Set(cluster)
	m.xds.Sync()
	if nacks := m.xds.NACKs(); len(nacks) > 0 || !strings.Contains(m.envoy.Get("/config_dump?resource=dynamic_active_clusters"), `"named"`) {
		t.Errorf("Envoy lacks the cluster, and has rejected %q", nacks)
	}
}
