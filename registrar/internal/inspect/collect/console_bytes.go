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
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// socketCensus assigns the sockets between the applications and Envoy to flows. These sockets carry only the applications' bytes.
type socketCensus struct {
	src *Sources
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
		src: &c.src, open: map[traffic.Flow]int{}, targets: map[netip.AddrPort][]target{},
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
	counters.Calls = census.assignPorts(counters.Calls)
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
	// Envoy's end of each connection is in the pod too. That excludes plaintext, and Envoy's own connections to other pods.
	captured, ends := map[netip.AddrPort]bool{}, map[[2]netip.AddrPort]bool{}
	for _, c := range all {
		ends[[2]netip.AddrPort{c.Local, c.Remote}] = true
		if c.Local.Addr().IsLoopback() {
			captured[c.Remote] = true
		}
	}
	var selected []connection.Open
	var owners []traffic.Sockets
	for _, c := range all {
		switch {
		case c.Local.Addr().IsLoopback() || c.HasMark(capture.ListTLSMarks()...):
		case c.HasListener && ends[[2]netip.AddrPort{c.Remote, c.Local}]:
			flow := traffic.Flow{Service: p.Namespace + "/" + p.Name, Port: strconv.Itoa(int(c.Local.Port()))}
			selected, owners = append(selected, c), append(owners, ensureSockets(s.accepted, flow))
		case captured[c.Local]:
			if flow, ok := s.findFlow(p, c.Remote); ok {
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
func (s *socketCensus) findFlow(p model.Pod, to netip.AddrPort) (traffic.Flow, bool) {
	if _, ok := s.targets[to]; !ok && len(s.open) > 0 {
		s.targets[to] = s.listTargets(to)
	}
	for _, t := range s.targets[to] {
		names := []string{p.ReportedName(), p.Services.Name} // an Envoy of v0.6.0 knows no components
		if t.isHostname {
			names = []string{p.Service.Name, p.ReportedName()}
		}
		for _, name := range names {
			flow := traffic.Flow{Caller: p.Namespace + "/" + name, Service: t.service, Port: strconv.Itoa(int(to.Port()))}
			if s.open[flow] > 0 || t.isAccount && s.open[omitPort(flow)] > 0 {
				return flow, true
			}
		}
	}
	return traffic.Flow{}, false
}

func omitPort(f traffic.Flow) traffic.Flow { return traffic.Flow{Caller: f.Caller, Service: f.Service} }

// listTargets returns the most specific target first.
func (s *socketCensus) listTargets(to netip.AddrPort) (out []target) {
	view, ok := s.src.Kube.LookupAddress(to.Addr())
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

// assignPorts moves the open connections that Envoy counts without a port to the ports of their sockets.
func (s *socketCensus) assignPorts(calls []traffic.Call) []traffic.Call {
	index := map[traffic.Flow]int{}
	for i, c := range calls {
		index[c.Flow] = i
	}
	for _, flow := range slices.SortedFunc(maps.Keys(s.dialed), traffic.Flow.Compare) {
		portless, missing := omitPort(flow), len(s.dialed[flow])-s.open[flow]
		flow.Protocol, portless.Protocol = port.TCP.String(), port.TCP.String()
		from, ok := index[portless]
		if !ok || missing <= 0 {
			continue
		}
		if _, ok := index[flow]; !ok {
			index[flow], calls = len(calls), append(calls, traffic.Call{Flow: flow, Results: map[string]uint64{}})
		}
		moved := min(missing, calls[from].Open)
		calls[from].Open -= moved
		calls[index[flow]].Open += moved
	}
	return slices.DeleteFunc(calls, func(c traffic.Call) bool { return c.Port == "" && c.Open+len(c.Results) == 0 })
}
