package daemon

import (
	"context"
	"net/netip"
	"sync/atomic"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/registrar/internal/fairshare"
	"github.com/portolan-mesh/portolan/registrar/internal/host/tcpcheck"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/podnet"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/unreachable"
)

// refuseUnreachable refuses connections to the pod IPs and services that do not respond, until ctx is canceled.
func (d *daemon) refuseUnreachable(ctx context.Context) {
	unreachable.Run(ctx, unreachable.Config{
		Log: d.componentLogger("connections"), ListPods: d.pods.Pods, Report: d.refusals.set, Losses: &d.refusals.losses,
		FindDestination: func(at netip.AddrPort) unreachable.Destination { return findDestination(d.publisher, at) },
		NewNetwork: func(netns string) unreachable.Network {
			return &callerNetwork{connection.DialMonitor{Path: netns, OwnMarks: capture.ListMeshMarks()}, d.capture}
		},
	})
}

func findDestination(p *publisher.Publisher, at netip.AddrPort) unreachable.Destination {
	if service, upstreams, ok := p.FindUpstreams(at); ok {
		return unreachable.Destination{Service: service, Upstreams: upstreams}
	}
	if v, ok := p.Kube().LookupAddress(at.Addr()); ok && v.Service == nil {
		return unreachable.Destination{Upstreams: []model.Upstream{{To: at, PodUID: v.Pod.UID, IsPodIP: true, IsMarked: at.Port() != port.ServicesInbound}}}
	}
	return unreachable.Destination{}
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
	capture podnet.Capture
}

// ListStalled implements unreachable.Network. HTTP calls to a service cause no refusal, because their clients get a response.
func (n *callerNetwork) ListStalled() (stalls []unreachable.Stall, err error) {
	dials, err := n.DialMonitor.ListStalled()
	for _, dial := range dials {
		s := unreachable.Stall{
			To:         dial.To,
			ForPodIP:   dial.Mark == capture.PodTLSMark || dial.Mark == capture.Mark && dial.To.Port() == port.ServicesInbound,
			ForService: !dial.IsHTTP && (dial.Mark == capture.ServiceTLSMark || dial.Mark == capture.Mark || dial.To.Port() == port.MeshInbound),
		}
		if s.ForPodIP || s.ForService {
			stalls = append(stalls, s)
		}
	}
	return stalls, err
}

// ListDialed implements unreachable.Network. The listener for the HTTP ports of Services also carries raw TCP.
func (n *callerNetwork) ListDialed() ([]netip.AddrPort, error) {
	return n.ListRedirected(port.MeshTCP, port.ServicesTCP, port.ServicesHTTP)
}

// IsSilent implements unreachable.Network.
func (n *callerNetwork) IsSilent(ctx context.Context, u model.Upstream) bool {
	return tcpcheck.IsSilent(ctx, n.Path, u)
}

// Refuse implements unreachable.Network.
func (n *callerNetwork) Refuse(pod model.Pod, addresses []netip.AddrPort) error {
	cfg := capture.Config{ExcludePorts: pod.ExcludePorts, ExcludeRanges: pod.ExcludeRanges}
	if !pod.Unnamed {
		cfg.VIPRanges = n.capture.VIPRanges
	}
	if pod.Services.State == model.ServicesOn {
		cfg.ServicePrograms = n.capture.Destinations.Programs()
	}
	return capture.RefuseUnreachable(n.Path, cfg, addresses)
}
