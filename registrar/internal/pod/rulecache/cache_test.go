package rulecache

import (
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
	"github.com/portolan-mesh/portolan/scripts/harness/sandbox"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

func TestMain(m *testing.M) { os.Exit(sandbox.Run(m.Run)) }

const rules = `table inet portolan {
	set tcp_ports4 { type ipv4_addr . inet_service; }
	set tcp_ports6 { type ipv6_addr . inet_service; }
	set alive { type inet_service; flags timeout; elements = { 53 timeout 1h }; }
	chain output { type filter hook output priority 0; udp dport @alive accept; }
}
table inet other {
	counter sent {}
	set seen { type inet_service; flags dynamic; }
	chain output { type filter hook output priority 0; counter name sent add @seen { udp dport }; }
}`

// fixture is a Cache with one namespace, in which nothing changes by itself.
type fixture struct {
	t     *testing.T
	cache Cache
	in    *netnstest.Namespace
	want  []string
}

func newFixture(t *testing.T) *fixture {
	t.Helper()
	f := &fixture{t: t, in: netnstest.New(t), want: []string{"a"}}
	t.Cleanup(func() { f.cache.StartSweep(nil) })
	f.run("nft " + rules)
	return f
}

func (f *fixture) run(commands ...string) {
	f.t.Helper()
	for _, command := range commands {
		name, arguments, _ := strings.Cut(command, " ")
		if name == "nft" {
			f.in.Exec(f.t, name, arguments)
		} else {
			f.in.Exec(f.t, name, strings.Fields(arguments)...)
		}
	}
}

func findIntact() (bool, error) { return false, nil }

// sweep reports whether a sweep calls ensure.
func (f *fixture) sweep(ensure func() (bool, error)) (called bool) {
	f.cache.StartSweep([]string{f.in.Path})
	_, _ = f.cache.Ensure(f.in.Path, "portolan", f.want, func() (bool, error) {
		called = true
		return ensure()
	})
	return called
}

// expect runs a sweep for each of want, which says whether it verifies the table.
func (f *fixture) expect(after string, want ...bool) {
	f.t.Helper()
	for i := range want {
		if got := f.sweep(findIntact); got != want[i] {
			f.t.Fatalf("sweep %d after %s verified the table: %v, want %v", i+1, after, got, want)
		}
	}
}

// expectChange checks that the next sweep verifies the table, that another confirms the result, and that the rest skip it.
func (f *fixture) expectChange(change string) {
	f.t.Helper()
	f.expect(change, true, true, false, false)
}

func TestChangeOfRules(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.expectChange("the start")
	for _, command := range []string{
		"nft add element inet portolan tcp_ports4 { 198.18.0.1 . 80 }",
		"nft add element inet portolan tcp_ports6 { fd00::1 . 80 }",
		"nft flush set inet portolan tcp_ports4",
		"nft add set inet portolan more { type inet_service; }",
		"nft insert rule inet portolan output accept",
		"nft add chain inet portolan output { policy drop; }",
		"nft add table inet portolan { flags dormant; }",
		"nft flush chain inet other output",
		"nft flush ruleset",
	} {
		f.run(command)
		f.expectChange(command)
	}
}

func TestChangeOfRouting(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.expectChange("the start")
	for _, commands := range [][]string{
		{"ip route add local default dev lo table 7"},
		{"ip route del local default dev lo table 7"},
		{"ip -6 route add local default dev lo table 7"},
		{"ip rule add fwmark 1 table 7"},
		{"ip -6 rule add fwmark 1 table 7"},
		{"ip link set lo mtu 9000"},
		// The socket's buffer overflows, and later changes must still arrive.
		strings.Split(strings.Repeat("ip rule add table 8,", 20)+"ip rule flush", ","),
		{"ip route add local default dev lo table 7"},
	} {
		f.run(commands...)
		f.expectChange(commands[0])
	}
}

// Neither packets nor the mesh DNS cause a verification.
func TestUnrelatedChanges(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.expectChange("the start")
	f.in.Do(t, func() error {
		conn, err := net.Dial("udp", "127.0.0.1:9")
		if err != nil {
			return err
		}
		_, err = conn.Write([]byte("x"))
		return errors.Join(err, conn.Close())
	})
	f.expect("a packet", false)
	f.run("nft delete element inet portolan alive { 53 }; add element inet portolan alive { 53 timeout 2h }")
	f.expect("a renewal of the DNS capture", false, false)
}

// Large sets are read only once. After that, any transaction causes a verification.
func TestLargeSets(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	var elements []string
	for port := range maxDigestSize / 16 {
		elements = append(elements, fmt.Sprint("198.18.0.1 . ", port+1))
	}
	for part := range slices.Chunk(elements, 2048) { // the length of an argument is limited
		f.run("nft add element inet portolan tcp_ports4 { " + strings.Join(part, ",") + " }")
	}
	f.expectChange("the start")
	f.run("nft flush set inet portolan alive")
	f.expectChange("a transaction")
}

func TestChangeOfWish(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.expectChange("the start")
	f.want = []string{"a"}
	f.expect("an equal wish", false)
	f.want = []string{"b"}
	f.expect("another wish", true, false)
	if changed, _ := f.cache.Ensure(f.in.Path, "other", f.want, func() (bool, error) { return true, nil }); !changed {
		t.Error("the verification of one table stood for another")
	}
}

// A verification that fails or repairs counts for nothing, and cancels the one before it.
func TestUnsuccessfulVerification(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.expectChange("the start")
	for name, ensure := range map[string]func() (bool, error){
		"an error": func() (bool, error) { return false, unix.ENOMEM },
		"a repair": func() (bool, error) { return true, nil },
	} {
		f.want = []string{"b"}
		for i := range 2 {
			if !f.sweep(ensure) {
				t.Errorf("sweep %d with %s skipped the verification", i+1, name)
			}
		}
		f.want = []string{"a"}
		f.expect(name, true, false)
	}
}

func TestChangeDuringVerification(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.expect("the start", true)
	f.sweep(func() (bool, error) {
		f.run("nft flush ruleset")
		return false, nil
	})
	f.expect("a change during the verification", true, false)
}

// A new namespace at the same path can have the same generation and rules.
func TestReplacedNamespace(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.expectChange("the start")
	f.in.Unmount(t)
	f.in.Mount(t)
	f.run("nft " + rules)
	f.expect("the replacement", true, true, true, false)
	f.in.Unmount(t)
	f.expect("the removal", true, true, true, true)
	f.in.Mount(t)
}

// The sockets would keep the namespace of a deleted pod alive.
func TestOmittedNamespaceIsReleased(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	countSockets := func() int { return strings.Count(f.in.Exec(t, "cat", "/proc/net/netlink"), "\n") }
	before := countSockets()
	f.expectChange("the start")
	f.cache.Release(f.in.Path)
	// A child of a parallel test has a copy of the sockets between fork and exec.
	wait.Until(t, "Release has closed the sockets", func() bool { return countSockets() <= before })
	f.expect("a DEL that began after the sweep had listed the pod", true)
	if got := countSockets(); got > before {
		t.Errorf("the sweep opened %d sockets in a released namespace", got-before)
	}
	f.expectChange("a failed DEL")
	f.cache.StartSweep(nil)
	wait.Until(t, "the sweep has closed the sockets", func() bool { return countSockets() <= before })
	if len(f.cache.namespaces) > 0 {
		t.Errorf("%d namespaces are left", len(f.cache.namespaces))
	}
	f.expectChange("the return")
}

func FuzzParseGeneration(f *testing.F) {
	f.Add([]byte{0, 0, 0, 7, 8, 0, 1, 0, 0, 0, 0, 7})
	f.Fuzz(func(_ *testing.T, data []byte) {
		header := syscall.NlMsghdr{Type: unix.NFNL_SUBSYS_NFTABLES<<8 | unix.NFT_MSG_NEWGEN}
		_, _ = parseGeneration([]syscall.NetlinkMessage{{Header: header, Data: data}})
	})
}
