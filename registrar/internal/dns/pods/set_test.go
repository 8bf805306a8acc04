package pods_test

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/miekg/dns"

	"github.com/portolan-mesh/portolan/registrar/internal/dns/dnstest"
	"github.com/portolan-mesh/portolan/registrar/internal/dns/pods"
	"github.com/portolan-mesh/portolan/registrar/internal/dns/table"
	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
)

// resolveAddress looks up payments.aether.internal and returns the first address, or the error.
func resolveAddress(tb testing.TB, ns *dnstest.Namespace, network, addr string, qtype uint16) string {
	tb.Helper()
	m, err := ns.Ask(tb, network, addr, dnstest.Question("payments.aether.internal", qtype))
	switch {
	case err != nil:
		return err.Error()
	case len(m.Answer) == 0:
		return dns.RcodeToString[m.Rcode]
	}
	return strings.Fields(m.Answer[0].String())[4]
}

// A pod is served on its own loopback over UDP and TCP, in both IP families. Even a pod without IPv6 may have
// an IPv6 nameserver, whose queries the capture redirects to [::1]; in such a pod AAAA queries return no
// data. Apply returns when the sockets are open.
func TestServe(t *testing.T) {
	t.Parallel()
	w := newFixture(t, nil)
	dual, v4 := dnstest.NewNamespace(t), dnstest.NewNamespace(t)
	w.setPods(t, table.Pod{Key: attachmentKey("dual"), Netns: dual.Path, IPv6: true}, table.Pod{Key: attachmentKey("v4"), Netns: v4.Path})
	for _, tc := range []struct {
		name          string
		ns            *dnstest.Namespace
		network, addr string
		qtype         uint16
		want          string
	}{
		{name: "dual", ns: dual, network: "udp4", addr: addr4, qtype: dns.TypeA, want: "198.18.0.1"},
		{name: "dual", ns: dual, network: "tcp4", addr: addr4, qtype: dns.TypeA, want: "198.18.0.1"},
		{name: "dual", ns: dual, network: "udp6", addr: addr6, qtype: dns.TypeAAAA, want: "fd70:6f72:746f::1"},
		{name: "dual", ns: dual, network: "tcp6", addr: addr6, qtype: dns.TypeAAAA, want: "fd70:6f72:746f::1"},
		{name: "v4", ns: v4, network: "udp4", addr: addr4, qtype: dns.TypeA, want: "198.18.0.1"},
		{name: "v4", ns: v4, network: "udp4", addr: addr4, qtype: dns.TypeAAAA, want: "NOERROR"},
		{name: "v4", ns: v4, network: "udp6", addr: addr6, qtype: dns.TypeA, want: "198.18.0.1"},
		{name: "v4", ns: v4, network: "tcp6", addr: addr6, qtype: dns.TypeA, want: "198.18.0.1"},
	} {
		if got := resolveAddress(t, tc.ns, tc.network, tc.addr, tc.qtype); !strings.HasSuffix(got, tc.want) {
			t.Errorf("%s, %s, %s: %q, want %q", tc.name, tc.network, dns.TypeToString[tc.qtype], got, tc.want)
		}
	}
	if st := w.podStatus(t, "dual"); st.State != pods.Serving || st.Err != "" {
		t.Errorf("status %+v, want serving", st)
	}
	if _, err := net.Dial("tcp", addr4); err == nil {
		t.Error("something listens in the node's namespace")
	}
}

// Changing the resolvers or IP families of a running pod keeps its sockets and their connections. Changing
// its path reopens the sockets. A disabled pod has no sockets.
func TestReconfigure(t *testing.T) {
	t.Parallel()
	w := newFixture(t, nil)
	ns := dnstest.NewNamespace(t)
	conf := table.Pod{Key: attachmentKey("a"), Netns: ns.Path}
	w.setPods(t, conf)
	conn, err := ns.Dial(t, "tcp4", addr4)
	if err != nil {
		t.Fatal(err)
	}
	ask := func() string {
		t.Helper()
		m, err := dnstest.Exchange(t, conn, dnstest.Question("example.com", dns.TypeA), dnstest.WaitTimeout)
		if err != nil {
			return err.Error()
		}
		return dns.RcodeToString[m.Rcode]
	}
	if got := ask(); got != "NOERROR" {
		t.Errorf("first resolvers: %s", got)
	}
	other := dnstest.NewResolver(t, nil, "127.0.0.1:0")
	other.Handle(dnstest.Rcode(dns.RcodeNameError))
	conf.Upstreams = []netip.AddrPort{other.Addr}
	w.setPods(t, conf)
	if got := ask(); got != "NXDOMAIN" {
		t.Errorf("other resolvers, same connection: %s", got)
	}
	conf.IPv6 = true
	w.setPods(t, conf)
	if got := resolveAddress(t, ns, "udp6", addr6, dns.TypeAAAA); got != "fd70:6f72:746f::1" {
		t.Errorf("with IPv6: %s", got)
	}
	conf.Disabled = true
	w.setPods(t, conf)
	if got := resolveAddress(t, ns, "udp4", addr4, dns.TypeA); !strings.Contains(got, "refused") {
		t.Errorf("disabled: %s", got)
	}
	if st := w.podStatus(t, "a"); st.State != pods.Disabled {
		t.Errorf("status %+v, want disabled", st)
	}
	if _, withdrawn, open := w.aliveFor(ns.Path).callCounts(); withdrawn != 1 || open != 0 {
		t.Errorf("withdrawn %d times with %d captures open, want 1 and 0", withdrawn, open)
	}
	conf.Disabled = false
	w.setPods(t, conf)
	if got := resolveAddress(t, ns, "udp4", addr4, dns.TypeA); got != "198.18.0.1" {
		t.Errorf("enabled again: %s", got)
	}
}

