package controlplane

import (
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/node"
)

// ProxyWithAffinity does kube-proxy's work for the Service as if it had sessionAffinity: ClientIP. A new client gets a random
// pod. A client keeps its pod across calls of this method, for as long as that pod is listed. The list need not agree with
// the EndpointSlices.
func (s *Service) ProxyWithAffinity(tb testing.TB, pods ...*node.Pod) {
	tb.Helper()
	// As on a real node, conntrack must see the replies that cross the bridge. The settings belong to the sandbox.
	for _, name := range []string{"iptables", "ip6tables"} {
		if err := os.WriteFile("/proc/sys/net/bridge/bridge-nf-call-"+name, []byte("1"), 0); err != nil {
			tb.Fatal(err)
		}
	}
	var script strings.Builder
	for _, text := range s.Object.Spec.ClusterIPs {
		s.writeProxyRules(&script, netip.MustParseAddr(text), pods)
	}
	cmd := exec.CommandContext(tb.Context(), "nft", "-f", "-")
	cmd.Stdin = strings.NewReader(script.String())
	if out, err := cmd.CombinedOutput(); err != nil {
		tb.Fatalf("proxy the Service %s: %v: %s", s.Object.Name, err, out)
	}
}

// writeProxyRules gives each port of each pod a chain, and a set with its clients.
func (s *Service) writeProxyRules(script *strings.Builder, clusterIP netip.Addr, pods []*node.Pod) {
	family, kind := "ip", "ipv4_addr"
	if clusterIP.Is6() {
		family, kind = "ip6", "ipv6_addr"
	}
	table := family + " proxy-" + s.Object.Name
	add := func(object, format string, args ...any) {
		fmt.Fprintln(script, "add", object, table, fmt.Sprintf(format, args...))
	}
	fmt.Fprintf(script, "add table %s\nflush table %s\n", table, table) // the sets keep their elements
	add("chain", "services { type nat hook prerouting priority dstnat; }")
	add("chain", "hairpin { type nat hook postrouting priority srcnat; }")
	for _, p := range s.Object.Spec.Ports {
		dialed := fmt.Sprintf("services %s daddr %s tcp dport %d", family, clusterIP, p.Port)
		var choices []string
		for i, pod := range pods {
			ip := pod.IPs()[slices.IndexFunc(pod.IPs(), func(a netip.Addr) bool { return a.Is4() == clusterIP.Is4() })]
			name := fmt.Sprintf("%s-%d", pod.Spec.Name, p.Port)
			add("set", "%s { type %s; flags dynamic, timeout; timeout 3h; }", name, kind)
			add("chain", "%s", name)
			add("rule", "%s update @%s { %s saddr } meta l4proto tcp dnat to %s", name, name, family, netip.AddrPortFrom(ip, uint16(p.TargetPort.IntVal)))
			add("rule", "%s %s saddr @%s goto %s", dialed, family, name, name)
			add("rule", "hairpin %s saddr %s %s daddr %s masquerade", family, ip, family, ip)
			choices = append(choices, fmt.Sprintf("%d: goto %s", i, name))
		}
		add("rule", "%s numgen random mod %d vmap { %s }", dialed, len(pods), strings.Join(choices, ", "))
	}
}
