package daemon

import (
	"context"
	"slices"
	"time"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/service/accesslog/v3"

	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/handover"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/inbound"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/revoke"
	"github.com/portolan-mesh/portolan/registrar/internal/sleep"
)

// initRevoker creates the component that resets the mesh connections of revoked callers.
func (d *daemon) initRevoker() error {
	cfg := revoke.Config{
		TrustDomain: d.cfg.Mesh.TrustDomain, FindPod: d.publisher.FindPod, Reset: connection.ResetOne, Block: inbound.Block,
		IsServed: publisher.Chains{Publisher: d.publisher}.IsServed, OnOpen: d.callers.RecordOpen, Log: d.componentLogger("revoke"), Now: time.Now,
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
	calls := resource.ParseOpenCalls(m)
	if len(calls) > 0 && slices.Contains(d.cache.ListDraining(), resource.AdminSocket(m.GetIdentifier().GetNode())) {
		for i := range calls {
			calls[i].InOldEnvoy = true
		}
	}
	d.revoker.Review(calls)
}

// revokeInOldEnvoys ends the access that no report of an old Envoy shows, until ctx is canceled.
func revokeInOldEnvoys(ctx context.Context, d *daemon) {
	const interval = 10 * time.Second
	chains := publisher.Chains{Publisher: d.publisher}
	ingress := revoke.IngressGuard{
		List: func() ([]connection.Open, error) { return connection.List(handover.NodeNetns) },
		Reset: func(selected []connection.Open) (int, error) {
			return connection.ResetAll(handover.NodeNetns, selected)
		},
		FindUse: chains.FindCleartextUse, Log: d.componentLogger("revoke"),
	}
	for sleep.For(ctx, interval) {
		hasOld := len(d.cache.ListDraining()) > 0
		chains.CloseWithdrawn(hasOld)
		if err := ingress.Review(hasOld && chains.HasCleartextIngress(), time.Now()); err != nil {
			ingress.Log.Warn("cannot reset the connections of former callers without TLS", "error", err, "hint", "stop the node's old Envoy")
		}
	}
}
