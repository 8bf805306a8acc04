package daemon

import (
	"context"
	"net/netip"
	"sync/atomic"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/registrar/internal/fairshare"
	"github.com/portolan-mesh/portolan/registrar/internal/host/destinations"
	"github.com/portolan-mesh/portolan/registrar/internal/host/tcpcheck"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/unreachable"
)

// refuseUnreachable refuses connections to the pod IPs that do not respond, until ctx is canceled.
func (d *daemon) refuseUnreachable(ctx context.Context) {
	unreachable.Run(ctx, unreachable.Config{
		Log: d.componentLogger("connections"), ListPods: d.pods.Pods, Report: d.refusals.set, Losses: &d.refusals.losses,
		FindOwner: func(address netip.Addr) (model.PodRef, bool) {
			v, ok := d.publisher.Kube().LookupAddress(address)
			return v.Pod, ok && v.Service == nil
		},
		NewNetwork: func(netns string) unreachable.Network {
			return &callerNetwork{connection.DialMonitor{Path: netns, Selects: isPodCall}, d.capture.Destinations}
		},
	})
}

// isPodCall reports whether a socket may carry a call to a pod IP. At port 15009, calls to Services look the same.
func isPodCall(number uint16, mark uint32) bool {
	return mark == capture.PodTLSMark || mark == capture.Mark && number == port.ServicesInbound
}

// currentRefusals holds the latest report of unreachable.Run for the diagnostics. It is safe for concurrent use.
type currentRefusals struct {
	latest atomic.Pointer[[]unreachable.Refusal]
	losses fairshare.Losses
}

func (r *currentRefusals) set(all []unreachable.Refusal) { r.latest.Store(&all) }

func (r *currentRefusals) list() []unreachable.Refusal {
	if all := r.latest.Load(); all != nil {
		return *all
	}
	return nil
}

// callerNetwork implements unreachable.Network.
type callerNetwork struct {
	connection.DialMonitor
	table *destinations.Table
}

// Probe implements unreachable.Network.
func (n *callerNetwork) Probe(ctx context.Context, to netip.AddrPort) model.DialResult {
	result, _ := tcpcheck.ConnectOnce(ctx, n.Path, to) // after an error, the result is DialUnknown
	return result
}

// Refuse implements unreachable.Network.
func (n *callerNetwork) Refuse(pod model.Pod, addresses []netip.AddrPort) error {
	cfg := capture.Config{ExcludePorts: pod.ExcludePorts, ExcludeRanges: pod.ExcludeRanges, ServicePrograms: n.table.Programs()}
	return capture.RefuseUnreachable(n.Path, cfg, addresses)
}
