package collect

import (
	"fmt"
	"net/netip"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/netpath"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// In a large cluster, check tries a bounded number of healthy pods on the next nodes.
func TestSamplePaths(t *testing.T) {
	t.Parallel()
	var records []model.Endpoint
	for i := range 20_000 {
		ep := newRecord(newPod(fmt.Sprint("c", i), "10.2.0.1"))
		ep.Node, ep.PodName, ep.Service.Name = fmt.Sprintf("node%03d", i%1000), fmt.Sprint("pod-", i), fmt.Sprint("service-", i/2000)
		ep.Metadata, ep.Ports[0].Health = map[string]string{model.ServicesKey: "true"}, model.Healthy
		if ep.Node == "node999" {
			ep.Ports[0].Health = model.Draining
		}
		records = append(records, ep)
	}
	stranger, onlyIPv6, peer := newPod("s", "10.1.0.1"), newPod("v6", "fd00::1"), newPod("p", "10.1.0.2")
	stranger.Namespace, peer.Name = "other", "peer"
	named := newPod("n", "10.1.0.3")
	named.Name, peer.Unnamed = "named", true
	stranger.Services.State, onlyIPv6.Services.State, peer.Services.State = model.ServicesOn, model.ServicesOn, model.ServicesOn
	sampler := pathSampler{self: "node996", sources: []model.Pod{stranger, onlyIPv6, peer, named}, listTargetPorts: func([]netip.Addr) []uint16 { return nil }}
	got := sampler.sample(records)
	if got.Nodes != 998 {
		t.Errorf("%d other nodes", got.Nodes)
	}
	for want, attempts := range map[string][]netpath.Attempt{"default/named 15008": got.ToHostnames, "default/peer 15009": got.ToServices} {
		byNode := map[string]int{}
		for _, a := range attempts {
			if byNode[a.Node]++; fmt.Sprint(a.From, " ", a.Address.Port()) != want {
				t.Errorf("got %+v, want the source and port %q", a, want)
			}
		}
		if fmt.Sprint(byNode) != "map[node000:4 node001:4 node002:4 node003:4 node004:4 node005:4 node997:4 node998:4]" {
			t.Errorf("%q: pods by node: %v", want, byNode)
		}
	}
	sampler.sources = nil
	if got := sampler.sample(records); len(got.ToHostnames)+len(got.ToServices) > 0 {
		t.Errorf("without a source pod: %+v", got)
	}
}

// fixedRegistry is a healthy registry with these records.
type fixedRegistry []model.Endpoint

func (r fixedRegistry) Snapshot() []model.Endpoint { return r }

func (fixedRegistry) Health() error { return nil }

// A caller without IPv4 tests a pod's IPv6 address, and only the ingresses that it can dial.
func TestUseFallbacks(t *testing.T) {
	t.Parallel()
	ep := newRecord(newPod("server", "10.2.0.1"))
	ep.Addresses = append(ep.Addresses, netip.MustParseAddr("fd00::2"))
	toPod := netpath.Attempt{Pod: podName(ep), Address: netip.MustParseAddrPort("10.2.0.1:15008")}
	four := netpath.Attempt{Peer: "west", Address: netip.MustParseAddrPort("192.0.2.1:15443")}
	six := netpath.Attempt{Peer: "west", Address: netip.MustParseAddrPort("[2001:db8::1]:15443")}
	for want, attempts := range map[string][]netpath.Attempt{"[[fd00::2]:15008]": {toPod}, "[[2001:db8::1]:15443]": {four, six}, "[192.0.2.1:15443]": {four}} {
		var got []netip.AddrPort
		for _, a := range (pathDiagnoser{registry: fixedRegistry{ep}}).useFallbacks(newPod("client", "fd00::1"), attempts) {
			got = append(got, a.Address)
		}
		if fmt.Sprint(got) != want {
			t.Errorf("got %v, want %s", got, want)
		}
	}
}

// A failed connection does not count if its pod has lost its record or started to drain in the meantime.
func TestDropDeparted(t *testing.T) {
	t.Parallel()
	var records fixedRegistry
	var attempts []netpath.Attempt
	for i, name := range []string{"running", "draining", "deleted"} {
		ep := newRecord(newPod(name, fmt.Sprint("10.2.0.", i+1)))
		ep.PodName, ep.Node, ep.Ports[0].Health = name, "node2", model.Healthy
		if name == "draining" {
			ep.Ports[0].Health = model.Draining
		}
		if name != "deleted" {
			records = append(records, ep)
		}
		attempts = append(attempts, netpath.Attempt{Pod: podName(ep), Address: netip.AddrPortFrom(ep.Addresses[0], 15008), Result: model.DialRefused})
	}
	if got := (pathDiagnoser{registry: records}).dropDeparted(attempts, servesMeshName); len(got) != 1 || got[0].Pod != "default/running" {
		t.Errorf("got %+v, want only the running pod", got)
	}
}

// check dials a port that the pod serves. With 15009, it dials that port.
func TestSampleTargetPorts(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		node, record model.PortMode
		targetPorts  []uint16
		want         string
	}{
		{model.PortMode15009, model.PortModeOnly15009, []uint16{90}, "[15009]"},
		{model.PortMode15009, model.PortMode15009, []uint16{90}, "[15009]"},
		{model.PortModeTarget, model.PortMode15009, []uint16{90}, "[90]"},
		{model.PortModeTarget, model.PortModeTarget, []uint16{80, 90}, "[90]"},
		{model.PortModeTarget, model.PortModeTarget, nil, "[]"},
	} {
		ep := newRecord(newPod("server", "10.2.0.1"))
		ep.Node, ep.Ports, ep.Metadata = "node2", nil, map[string]string{model.ServicesKey: "closed=80", model.PortModeKey: string(tt.record)}
		client := newPod("client", "10.1.0.1")
		client.Services.State = model.ServicesOn
		sampler := pathSampler{self: "node1", mode: tt.node, sources: []model.Pod{client}, listTargetPorts: func([]netip.Addr) []uint16 { return tt.targetPorts }}
		test := sampler.sample([]model.Endpoint{ep})
		listPorts := func(attempts []netpath.Attempt) (ports []uint16) {
			for _, a := range attempts {
				ports = append(ports, a.Address.Port())
			}
			return ports
		}
		if got := fmt.Sprint(listPorts(test.ToServices)); got != tt.want {
			t.Errorf("%+v: got %s", tt, got)
		}
	}
}
