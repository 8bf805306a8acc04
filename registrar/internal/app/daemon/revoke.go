package daemon

import (
	"time"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/service/accesslog/v3"

	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/inbound"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/revoke"
)

// initRevoker creates the component that resets the mesh connections of revoked callers.
func (d *daemon) initRevoker() error {
	cfg := revoke.Config{
		TrustDomain: d.cfg.Mesh.TrustDomain, FindPod: d.publisher.FindPod, Reset: connection.ResetOne, Block: inbound.Block,
		OnOpen: d.callers.RecordOpen, Log: d.componentLogger("revoke"), Now: time.Now,
	}
	if d.cluster != nil {
		cfg.Reporter = d.cluster.reporter
	}
	d.revoker = revoke.New(cfg)
	return nil
}

// receiveAccessLogs handles a message with reports of open calls, or with records of completed calls.
func (d *daemon) receiveAccessLogs(m *accesslogv3.StreamAccessLogsMessage) {
	d.records.receive(m)
	d.revoker.Review(resource.ParseOpenCalls(m))
}
