package collect

import (
	"errors"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/plugins/netns"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/bypass"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// socketCensus assigns the sockets between the applications and Envoy to flows. These sockets carry only the applications' bytes.
type socketCensus struct {
	src           *Sources
	lookupAddress func(netip.Addr) (services.AddressView, bool)
	// open holds Envoy's counts of raw TCP connections, by traffic.Flow.FindPort.
	open map[traffic.Flow]int
	// targets caches listTargets.
	targets map[netip.AddrPort][]target
	// dialed is keyed like open, and accepted by pod and port.
	dialed, accepted map[traffic.Flow]traffic.Sockets
}

// target is a service under which Envoy may count the connections to an address.
type target struct {
	service               string
	isHostname, isAccount bool
}

// addBytes adds the bytes of raw TCP, and the connections by pod, to counters that were read after start.
func (c *Console) addBytes(counters *traffic.Counters, list connection.Lister, start time.Time) error {
	census := socketCensus{
		src: &c.src, lookupAddress: memoize(c.src.Kube.LookupAddress), open: map[traffic.Flow]int{}, targets: map[netip.AddrPort][]target{},
		dialed: map[traffic.Flow]traffic.Sockets{}, accepted: map[traffic.Flow]traffic.Sockets{},
	}
	for _, call := range counters.Calls {
		if call.Open > 0 {
			census.open[call.FindPort()] += call.Open
		}
	}
	for _, p := range bypass.CompactSandboxes(c.src.Pods.Pods()) {
		// A sample without one pod would count all bytes of its connections again in the next sample.
		if err := census.addPod(p, list); err != nil && !errors.Is(err, netns.ErrGone) {
			return err
		}
	}
	c.sent.Measure(counters.Calls, census.dialed, start)
	counters.OpenByPod = []traffic.Call{}
	for _, flow := range slices.SortedFunc(maps.Keys(census.accepted), traffic.Flow.Compare) {
		call := traffic.Call{Flow: flow, Open: len(census.accepted[flow])}
		call.Protocol = port.TCP.String()
		counters.OpenByPod = append(counters.OpenByPod, call)
	}
	c.received.Measure(counters.OpenByPod, census.accepted, start)
	return nil
}

func (s *socketCensus) addPod(p model.Pod, list connection.Lister) error {
	all, err := list(p.Netns)
	if err != nil {
		return err
	}
	// The other end of a captured connection is in the pod too, at one of Envoy's listeners.
	listeners := map[netip.AddrPort][]uint16{}
	for _, c := range all {
		if c.Local.Addr().IsLoopback() && c.HasListener {
			listeners[c.Remote] = append(listeners[c.Remote], c.Local.Port())
		}
	}
	var selected []connection.Open
	var owners []traffic.Sockets
	for _, c := range all {
		switch {
		case c.Local.Addr().IsLoopback() || c.HasListener || c.HasMark(capture.ListTLSMarks()...):
		case slices.Contains(p.Addresses, c.Remote.Addr()) && c.Remote.Port() != port.MeshInbound: // Envoy delivers from inside the pod
			flow := traffic.Flow{Service: p.Namespace + "/" + p.Name, Port: strconv.Itoa(int(c.Remote.Port()))}
			selected, owners = append(selected, c), append(owners, ensureSockets(s.accepted, flow))
		case listeners[c.Local] != nil && !c.HasMark(capture.ListEnvoyMarks()...):
			if flow, ok := s.findFlow(p, c.Remote, listeners[c.Local]); ok {
				selected, owners = append(selected, c), append(owners, ensureSockets(s.dialed, flow))
			}
		}
	}
	if len(selected) == 0 {
		return nil
	}
	counts, err := connection.CountBytes(p.Netns, selected)
	for i, c := range selected {
		id := c.ID()
		if bytes, isOpen := counts[id]; isOpen {
			owners[i][string(id[:])] = bytes
		}
	}
	return err
}

func ensureSockets(all map[traffic.Flow]traffic.Sockets, flow traffic.Flow) traffic.Sockets {
	if all[flow] == nil {
		all[flow] = traffic.Sockets{}
	}
	return all[flow]
}

// findFlow returns the key in dialed for a pod's connection to an address, and false if Envoy has no such raw TCP connection.
// listeners are the ports at which Envoy has accepted connections from the same source port.
func (s *socketCensus) findFlow(p model.Pod, to netip.AddrPort, listeners []uint16) (traffic.Flow, bool) {
	if _, ok := s.targets[to]; !ok && len(s.open) > 0 {
		s.targets[to] = s.listTargets(to)
	}
	for _, t := range s.targets[to] {
		if !slices.ContainsFunc(listeners, func(number uint16) bool { return (number == port.ServicesPod) == t.isAccount }) {
			continue // a headless Service's port can have connections from before it became HTTP
		}
		names := []string{p.ReportedName(), p.Services.Name} // an Envoy of v0.6.0 knows no components
		if t.isHostname {
			names = []string{p.Service.Name, p.ReportedName()}
		}
		for _, name := range names {
			flow := traffic.Flow{Caller: p.Namespace + "/" + name, Service: t.service, Port: strconv.Itoa(int(to.Port()))}
			if s.open[flow] > 0 {
				return flow, true
			}
		}
	}
	return traffic.Flow{}, false
}

// listTargets returns the most specific target first.
func (s *socketCensus) listTargets(to netip.AddrPort) (out []target) {
	view, ok := s.lookupAddress(to.Addr())
	switch {
	case ok && view.Service != nil:
		return []target{{service: view.Service.Key.String()}}
	case ok:
		if p, ok := view.FindPort(to.Port()); ok && p.IsHTTP() { // other protocols on such a port count under its Service too
			out = append(out, target{service: p.Service.String()})
		}
		return append(out, target{service: explain.FormatAccount(view.Identity), isAccount: true})
	}
	if service, _, ok := s.src.Mesh.FindRefusingPort(to); ok {
		name, _, _ := strings.Cut(service.Whole().String(), "@") // the metrics omit the mesh of an imported service
		return []target{{service: name, isHostname: true}}
	}
	return nil
}
