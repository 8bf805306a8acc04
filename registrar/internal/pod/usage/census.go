package usage

import (
	"net/netip"
	"slices"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// podSockets holds the connections that Envoy has accepted in a pod.
type podSockets struct {
	pod model.Pod
	// outbound are the pod's own connections. foreign are its inbound connections, except those from the addresses of the
	// node's other pods, which count for their callers.
	outbound, foreign []connection.Accepted
	inbound, stalled  int
	// http counts the outbound connections to HTTP ports, and fullest those of the outbound listener that has the most.
	http, fullest int
	// unread counts the former whose request waits for a worker.
	unread int
}

// takeCensus returns the connections of each pod. It takes milliseconds for each pod that has new ones.
func (c *Config) takeCensus() []podSockets { return c.takeCensusOf(c.ListPods()) }

func (c *Config) takeCensusOf(pods []model.Pod) []podSockets {
	local := map[netip.Addr]bool{}
	for _, p := range pods {
		for _, address := range p.Addresses {
			local[address] = true
		}
	}
	var out []podSockets
	for _, p := range pods {
		if slices.ContainsFunc(out, func(s podSockets) bool { return s.pod.Key.ContainerID == p.Key.ContainerID }) {
			continue // another interface in the same network namespace
		}
		outbound, inbound := listPorts(p)
		found, err := c.ListAccepted(p.Netns, slices.Concat(outbound, inbound))
		if err != nil { // expected while a pod is deleted
			c.Log.Debug("cannot count a pod's connections", "pod", p.Namespace+"/"+p.Name, "error", err)
		}
		out = append(out, classifySockets(p, found, local))
	}
	return out
}

// selectSockets returns a configuration whose census has only the selected connections.
func (c *Config) selectSockets(selects func(connection.Open) bool) *Config {
	out := *c
	out.ListAccepted = func(netns string, ports []uint16) ([]connection.Accepted, error) {
		found, err := c.ListAccepted(netns, ports)
		return slices.DeleteFunc(found, func(a connection.Accepted) bool { return !selects(a.Open) }), err
	}
	return &out
}

// listPorts returns the ports on which Envoy listens in the pod. The application may use the mesh's other ports.
func listPorts(p model.Pod) (outbound, inbound []uint16) {
	if !p.Unnamed {
		outbound, inbound = []uint16{port.MeshHTTP, port.MeshTCP}, []uint16{port.MeshInbound}
	}
	if !p.Services.HasListeners() {
		return outbound, inbound
	}
	if p.Unnamed && p.Services.Exported {
		inbound = append(inbound, port.MeshInbound)
	}
	if p.Services.Marked {
		inbound = append(inbound, port.ServicesMarked)
	}
	if !p.Services.OnlyMarked {
		inbound = append(inbound, port.ServicesInbound)
	}
	return append(outbound, port.ServicesHTTP, port.ServicesTCP, port.ServicesPod), inbound
}

func classifySockets(p model.Pod, found []connection.Accepted, local map[netip.Addr]bool) podSockets {
	s, byPort := podSockets{pod: p}, map[uint16]int{}
	outbound, _ := listPorts(p)
	for _, c := range found {
		if c.IsStalled {
			s.stalled++
		}
		if number := c.Local.Port(); slices.Contains(outbound, number) {
			byPort[number]++
			if (number == port.MeshHTTP || number == port.ServicesHTTP) && c.HasUnread && !c.IsStalled {
				s.unread++
			}
			s.outbound, s.fullest = append(s.outbound, c), max(s.fullest, byPort[number])
			continue
		}
		s.inbound++
		if !local[c.Remote.Addr()] {
			s.foreign = append(s.foreign, c)
		}
	}
	s.http = byPort[port.MeshHTTP] + byPort[port.ServicesHTTP]
	return s
}
