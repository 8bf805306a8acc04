package capture_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/scripts/harness/nettest"
)

// The rules, as `nft list` shows them, for each family and each switch of the
// configuration.
func TestApplyGolden(t *testing.T) {
	t.Parallel()
	only := func(p netip.Prefix) capture.Config {
		cfg := dualStackConfig()
		cfg.VIPRanges = []netip.Prefix{p}
		return cfg
	}
	noDNS := dualStackConfig()
	noDNS.DNS = false
	excluded := dualStackConfig()
	excluded.ExcludePorts = []uint16{8443, 22}
	excluded.ExcludeRanges = []netip.Prefix{
		netip.MustParsePrefix("198.18.5.7/24"), netip.MustParsePrefix("10.0.0.0/8"),
		netip.MustParsePrefix("198.18.9.9/32"), netip.MustParsePrefix("0.0.0.0/3"),
		netip.MustParsePrefix("fd70:6f72:746f::8000:0:0:0/65"),
	}
	excluded53 := dualStackConfig()
	excluded53.ExcludePorts = []uint16{53}
	for _, tc := range []struct {
		name string
		cfg  capture.Config
	}{
		{"dual.nft", dualStackConfig()},
		{"ipv4.nft", only(vip4)},
		{"ipv6.nft", only(vip6)},
		{"no-dns.nft", noDNS},
		{"excluded.nft", excluded},
		{"excluded-53.nft", excluded53},
	} {
		t.Run(tc.name, func(t *testing.T) {
			n := nettest.New(t)
			mustApply(t, n, tc.cfg)
			checkGolden(t, tc.name, listRuleset(t, n))
			if err := capture.Verify(n.Path, tc.cfg); err != nil {
				t.Errorf("Verify right after Apply: %v", err)
			}
		})
	}
}

// Applying twice leaves a byte-equal table, whatever the order of the
// input, and whatever another configuration left.
func TestApplyTwice(t *testing.T) {
	t.Parallel()
	n := nettest.New(t)
	cfg := dualStackConfig()
	cfg.ExcludePorts = []uint16{1, 2}
	cfg.ExcludeRanges = []netip.Prefix{vip4, netip.MustParsePrefix("10.0.0.0/8")}
	mustApply(t, n, cfg)
	want := listRuleset(t, n)
	shuffled := cfg
	shuffled.VIPRanges = []netip.Prefix{vip6, vip4}
	shuffled.TCPPorts = []capture.TCPPort{cfg.TCPPorts[1], cfg.TCPPorts[0], cfg.TCPPorts[1]}
	shuffled.ExcludePorts = []uint16{2, 1, 2}
	shuffled.ExcludeRanges = []netip.Prefix{netip.MustParsePrefix("10.1.2.3/8"), vip4}
	other := dualStackConfig()
	other.DNS, other.VIPRanges, other.TCPPorts = false, []netip.Prefix{vip4}, nil
	more := cfg
	more.TCPPorts = append(slices.Clone(cfg.TCPPorts), openPorts("198.18.0.99:1")...)
	for i, step := range [][]capture.Config{{cfg}, {shuffled}, {other, cfg}, {dualStackConfig(), cfg}, {more, cfg}} {
		for _, c := range step {
			mustApply(t, n, c)
		}
		if got := listRuleset(t, n); got != want {
			t.Errorf("step %d: the table changed:\n%s\nwant\n%s", i, got, want)
		}
	}
}

// Start redirects DNS immediately, even over an existing table. Apply does not, and neither does Start for a pod whose
// DNS is not captured.
func TestStart(t *testing.T) {
	t.Parallel()
	redirected := func(n *nettest.Namespace) bool {
		return strings.Contains(n.Exec(t, "nft", "list", "table", "inet", "portolan"), "elements = { 53 ")
	}
	n := nettest.New(t)
	mustApply(t, n, dualStackConfig())
	if redirected(n) {
		t.Error("Apply redirects DNS")
	}
	for range 2 {
		if err := capture.Start(n.Path, dualStackConfig()); err != nil {
			t.Fatal(err)
		}
		if !redirected(n) {
			t.Error("Start does not redirect DNS")
		}
	}
	bare := dualStackConfig()
	bare.DNS = false
	if err := capture.Start(n.Path, bare); err != nil {
		t.Fatal(err)
	}
	if redirected(n) {
		t.Error("DNS that is not captured is redirected")
	}
}