// A failure to open sockets is reported with the path and the reason, is retried, and does not affect the
// other pods.
func TestOpenErrors(t *testing.T) {
	t.Parallel()
	w := newFixture(t, nil)
	empty := filepath.Join(t.TempDir(), "pin")
	if err := os.WriteFile(empty, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	taken := dnstest.NewNamespace(t)
	var squatter net.PacketConn
	taken.Do(t, func() (err error) {
		squatter, err = net.ListenPacket("udp4", addr4)
		return err
	})
	ns := dnstest.NewNamespace(t)
	w.setPods(t,
		table.Pod{Key: attachmentKey("missing"), Netns: "/run/netns/no-such"}, table.Pod{Key: attachmentKey("empty"), Netns: empty},
		table.Pod{Key: attachmentKey("own"), Netns: "/proc/thread-self/ns/net"}, table.Pod{Key: attachmentKey("taken"), Netns: taken.Path},
		table.Pod{Key: attachmentKey("good"), Netns: ns.Path},
	)
	for name, want := range map[string]string{
		"missing": "open network namespace: open /run/netns/no-such: no such file or directory",
		"empty":   "open network namespace " + empty + ": nothing is mounted there",
		"own":     "open network namespace /proc/thread-self/ns/net: it is the host network namespace",
		"taken":   "address already in use (a process in the pod, or another mesh-DNS process, uses this port, which is reserved for the mesh)",
	} {
		if st := w.podStatus(t, name); st.State != pods.Failed || !strings.Contains(st.Err, want) {
			t.Errorf("%s: %+v, want %q", name, st, want)
		}
		if refreshed, _, _ := w.aliveFor(map[string]string{"taken": taken.Path, "empty": empty}[name]).callCounts(); refreshed != 0 {
			t.Errorf("%s: captured though nothing serves it", name)
		}
	}
	if got := resolveAddress(t, ns, "udp4", addr4, dns.TypeA); got != "198.18.0.1" {
		t.Errorf("the other pod: %s", got)
	}
	_ = squatter.Close()
	dnstest.Eventually(t, func() string {
		if st := w.podStatus(t, "taken"); st.State != pods.Serving {
			return fmt.Sprintf("the port is free: %+v, want serving", st)
		}
		return ""
	})
	if got := resolveAddress(t, taken, "tcp4", addr4, dns.TypeA); got != "198.18.0.1" {
		t.Errorf("after the port was free: %s", got)
	}
}

// After a pod is removed, mesh DNS does not keep its namespace alive. The kernel removes the namespace and
// the interface pair, even while a TCP connection is open.
func TestRemoveFreesNamespace(t *testing.T) {
	t.Parallel()
	w := newFixture(t, nil)
	peer := dnstest.NewNamespace(t)
	ns := dnstest.NewNamespace(t)
	netnstest.Connect(t, "eth0", netnstest.End{In: ns.Namespace}, netnstest.End{In: peer.Namespace})
	w.setPods(t, table.Pod{Key: attachmentKey("a"), Netns: ns.Path, IPv6: true})
	if got := resolveAddress(t, ns, "tcp6", addr6, dns.TypeA); got != "198.18.0.1" {
		t.Fatal(got)
	}
	conn, err := ns.Dial(t, "tcp4", addr4)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := dnstest.Exchange(t, conn, dnstest.Question("payments.aether.internal", dns.TypeA), dnstest.WaitTimeout); err != nil {
		t.Fatal(err)
	}
	w.removePods(t, "a")
	_ = conn.Close()
	ns.Unmount(t)
	dnstest.Eventually(t, func() string {
		if peer.HasLink(t, "eth0") {
			return "the namespace of the removed pod still exists"
		}
		return ""
	})
	if _, ok := w.set.Status(attachmentKey("a")); ok {
		t.Error("the removed pod is still in the set")
	}
	if n := w.readMetric(t, "portolan_dns_pods_serving") + w.readMetric(t, "portolan_dns_pods_captured") + w.readMetric(t, "portolan_dns_tcp_connections"); n != 0 {
		t.Errorf("the gauges add up to %v, want 0", n)
	}
}

// Forwarded queries without a response do not keep the namespace of a removed pod alive, even if the network
// drops the pod's packets by then.
func TestRemoveAbortsForwarding(t *testing.T) {
	t.Parallel()
	w := newFixture(t, nil)
	peer, ns := dnstest.NewNamespace(t), dnstest.NewNamespace(t)
	netnstest.Connect(t, "eth0",
		netnstest.End{In: ns.Namespace, Addrs: []string{"10.0.0.2/24"}}, netnstest.End{In: peer.Namespace, Addrs: []string{"10.0.0.53/24"}})
	upstream := dnstest.NewResolver(t, peer, "10.0.0.53:53")
	upstream.Handle(dnstest.NoAnswer)
	w.setPods(t, table.Pod{Key: attachmentKey("a"), Netns: ns.Path, Upstreams: []netip.AddrPort{upstream.Addr}})
	for _, network := range []string{"udp4", "tcp4"} {
		conn, err := ns.Dial(t, network, addr4)
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(conn.WriteMsg(dnstest.Question("example.com", dns.TypeA)), conn.Close()); err != nil {
			t.Fatal(err)
		}
	}
	dnstest.Eventually(t, func() string {
		if upstream.UDP.Load() == 0 || upstream.TCP.Load() == 0 {
			return "the queries have not reached the resolver"
		}
		return ""
	})
	peer.Exec(t, "nft", "table ip deny { chain input { type filter hook input priority 0; policy drop; }; }")
	w.removePods(t, "a")
	// An orphaned socket would keep the namespace alive until its retransmissions time out. A socket can stay
	// open briefly, because a canceled attempt closes it after the lookup has returned.
	dnstest.Eventually(t, func() string {
		const inodeColumn = 9
		open := ""
		for line := range strings.Lines(ns.Exec(t, "cat", "/proc/net/tcp", "/proc/net/udp")) {
			if !strings.Contains(line, ":0035 ") {
				continue
			}
			if strings.Fields(line)[inodeColumn] == "0" {
				t.Fatalf("a socket to port 53 is orphaned: %s", line)
			}
			open = "a socket to port 53 is still open: " + line
		}
		return open
	})
	ns.Unmount(t)
	dnstest.Eventually(t, func() string {
		if peer.HasLink(t, "eth0") {
			return "the namespace of the removed pod still exists"
		}
		return ""
	})
}

// If a pod terminates while the registrar is unavailable, its sockets are closed once its path is missing.
// Another namespace at the path is then served.
func TestNamespaceVanishes(t *testing.T) {
	t.Parallel()
	w := newFixture(t, nil)
	peer := dnstest.NewNamespace(t)
	ns := dnstest.NewNamespace(t)
	netnstest.Connect(t, "eth0", netnstest.End{In: ns.Namespace}, netnstest.End{In: peer.Namespace})
	w.setPods(t, table.Pod{Key: attachmentKey("a"), Netns: ns.Path})
	if got := resolveAddress(t, ns, "udp4", addr4, dns.TypeA); got != "198.18.0.1" {
		t.Fatal(got)
	}
	ns.Unmount(t)
	dnstest.Eventually(t, func() string {
		if peer.HasLink(t, "eth0") {
			return "the namespace of the vanished pod still exists"
		}
		return ""
	})
	dnstest.Eventually(t, func() string {
		if st := w.podStatus(t, "a"); st.State != pods.Failed || !strings.Contains(st.Err, "no such file or directory") {
			return fmt.Sprintf("%+v, want failed", st)
		}
		return ""
	})
	ns.Mount(t)
	dnstest.Eventually(t, func() string {
		if got := resolveAddress(t, ns, "udp4", addr4, dns.TypeA); got != "198.18.0.1" {
			return "the new namespace: " + got
		}
		return ""
	})
}

// A hundred pods are served, and removed, concurrently.
func TestManyPods(t *testing.T) {
	t.Parallel()
	w := newFixture(t, nil)
	const n = 100
	var list []table.Pod
	var names []string
	var spaces []*dnstest.Namespace
	for i := range n {
		ns := dnstest.NewNamespace(t)
		name := fmt.Sprintf("p%d", i)
		spaces, names = append(spaces, ns), append(names, name)
		list = append(list, table.Pod{Key: attachmentKey(name), Netns: ns.Path, IPv6: true})
	}
	w.setPods(t, list...)
	for i, ns := range spaces {
		if got := resolveAddress(t, ns, "udp4", addr4, dns.TypeA); got != "198.18.0.1" {
			t.Fatalf("pod %d: %s", i, got)
		}
	}
	dnstest.Eventually(t, func() string {
		if got := w.readMetric(t, "portolan_dns_pods_captured"); got != n {
			return fmt.Sprintf("%v pods are captured, want %d", got, n)
		}
		return ""
	})
	w.removePods(t, names...)
	for i, ns := range spaces {
		if got := resolveAddress(t, ns, "udp4", addr4, dns.TypeA); !strings.Contains(got, "refused") {
			t.Fatalf("removed pod %d: %s", i, got)
		}
		if _, withdrawn, open := w.aliveFor(ns.Path).callCounts(); withdrawn != 1 || open != 0 {
			t.Fatalf("removed pod %d: withdrawn %d times, %d captures open", i, withdrawn, open)
		}
	}
}
