package node

import (
	"net"
	"testing"

	"github.com/containernetworking/plugins/pkg/ns"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
)

// callerScene is a single machine with a server that has a mesh hostname.
type callerScene struct {
	node   *node.Node
	server *node.Pod
}

// Calls to a mesh hostname leave from the caller's pod.
func TestHostnameCallers(t *testing.T) {
	s := callerScene{node: startNode(t, node.Options{})}
	s.server = addPod(t, s.node, multiPort("payments-1"))
	waitHealthy(t, s.node, 8080, 1)
	waitHealthy(t, s.node, 5432, 1)
	t.Run("own address", s.checkOwnAddress)
	t.Run("itself", func(t *testing.T) { s.wantServed(t, s.server, true) })
	t.Run("invalid packets", s.checkInvalidPackets)
	t.Run("without IPv4", s.checkOtherFamily)
	t.Run("deleted caller", s.checkDeletedCaller)
}

// addCaller adds a pod. All callers have the same identity.
func (s callerScene) addCaller(t *testing.T, name string, withoutIPv4 bool) *node.Pod {
	t.Helper()
	spec := node.PodSpec{Name: name, WithoutIPv4: withoutIPv4, Annotations: map[string]string{annotation.KeyService: "web", annotation.KeyPorts: "none"}}
	if withoutIPv4 {
		spec.ResolvConf = "nameserver 2001:db8::53\n" // mesh DNS captures the query
	}
	return addPod(t, s.node, spec)
}

// wantServed checks whether the first request and the first raw TCP connection from a pod reach the server.
func (s callerScene) wantServed(t *testing.T, from *node.Pod, want bool) {
	t.Helper()
	const host = "payments.aether.internal"
	found, err := from.Lookup(t.Context(), map[bool]string{false: "-type=A", true: "-type=AAAA"}[from.Spec.WithoutIPv4], host)
	if err != nil || len(found.Addresses) == 0 {
		t.Fatalf("look up %s: %+v (%v)", host, found, err)
	}
	got := httpCall{from: from, address: net.JoinHostPort(found.Addresses[0], "8080"), host: host}.open(t)()
	_, err = probeTCP(t.Context(), from, net.JoinHostPort(found.Addresses[0], "5432"))
	if (got == "payments-1:8080") != want || (err == nil) != want {
		t.Errorf("%s: the request got %q, and raw TCP the error %v; want them served: %t", from.Spec.Name, got, err, want)
	}
}

// checkOwnAddress checks that a rule for one caller's address stops that caller, which cannot use the connections of its replica.
func (s callerScene) checkOwnAddress(t *testing.T) {
	allowed, denied := s.addCaller(t, "allowed", false), s.addCaller(t, "denied", false)
	defer blockConnections(t, s.server, "ip saddr "+denied.IP().String(), "reject with tcp reset").remove(t)
	for range 4 { // each of Envoy's workers has its own pools
		s.wantServed(t, allowed, true)
		s.wantServed(t, denied, false)
	}
}

// checkInvalidPackets checks that a connection survives packets that conntrack finds invalid in both pods. Neither pod translates
// them, so they provoke no reset.
func (s callerScene) checkInvalidPackets(t *testing.T) {
	caller := s.addCaller(t, "untracked", false)
	found, err := caller.Lookup(t.Context(), "payments.aether.internal")
	must(t, err)
	stream := holdTCP(t, caller, net.JoinHostPort(found.Addresses[0], "5432"))
	var filter netlink.ConntrackFilter
	must(t, filter.AddProtocol(unix.IPPROTO_TCP))
	must(t, filter.AddPort(netlink.ConntrackOrigDstPort, port.MeshInbound))
	for _, p := range []*node.Pod{caller, s.server} {
		inPod(t, p, "sysctl", "-w", "net.netfilter.nf_conntrack_tcp_loose=0")
		invalid := addPacketRule(t, p, "invalid", "input priority -200", "ct state invalid counter")
		must(t, ns.WithNetNSPath(p.Netns, func(ns.NetNS) error {
			_, err := netlink.ConntrackDeleteFilters(netlink.ConntrackTable, unix.AF_INET, &filter)
			return err
		}))
		stream.mustExchange(t)
		stream.mustExchange(t)
		if invalid.countPackets(t) == 0 {
			t.Errorf("%s got no invalid packet", p.Spec.Name)
		}
	}
}

// checkOtherFamily checks that a caller without IPv4 reaches a server whose primary address is IPv4, although Envoy already knows
// that server. A caller with both families then tries both.
func (s callerScene) checkOtherFamily(t *testing.T) {
	six, both := s.addCaller(t, "six", true), s.addCaller(t, "both", false)
	s.wantServed(t, six, true)
	defer blockConnections(t, s.server, "meta nfproto ipv6", "reject with tcp reset").remove(t)
	s.wantServed(t, both, true)
	must(t, six.Delete(t.Context()))
}

// checkDeletedCaller checks that DEL closes a caller's pooled connections, with and without a registrar.
func (s callerScene) checkDeletedCaller(t *testing.T) {
	callers := []*node.Pod{s.addCaller(t, "first", false), s.addCaller(t, "second", false)}
	for _, caller := range callers {
		s.wantServed(t, caller, true)
		wantConnections(t, s.server, port.MeshInbound, caller)
		must(t, caller.Delete(t.Context()))
		wantNoConnections(t, s.server, port.MeshInbound, caller)
		if caller == callers[0] {
			must(t, s.node.Registrar.Kill())
		}
	}
}