// A running pod whose table has other sets gets a new table, and its DNS stays redirected throughout.
func TestApplyOverOtherSets(t *testing.T) {
	t.Parallel()
	n := nettest.New(t)
	mustApply(t, n, dualStackConfig())
	alive, pause := keepAlive(t, n)
	pause()
	n.Exec(t, "nft", "flush chain inet portolan output; add set inet portolan tcp_closed4 { type ipv4_addr; }")
	if err := alive.Refresh(); err != nil {
		t.Fatal(err)
	}
	mustApply(t, n, dualStackConfig())
	if err := capture.Verify(n.Path, dualStackConfig()); err != nil {
		t.Error(err)
	}
	if !strings.Contains(listRuleset(t, n), "elements = { 53 ") {
		t.Error("DNS is not redirected any more")
	}
}

// Apply does not modify the caller's configuration.
func TestApplyKeepsConfig(t *testing.T) {
	t.Parallel()
	cfg := dualStackConfig()
	cfg.ExcludePorts = []uint16{3, 1}
	cfg.TCPPorts = []capture.TCPPort{cfg.TCPPorts[1], cfg.TCPPorts[0]}
	ports, tcp := slices.Clone(cfg.ExcludePorts), slices.Clone(cfg.TCPPorts)
	mustApply(t, nettest.New(t), cfg)
	if !slices.Equal(ports, cfg.ExcludePorts) || !slices.Equal(tcp, cfg.TCPPorts) {
		t.Errorf("Apply sorted its caller's slices: %v", cfg)
	}
}

// An invalid configuration is rejected with its value, and nothing is programmed. The error for a path that is not
// a namespace names the path.
func TestApplyRefuses(t *testing.T) {
	t.Parallel()
	n := nettest.New(t)
	bad := func(edit func(*capture.Config)) capture.Config {
		cfg := dualStackConfig()
		edit(&cfg)
		return cfg
	}
	file := t.TempDir() + "/file"
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct {
		name, path string
		cfg        capture.Config
		want       string
	}{
		{"no range", n.Path, bad(func(c *capture.Config) { c.VIPRanges = nil }), "VIP ranges []: specify at least one range"},
		{"two of a family", n.Path, bad(func(c *capture.Config) { c.VIPRanges = []netip.Prefix{vip4, vip4} }), "at most one per IP family"},
		{"zero range", n.Path, bad(func(c *capture.Config) { c.VIPRanges = []netip.Prefix{{}} }), "VIP range invalid Prefix is not valid"},
		{"zero exclude", n.Path, bad(func(c *capture.Config) { c.ExcludeRanges = []netip.Prefix{{}} }), "excluded range invalid Prefix is not valid"},
		{"port zero", n.Path, bad(func(c *capture.Config) { c.TCPPorts = openPorts("198.18.0.1:0") }), "TCP port 198.18.0.1:0 is not valid"},
		{"gone", "/run/netns/gone", dualStackConfig(), "/run/netns/gone"},
		{"regular file", file, dualStackConfig(), file},
	} {
		t.Run(tc.name, func(t *testing.T) {
			err := capture.Apply(tc.path, tc.cfg)
			if err == nil || !strings.Contains(err.Error(), tc.want) {
				t.Errorf("Apply = %v, want an error with %q", err, tc.want)
			}
		})
	}
	if n.HasTable(t, "inet portolan") {
		t.Error("a refused configuration was programmed")
	}
}

// Neither a pod's start, nor a repair, nor Remove modifies a foreign table. aether_capture belongs to another mesh.
func TestForeignTables(t *testing.T) {
	t.Parallel()
	n := nettest.New(t)
	foreign := []string{"inet firewalld", "ip portolan", "ip nat", "inet aether_capture", "ip aether_capture", "ip6 aether_capture"}
	for _, f := range foreign {
		n.Exec(t, "nft", "add table "+f+"; add chain "+f+" c { type nat hook output priority -100; }; add rule "+f+" c counter")
	}
	check := func(ours bool) {
		t.Helper()
		for _, f := range foreign {
			if !n.HasTable(t, f) || !strings.Contains(n.Exec(t, "nft", "list table "+f), "counter") {
				t.Errorf("foreign table %s or its rule is gone", f)
			}
		}
		if got := n.HasTable(t, "inet portolan"); got != ours {
			t.Errorf("our table is there: %t, want %t", got, ours)
		}
	}
	if err := capture.Start(n.Path, dualStackConfig()); err != nil {
		t.Fatal(err)
	}
	check(true)
	n.Exec(t, "nft", "flush chain inet portolan output")
	mustApply(t, n, dualStackConfig())
	check(true)
	for range 2 {
		if err := capture.Remove(n.Path); err != nil {
			t.Fatal(err)
		}
		check(false)
	}
	if err := capture.Remove("/run/netns/gone"); err != nil {
		t.Errorf("Remove in a namespace that is gone: %v", err)
	}
}

