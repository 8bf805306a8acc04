package wiretest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"

	"github.com/vishvananda/netlink"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/plugins/capture"
)

// Lab is a node: a namespace with a bridge, to which pods are attached. Envoy runs
// in it.
type Lab struct {
	// Node is the node's namespace.
	Node *Namespace
	tb   testing.TB
	next int
}

// Pod is one pod's namespace, attached to the node's bridge.
type Pod struct {
	*Namespace
	// Addr and Addr6 are the pod's addresses.
	Addr, Addr6 netip.Addr
}

// NewLab creates a node.
func NewLab(tb testing.TB) *Lab {
	tb.Helper()
	lab := &Lab{Node: newNamespace(tb), tb: tb, next: 10}
	h := lab.openNetlink(lab.Node)
	// Give the bridge a fixed MAC address. Otherwise it takes the lowest address of its ports, so adding a pod
	// could cut the other pods off from the node's address.
	bridge := &netlink.Bridge{Name: "br0", HardwareAddr: net.HardwareAddr{0x02, 0, 0, 0, 0, 1}}
	lab.checkNoError(h.LinkAdd(bridge))
	lab.checkNoError(h.AddrAdd(bridge, parseAddr("10.77.0.1/16")))
	lab.checkNoError(h.AddrAdd(bridge, parseAddr("fd77::1/64")))
	lab.checkNoError(h.LinkSetUp(bridge))
	return lab
}

// AddPod attaches a pod.
func (l *Lab) AddPod() *Pod {
	l.tb.Helper()
	n := l.next
	l.next++
	pod := &Pod{
		Namespace: newNamespace(l.tb),
		Addr:      netip.MustParseAddr(fmt.Sprintf("10.77.0.%d", n)),
		Addr6:     netip.MustParseAddr(fmt.Sprintf("fd77::%d", n)),
	}
	node, inside := l.openNetlink(l.Node), l.openNetlink(pod.Namespace)
	peer := fmt.Sprintf("veth%d", n)
	l.checkNoError(node.LinkAdd(&netlink.Veth{
		Name:     peer,
		PeerName: "eth0", PeerNamespace: netlink.NsFd(int(pod.handle)),
	}))
	outer := l.findLink(node, peer)
	l.checkNoError(node.LinkSetMaster(outer, l.findLink(node, "br0")))
	l.checkNoError(node.LinkSetUp(outer))
	eth := l.findLink(inside, "eth0")
	l.checkNoError(inside.AddrAdd(eth, parseAddr(pod.Addr.String()+"/16")))
	l.checkNoError(inside.AddrAdd(eth, parseAddr(pod.Addr6.String()+"/64")))
	l.checkNoError(inside.LinkSetUp(eth))
	for _, gateway := range []string{"10.77.0.1", "fd77::1"} {
		l.checkNoError(inside.RouteAdd(&netlink.Route{LinkIndex: eth.Attrs().Index, Gw: net.IP(netip.MustParseAddr(gateway).AsSlice())}))
	}
	return pod
}

// RedirectTCP redirects the pod's connections to the ranges. Connections to one of tcpPorts go to port 15002,
// and all others go to port 15001.
func (l *Lab) RedirectTCP(pod *Pod, ranges []netip.Prefix, tcpPorts ...netip.AddrPort) {
	l.tb.Helper()
	l.next++ // each call adds its own table, which is evaluated before earlier ones
	var rules strings.Builder
	_, _ = fmt.Fprintf(&rules, "table inet wiretest%d {\n chain output {\n  type nat hook output priority %d; policy accept;\n", l.next, -100-l.next)
	for _, d := range tcpPorts {
		_, _ = fmt.Fprintf(&rules, "  %s daddr %s tcp dport %d redirect to :15002\n", familyName(d.Addr()), d.Addr(), d.Port())
	}
	for _, r := range ranges {
		_, _ = fmt.Fprintf(&rules, "  %s daddr %s meta l4proto tcp redirect to :15001\n", familyName(r.Addr()), r)
	}
	rules.WriteString(" }\n}\n")
	l.applyRules(pod, rules.String())
}

