package wire_test

import (
	"strings"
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

// The gauge of a server that is no longer called expires, but not the gauge of a connection that has been open for as long.
func TestWireIdleGaugesExpire(t *testing.T) {
	t.Parallel()
	m := newKubeMesh(t, false, "--config-yaml", "{stats_flush_interval: 1s, stats_eviction_interval: 1s}")
	client, database, job := m.addUnnamedPod("client", "client"), m.addUnnamedPod("db-1", "db"), m.addUnnamedPod("job-1", "job")
	database.ServeTCP(m, ":5432", serveEcho)
	job.ServeTCP(m, ":5432", serveEcho)
	formatGauge := func(server string) string {
		return `open_connections{reporter="source",source_namespace="default",source_service="client",destination_namespace="default",` +
			`destination_service="` + server + `",port="5432",protocol="tcp"}`
	}
	awaitExpiry := func(server string) {
		m.envoy.Eventually("the gauge of "+server+" has expired", func() bool { return !strings.Contains(m.readCallMetrics(), formatGauge(server)) })
	}
	held, brief := client.pingEcho(m, m.portOf(database, 5432).String()), client.pingEcho(m, m.portOf(job, 5432).String())
	m.awaitCallMetrics(formatGauge("db")+" 1", formatGauge("job")+" 1")
	_ = brief.Close()
	awaitExpiry("job")
	m.awaitCallMetrics(formatGauge("db") + " 1")
	_ = held.Close()
	awaitExpiry("db")
}