// A table with the same name from an unknown version, with other chains and sets, is replaced entirely.
func TestApplyOverUnknownVersion(t *testing.T) {
	t.Parallel()
	fresh, n := nettest.New(t), nettest.New(t)
	mustApply(t, fresh, dualStackConfig())
	n.Exec(t, "nft", `add table inet portolan
		add set inet portolan alive { type ipv4_addr; }
		add set inet portolan more { type mark; }
		add chain inet portolan output { type filter hook output priority 0; policy drop; }
		add chain inet portolan other { type nat hook output priority -100; }
		add rule inet portolan other tcp dport 1-65535 redirect to :1`)
	mustApply(t, n, dualStackConfig())
	if got, want := listRuleset(t, n), listRuleset(t, fresh); got != want {
		t.Errorf("table after Apply:\n%s\nwant\n%s", got, want)
	}
}

// Fifty namespaces are programmed concurrently. Run with -race.
func TestApplyParallel(t *testing.T) {
	namespaces := make([]*nettest.Namespace, 50)
	for i := range namespaces {
		namespaces[i] = nettest.New(t)
	}
	var all sync.WaitGroup
	errs := make([]error, len(namespaces))
	for i, n := range namespaces {
		all.Go(func() {
			errs[i] = errors.Join(
				capture.Apply(n.Path, dualStackConfig()),
				capture.SetTCPPorts(n.Path, nil, openPorts("198.18.0.1:1")),
				capture.Apply(n.Path, dualStackConfig()), capture.Verify(n.Path, dualStackConfig()),
			)
		})
	}
	all.Wait()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
	want := listRuleset(t, namespaces[0])
	for i, n := range namespaces {
		if got := listRuleset(t, n); got != want {
			t.Errorf("namespace %d differs:\n%s", i, got)
		}
	}
}

// The namespace belongs to a user namespace of a child.
func TestApplyUserNamespace(t *testing.T) {
	t.Parallel()
	cmd := exec.CommandContext(t.Context(), "sleep", "600")
	ids := []syscall.SysProcIDMap{{ContainerID: 0, HostID: 100000, Size: 1}}
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:  syscall.CLONE_NEWUSER | syscall.CLONE_NEWNET,
		UidMappings: ids, GidMappings: ids, Pdeathsig: syscall.SIGKILL,
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
	n := nettest.At(fmt.Sprintf("/proc/%d/ns/net", cmd.Process.Pid))
	mustApply(t, n, dualStackConfig())
	if err := capture.Verify(n.Path, dualStackConfig()); err != nil {
		t.Error(err)
	}
	if err := capture.Remove(n.Path); err != nil {
		t.Error(err)
	}
	if n.HasTable(t, "inet portolan") {
		t.Error("the table is still there")
	}
}

// A namespace without interface, route or resolver causes no delay: nothing is
// resolved and nothing is run.
func TestApplyEmptyNamespace(t *testing.T) {
	n := nettest.New(t)
	t.Setenv("PATH", "")
	var queries atomic.Int32
	original := net.DefaultResolver
	t.Cleanup(func() { net.DefaultResolver = original })
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		queries.Add(1)
		return nil, errors.New("no resolver")
	}}
	if err := errors.Join(capture.Apply(n.Path, dualStackConfig()), capture.Verify(n.Path, dualStackConfig()), capture.Remove(n.Path)); err != nil {
		t.Fatal(err)
	}
	if got := queries.Load(); got != 0 {
		t.Errorf("%d DNS queries, want none", got)
	}
}

// No file descriptor stays open, after success and after errors.
func TestNoDescriptorLeft(t *testing.T) {
	n := nettest.New(t)
	cycle := func() {
		alive, err := capture.OpenAlive(n.Path)
		if err != nil {
			t.Fatal(err)
		}
		if err := alive.Refresh(); !errors.Is(err, capture.ErrNoTable) {
			t.Fatalf("Refresh without a table = %v, want ErrNoTable", err)
		}
		err = errors.Join(
			capture.Apply(n.Path, dualStackConfig()), alive.Refresh(), capture.Verify(n.Path, dualStackConfig()),
			capture.SetTCPPorts(n.Path, nil, nil), alive.Withdraw(), alive.Close(), capture.Remove(n.Path),
		)
		if err != nil {
			t.Fatal(err)
		}
		if capture.Apply("/dev/null", dualStackConfig()) == nil {
			t.Fatal("/dev/null is a namespace")
		}
	}
	open := func() int {
		entries, err := os.ReadDir("/proc/self/fd")
		if err != nil {
			t.Fatal(err)
		}
		return len(entries)
	}
	cycle()
	before := open()
	for range 30 {
		cycle()
	}
	// Some sockets are closed in the background.
	for deadline := time.Now().Add(time.Minute); open() > before; time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("%d descriptors after 30 cycles, %d before", open(), before)
		}
	}
}