// RedirectServices redirects the pod's connections as if every Service and every pod were in the mesh. Connections to
// one of httpPorts at an address in 10.96.0.0/16 or fd96::/64 go to port 15003, the others to these ranges go to port
// 15004, and connections to the addresses of other pods go to port 15005.
func (l *Lab) RedirectServices(pod *Pod, httpPorts ...uint16) {
	l.tb.Helper()
	var rules strings.Builder
	rules.WriteString("table inet services {\n chain output {\n  type nat hook output priority -101; policy accept;\n")
	_, _ = fmt.Fprintf(&rules, "  oif lo accept\n  meta mark %d accept\n  tcp dport %d accept\n", capture.Mark, port.MeshInbound)
	for _, f := range [][2]string{{"ip daddr 10.96.0.0/16", "ip daddr 10.77.0.0/16"}, {"ip6 daddr fd96::/64", "ip6 daddr fd77::/64"}} {
		for _, number := range httpPorts {
			_, _ = fmt.Fprintf(&rules, "  %s tcp dport %d redirect to :15003\n", f[0], number)
		}
		_, _ = fmt.Fprintf(&rules, "  %s meta l4proto tcp redirect to :15004\n  %s meta l4proto tcp redirect to :15005\n", f[0], f[1])
	}
	rules.WriteString(" }\n}\n")
	l.applyRules(pod, rules.String())
}

// RedirectInbound passes the connections that arrive from other pods for one of the pod's ports to another port.
func (l *Lab) RedirectInbound(pod *Pod, from, to uint16) {
	l.tb.Helper()
	l.applyRules(pod, fmt.Sprintf("table inet inbound {\n chain prerouting {\n  type nat hook prerouting priority -101; policy accept;\n"+
		"  iif != lo tcp dport %d redirect to :%d\n }\n}\n", from, to))
}

// TranslateClusterIP makes the node forward the connections to a ClusterIP to one pod, as kube-proxy does.
func (l *Lab) TranslateClusterIP(from, to netip.AddrPort) {
	l.tb.Helper()
	l.Node.Do(l.tb, func() error {
		return errors.Join(os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte("1"), 0), os.WriteFile("/proc/sys/net/ipv6/conf/all/forwarding", []byte("1"), 0))
	})
	// Without the masquerade, the replies would cross the bridge untranslated.
	l.applyRules(&Pod{Namespace: l.Node}, fmt.Sprintf("table inet proxy {\n"+
		" chain prerouting {\n  type nat hook prerouting priority -100;\n  %[1]s daddr %[2]s tcp dport %[3]d dnat %[1]s to %[4]s\n }\n"+
		" chain postrouting {\n  type nat hook postrouting priority 100;\n  ct status dnat masquerade\n }\n}\n",
		familyName(from.Addr()), from.Addr(), from.Port(), to))
}

// RouteReplies makes the pod's applications reply to Envoy when Envoy dials them with a caller's address.
func (l *Lab) RouteReplies(pod *Pod) {
	l.tb.Helper()
	l.checkNoError(capture.Apply(pod.Path, capture.Config{ServiceReplies: true, IPv6: true}))
}

func (l *Lab) applyRules(pod *Pod, rules string) {
	l.tb.Helper()
	path := l.tb.TempDir() + "/rules.nft"
	if err := os.WriteFile(path, []byte(rules), 0o600); err != nil {
		l.tb.Fatal(err)
	}
	if out, err := pod.Run(context.Background(), "nft", "-f", path); err != nil {
		l.tb.Fatalf("nft: %v\n%s\n%s", err, out, rules)
	}
}

func familyName(a netip.Addr) string {
	if a.Is4() {
		return "ip"
	}
	return "ip6"
}

func (l *Lab) openNetlink(n *Namespace) *netlink.Handle {
	l.tb.Helper()
	h, err := netlink.NewHandleAt(n.handle)
	if err != nil {
		l.tb.Fatalf("netlink in %s: %v", n.Path, err)
	}
	l.tb.Cleanup(h.Close)
	return h
}

func (l *Lab) findLink(h *netlink.Handle, name string) netlink.Link {
	l.tb.Helper()
	link, err := h.LinkByName(name)
	if err != nil {
		l.tb.Fatalf("link %s: %v", name, err)
	}
	return link
}

func (l *Lab) checkNoError(err error) {
	l.tb.Helper()
	if err != nil {
		l.tb.Fatal(err)
	}
}

func parseAddr(s string) *netlink.Addr {
	a, err := netlink.ParseAddr(s)
	if err != nil {
		panic(err)
	}
	if a.IP.To4() == nil {
		// Without this flag duplicate address detection would delay the address by a
		// second.
		a.Flags = 0x02
	}
	return a
}
