package wire_test

import (
	"net/http"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resourcetest"
)

// exportService replaces the server's exports with HTTP ports of a Kubernetes Service. targets has the target of each port.
func (m accessMesh) exportService(targets map[uint16]uint16) {
	m.Helper()
	m.server.spec.Exports = nil
	for number, target := range targets {
		m.server.spec.Exports = append(m.server.spec.Exports, resourcetest.NewKubeExport(number, target, port.HTTP))
	}
	m.setListeners(m.server)
	m.setRule("*=anyone")
	m.envoy.Eventually("the removed chains have drained", func() bool { return m.envoy.Stat("listener_manager.total_filter_chains_draining") == 0 })
}

// newServiceClient returns a client of mesh-b for a port of that Service.
func (m accessMesh) newServiceClient(number uint16) *http.Client {
	sni := resourcetest.NewKubeExport(number, 0, port.HTTP).Kube.Service.ExportServerName(number, "mesh-b", domain)
	return m.newTLSClient(peerID(cliPath), m.portOf(m.server, resource.InboundPort), sni, false)
}

// A peer has one limit for a target port, however many ports of a Service lead to it. The bucket refills meanwhile, so the
// upper bound allows for the time that has passed.
func TestWireExportedPortsShareLimit(t *testing.T) {
	t.Parallel()
	m := newAccessMesh(t, "--drain-time-s", "1")
	m.addServer()
	m.serveEchoes(8080, 9090)
	m.exportService(map[uint16]uint16{80: 8080, 81: 8080, 82: 8080, 90: 9090})
	m.setLimits("8080=5", "")
	m.setRule("*=anyone")
	total, start := 0, time.Now()
	for _, number := range []uint16{80, 81, 82} {
		passed, _ := m.sendUntilLimited(m.newServiceClient(number))
		total += passed
	}
	if total < 5 || float64(total) > 5*(1+time.Since(start).Seconds()) {
		t.Errorf("%d requests passed with a limit of 5", total)
	}
	other := m.newServiceClient(90)
	checkAlways(t, "another target port", "9090", func() string { return describeCall(other, guardedName) })
}

// A pooled connection leaves a shared chain when its Service port gets another target, or is no longer exported by the pod.
// The response to its next request tells it to.
func TestWireExportLeavesSharedChain(t *testing.T) {
	t.Parallel()
	m := newAccessMesh(t, "--drain-time-s", "1")
	m.addServer()
	m.serveEchoes(8080, 9090)
	clients := []*http.Client{m.newServiceClient(80), m.newServiceClient(81), m.newServiceClient(82)}
	for _, step := range []struct {
		targets map[uint16]uint16
		want    []string
	}{
		{map[uint16]uint16{80: 8080, 81: 8080, 82: 8080}, []string{"8080", "8080", "8080"}},
		{map[uint16]uint16{80: 8080, 81: 9090, 82: 8080}, []string{"8080", "9090", "8080"}},
		{map[uint16]uint16{80: 8080, 81: 9090}, []string{"8080", "9090", closed}},
	} {
		m.exportService(step.targets)
		for i, c := range clients {
			describeCall(c, guardedName)
			if got := describeCall(c, guardedName); got != step.want[i] {
				t.Errorf("%v, port %d: got %s, want %s", step.targets, 80+i, got, step.want[i])
			}
		}
	}
}
