package wire_test

import (
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/admin"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
)

// Envoy stops the holder like any other listener, although it has no socket. A handover waits for that.
func TestWireSeriesHolderStops(t *testing.T) {
	t.Parallel()
	m := newMesh(t)
	m.xds.Set(resource.SeriesHolder([]string{"ops", "shop"}))
	m.xds.Sync()
	m.envoy.AwaitWorkers()
	m.envoy.Eventually("the holder is active", func() bool { return m.envoy.Stat("listener_manager.total_listeners_active") == 1 })
	if err := admin.Socket(m.envoy.AdminSocket).Post(t.Context(), "/drain_listeners"); err != nil {
		t.Fatal(err)
	}
	m.envoy.Eventually("the holder has stopped", func() bool { return m.envoy.Stat("listener_manager.listener_stopped") == 1 })
}
