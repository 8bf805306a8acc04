package daemon

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/portolan-mesh/portolan/registrar/internal/dns"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

func parseAddrs(texts ...string) []netip.Addr {
	var out []netip.Addr
	for _, text := range texts {
		out = append(out, netip.MustParseAddr(text))
	}
	return out
}

// A pod's resolvers and search domains come from its own resolv.conf, then from the CNI result if there is no kubelet,
// and finally from the host. A flag can replace the host's resolvers.
func TestPodNames(t *testing.T) {
	host := []string{"portolan-system.svc.cluster.local", "svc.cluster.local", "cluster.local", "a.test"}
	hosts := []string{"portolan-system.svc.cluster.local", "svc.cluster.local", "cluster.local", "a.test", "shop.svc.cluster.local"}
	ask := func(texts ...string) []netip.AddrPort {
		var out []netip.AddrPort
		for _, text := range texts {
			out = append(out, netip.MustParseAddrPort(text))
		}
		return out
	}
	for _, tc := range []struct {
		name  string
		names meshNames
		pod   model.Pod
		want  dns.Pod
	}{
		{
			name: "its own", names: meshNames{searches: host, orchestrated: true},
			pod:  model.Pod{ResolvConf: model.ResolvConf{Servers: parseAddrs("10.7.0.53", "fd00::53"), Searches: []string{"Corp.test."}}, DNSServers: parseAddrs("168.63.129.16")},
			want: dns.Pod{Upstreams: ask("10.7.0.53:53", "[fd00::53]:53"), Searches: []string{"corp.test"}},
		},
		{
			name: "the node's in a cluster", names: meshNames{searches: host, orchestrated: true},
			pod:  model.Pod{DNSServers: parseAddrs("168.63.129.16")},
			want: dns.Pod{Searches: hosts},
		},
		{
			name: "the node's with search domains of the pod", names: meshNames{searches: host, orchestrated: true},
			pod:  model.Pod{ResolvConf: model.ResolvConf{Searches: []string{"corp.test"}}},
			want: dns.Pod{Searches: append([]string{"corp.test"}, hosts...)},
		},
		{
			name: "the chain's without a cluster", names: meshNames{searches: []string{"a.test"}},
			pod:  model.Pod{DNSServers: parseAddrs("10.1.0.53")},
			want: dns.Pod{Upstreams: ask("10.1.0.53:53"), Searches: []string{"a.test"}},
		},
		{
			name: "a server in the pod", names: meshNames{searches: host, orchestrated: true},
			pod:  model.Pod{ResolvConf: model.ResolvConf{Servers: parseAddrs("127.0.0.1"), Searches: []string{"corp.test"}}},
			want: dns.Pod{Searches: []string{"corp.test"}},
		},
		{
			name: "a service of the mesh", names: meshNames{services: model.Ranges{netip.MustParsePrefix("198.18.0.0/15")}, orchestrated: true},
			pod:  model.Pod{ResolvConf: model.ResolvConf{Servers: parseAddrs("198.18.0.9", "10.7.0.53")}},
			want: dns.Pod{Upstreams: ask("10.7.0.53:53")},
		},
		{
			name: "the node's, replaced by flag", names: meshNames{replaced: parseAddrs("10.96.0.10"), orchestrated: true},
			pod:  model.Pod{ResolvConf: model.ResolvConf{Servers: parseAddrs("10.96.0.10", "10.7.0.53")}},
			want: dns.Pod{Substituted: ask("10.96.0.10:53")},
		},
		{
			name: "its own despite the flag", names: meshNames{replaced: parseAddrs("10.96.0.10"), orchestrated: true},
			pod:  model.Pod{ResolvConf: model.ResolvConf{Servers: parseAddrs("10.7.0.53")}},
			want: dns.Pod{Upstreams: ask("10.7.0.53:53")},
		},
	} {
		t.Run(tc.name, func(t *testing.T) {
			tc.pod.Namespace, tc.pod.Addresses = "shop", parseAddrs("198.51.100.2")
			tc.want.Namespace, tc.want.Relays = "shop", true
			if diff := cmp.Diff(tc.want, tc.names.convertPod(tc.pod), cmp.Comparer(func(a, b netip.AddrPort) bool { return a == b }), cmpopts.EquateComparable(netip.Addr{})); diff != "" {
				t.Errorf("mesh DNS gets (-want +got):\n%s", diff)
			}
		})
	}
	for _, tc := range []struct {
		addresses      []netip.Addr
		ipv6, ipv6Only bool
	}{
		{parseAddrs("10.1.0.2"), false, false},
		{parseAddrs("fd00::2"), true, true},
		{parseAddrs("10.1.0.2", "fd00::2"), true, false},
		{parseAddrs("fd00::2", "169.254.172.4"), true, false},
	} {
		if got := (meshNames{}).convertPod(model.Pod{Addresses: tc.addresses}); got.IPv6 != tc.ipv6 || got.IPv6Only != tc.ipv6Only {
			t.Errorf("%v: IPv6 %t, IPv6 only %t; want %t and %t", tc.addresses, got.IPv6, got.IPv6Only, tc.ipv6, tc.ipv6Only)
		}
	}
}

// A pod with a hostname resolves its own name to its first address of each family. Mesh DNS still
// serves a pod whose name would be too long.
func TestOwnName(t *testing.T) {
	t.Parallel()
	label := strings.Repeat("a", 63)
	addresses := parseAddrs("fe80::1", "10.1.0.2", "fd00::2", "10.1.0.3")
	for _, tc := range []struct {
		hostname, service, domain string
		want                      dns.OwnName
	}{
		{"db-0", "db", "aether.internal", dns.OwnName{Name: "db-0.db.shop.aether.internal", Addresses: dns.VIP{V4: addresses[1], V6: addresses[2]}}},
		{"", "db", "aether.internal", dns.OwnName{}},
		{label, label, label[:60] + "." + label[:60], dns.OwnName{}},
	} {
		pod := model.Pod{Hostname: tc.hostname, Service: model.ServiceKey{Namespace: "shop", Name: tc.service}, Addresses: addresses}
		if got := (meshNames{domain: tc.domain}).convertPod(pod).OwnName; got != tc.want {
			t.Errorf("hostname %q: got %v, want %v", tc.hostname, got, tc.want)
		}
	}
}