// The largest configuration that the API allows fits: 65,536 TCP ports and 64
// exclusions of each kind.
func TestApplyLargest(t *testing.T) {
	cfg := dualStackConfig()
	cfg.TCPPorts = nil
	v4, v6 := netip.MustParseAddr("198.18.0.1"), netip.MustParseAddr("fd70:6f72:746f::1")
	for i := range 32768 {
		cfg.TCPPorts = append(cfg.TCPPorts, capture.TCPPort{AddrPort: netip.AddrPortFrom(v4, uint16(i+1))}, capture.TCPPort{AddrPort: netip.AddrPortFrom(v6, uint16(i+1))})
	}
	for i := range 64 {
		cfg.ExcludePorts = append(cfg.ExcludePorts, uint16(i+1000))
		cfg.ExcludeRanges = append(cfg.ExcludeRanges, netip.PrefixFrom(netip.AddrFrom4([4]byte{198, 18, byte(i), 0}), 24))
	}
	n := nettest.New(t)
	for range 2 {
		mustApply(t, n, cfg)
		if err := capture.Verify(n.Path, cfg); err != nil {
			t.Fatal(err)
		}
	}
	if err := capture.SetTCPPorts(n.Path, nil, cfg.TCPPorts[:1]); err != nil {
		t.Fatal(err)
	}
	if got := bytes.Count([]byte(listRuleset(t, n)), []byte(" . ")); got != 7 { // two set types, four rules, one element
		t.Errorf("%d concatenations are left, want 7", got)
	}
}

// The source port of a closed connection can be reused immediately, because all callers of an application share the
// pod's source ports.
func TestPortsAreReused(t *testing.T) {
	t.Parallel()
	n := nettest.New(t)
	mustApply(t, n, dualStackConfig())
	if got := strings.TrimSpace(n.Exec(t, "cat", "/proc/sys/net/ipv4/tcp_tw_reuse")); got != "1" {
		t.Errorf("tcp_tw_reuse is %q, want 1", got)
	}
}

// Apply shortens the kernel's default conntrack timeout, and a pod's own value stays.
func TestTimeoutOfUnansweredAttempts(t *testing.T) {
	t.Parallel()
	const path = "/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_syn_sent"
	n := nettest.New(t)
	mustApply(t, n, dualStackConfig())
	for before, want := range map[string]string{"120": "4", "30": "30"} {
		n.Do(t, func() error { return os.WriteFile(path, []byte(before), 0) })
		mustApply(t, n, dualStackConfig())
		if got := strings.TrimSpace(n.Exec(t, "cat", path)); got != want {
			t.Errorf("the timeout has changed from %s to %s, want %s", before, got, want)
		}
	}
}

// A server in the namespace can be dialed on loopback from a source address that no interface has, until Remove.
// IPv6 sources are skipped where IPv6 is disabled.
func TestAddSources(t *testing.T) {
	t.Parallel()
	n := nettest.New(t)
	source := netip.MustParseAddr("192.0.0.8")
	add := func() {
		t.Helper()
		if err := capture.AddSources(n.Path, []netip.Addr{source, netip.MustParseAddr("100::1")}); err != nil {
			t.Fatal(err)
		}
	}
	add()
	add()
	l := n.Listen(t, net.ListenConfig{}, "tcp4", "127.0.0.1:8080")
	n.Do(t, func() error {
		dialer := net.Dialer{LocalAddr: net.TCPAddrFromAddrPort(netip.AddrPortFrom(source, 0))}
		c, err := dialer.DialContext(t.Context(), "tcp4", l.Addr().String())
		if err != nil {
			return err
		}
		return c.Close()
	})
	if err := capture.Remove(n.Path); err != nil {
		t.Fatal(err)
	}
	for _, family := range []string{"-4", "-6"} {
		if got := n.Exec(t, "ip", family, "route", "show", "table", "all", "proto", "112"); got != "" {
			t.Errorf("left after Remove: %s", got)
		}
	}
	n.Exec(t, "sysctl", "-q", "-w", "net.ipv6.conf.lo.disable_ipv6=1")
	add()
}
