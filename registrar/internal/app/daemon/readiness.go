package daemon

import (
	"log/slog"
	"net/netip"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/host/listen"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/attach"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/readiness"
)

// listenTables implements attach.Readiness with the readiness watcher.
type listenTables struct {
	*readiness.Watcher
	log *slog.Logger
	// targetPorts returns the ports to which Kubernetes Services send connections for these pod addresses.
	targetPorts func([]netip.Addr) []uint16
}

// openTable opens the listen table of a pod's network namespace.
func openTable(netns, ifname string) (readiness.Table, error) { return listen.Open(netns, ifname) }

// Watch implements attach.Readiness. While a table cannot be read, the last known state is kept.
func (l listenTables) Watch(pod model.Pod, readyFor func() time.Duration, fn func(attach.PortState)) error {
	spec := readiness.Spec{
		Netns: pod.Netns, Interface: pod.Key.IfName, Addresses: pod.Own(), Hops: pod.Hops, ReadyFor: readyFor, Inbound: len(pod.Ports) > 0,
		Unnamed: pod.Unnamed, Since: pod.Since, OnDemandPorts: pod.OnDemandPorts,
	}
	if pod.Services.HasListeners() {
		spec.ServicePorts = func() []uint16 { return slices.Concat(pod.Services.ContainerPorts, l.targetPorts(pod.Addresses)) }
	}
	for _, p := range pod.Ports {
		spec.Ports = append(spec.Ports, p.Number)
	}
	return l.Watcher.Watch(pod.Key, spec, func(s readiness.State) {
		if s.Err != nil {
			l.log.Warn("cannot read a pod's listen table", "attachment", pod.Key.String(), "error", s.Err)
			return
		}
		out := attach.PortState{
			Inbound: s.Inbound, OutboundHTTP: s.OutboundHTTP, OutboundTCP: s.OutboundTCP, Listening: s.Listening, Hops: s.Hops,
			ServiceListeners: s.ServiceListeners, Closed: s.Closed, AssumesOpen: s.AssumesOpen, Listeners: s.Listeners,
			MarkedPortUsed: s.MarkedPortUsed,
		}
		for _, m := range s.Misbound {
			out.Misbound = append(out.Misbound, m.String())
		}
		fn(out)
	})
}
