package inbound_test

import (
	"errors"
	"maps"
	"net/netip"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/plugins/netns"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/inbound"
	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
	"github.com/portolan-mesh/portolan/scripts/harness/nettest"
)

// Only root's own sockets get a token, although all these clients arrive from the node's address.
func TestOnlyRootGetsToken(t *testing.T) {
	t.Parallel()
	r := newRig(t, 8080)
	runNft(t, r.node, "add table inet proxy",
		"add chain inet proxy in { type nat hook prerouting priority dstnat; }",
		"add chain inet proxy local { type nat hook output priority -100; }",
		"add chain inet proxy out { type nat hook postrouting priority srcnat; }",
		"add chain inet proxy ports",
		"add rule inet proxy in jump ports", "add rule inet proxy local jump ports", "add rule inet proxy out masquerade",
		"add rule inet proxy ports tcp dport 30080 dnat ip to 10.0.0.2:8080",
		"add rule inet proxy ports tcp dport 30080 dnat ip6 to [fd00::2]:8080")
	for rule, want := range map[string]bool{"*=mesh": false, "*=10.0.0.1 fd00::1": true} {
		r.apply(rule)
		for _, f := range families {
			direct, nodePort := at(f.pod, 8080), at(f.node, 30080)
			for _, row := range []struct {
				name   string
				caller caller
				to     netip.AddrPort
			}{
				{"another user", caller{in: r.node, user: 1000}, direct},
				{"the mesh's socket", caller{in: r.node, setUp: setOption(unix.SOL_SOCKET, unix.SO_PRIORITY, inbound.NoTokenPriority)}, direct},
				{"forwarded root", caller{in: r.client}, direct},
				{"NodePort from outside", caller{in: r.client}, nodePort},
				{"NodePort from the node", caller{in: r.node}, nodePort},
				{"hairpin", caller{in: r.pod}, nodePort},
			} {
				if got := row.caller.isAdmitted(t, row.to); got != want {
					t.Errorf("%s: %s to %s: admitted is %t", rule, row.name, row.to, got)
				}
			}
			if !(caller{in: r.node}).isAdmitted(t, direct) {
				t.Errorf("%s: the probe to %s failed", rule, direct)
			}
		}
	}
}

func expectTokens(t *testing.T, node *nettest.Namespace, tokens inbound.Tokens, want bool) {
	t.Helper()
	var got bool
	node.Do(t, func() (err error) {
		got, err = tokens.Verify()
		return err
	})
	if got != want {
		t.Errorf("%v: intact is %t, with %s", tokens, got, node.Exec(t, "nft", "list", "ruleset"))
	}
}

// A new pod that reuses an address replaces the old pod's token.
func TestReusedAddress(t *testing.T) {
	t.Parallel()
	r := newRig(t, 8080)
	old := r.tokens()
	r.token = inbound.NewToken()
	r.apply("*=none")
	probe := func() bool { return caller{in: r.node}.isAdmitted(t, at(ipv4.pod, 8080)) }
	if probe() {
		t.Error("the old pod's token passes")
	}
	r.node.Do(t, r.tokens().Add)
	if !probe() {
		t.Error("the new token does not pass")
	}
	expectTokens(t, r.node, r.tokens(), true)
	expectTokens(t, r.node, old, false)
	r.node.Do(t, inbound.Tokens{}.Apply)
	expectTokens(t, r.node, inbound.Tokens{}, true)
}

// Insert overrides a token that the caller did not know of, and Verify finds the leftover.
func TestInsertOverLeftover(t *testing.T) {
	t.Parallel()
	r := newRig(t, 8080)
	r.token = inbound.NewToken()
	r.apply("*=none")
	r.node.Do(t, r.tokens().Insert)
	for _, f := range families {
		if !(caller{in: r.node}).isAdmitted(t, at(f.pod, 8080)) {
			t.Errorf("the new token of %s does not pass", f.pod)
		}
	}
	expectTokens(t, r.node, r.tokens(), false)
	r.node.Do(t, r.tokens().Add)
	expectTokens(t, r.node, r.tokens(), true)
}

// Insert does not read the tokens of other pods. The test is not parallel, because it counts the process's allocations.
func TestInsertOnFullNode(t *testing.T) {
	countAllocations := func(pods byte) float64 {
		node, others := nettest.New(t), inbound.Tokens{}
		for i := range pods {
			others[netip.AddrFrom4([4]byte{10, 1, 0, i})] = inbound.NewToken()
		}
		node.Do(t, others.Apply)
		return testing.AllocsPerRun(5, func() { node.Do(t, inbound.Tokens{ipv4.pod: 1}.Insert) })
	}
	if few, many := countAllocations(5), countAllocations(250); many-few >= 250-5 {
		t.Errorf("%.0f allocations with 5 pods, and %.0f with 250", few, many)
	}
}

// Add and Insert restore a lost table for their own addresses, and Apply restores all addresses.
func TestLostNodeTable(t *testing.T) {
	t.Parallel()
	node := nettest.New(t)
	one, both := inbound.Tokens{ipv4.pod: 1}, inbound.Tokens{ipv4.pod: 1, ipv6.pod: 2}
	for _, damage := range []string{"flush ruleset", "flush table inet portolan_node"} {
		for _, restore := range []func() error{one.Add, one.Insert} {
			node.Do(t, both.Apply)
			expectTokens(t, node, both, true)
			expectTokens(t, node, one, false)
			runNft(t, node, damage)
			expectTokens(t, node, both, false)
			node.Do(t, restore)
			expectTokens(t, node, one, true)
		}
	}
}

// Pods that start concurrently, on a node without the table, keep each other's tokens.
func TestConcurrentEdits(t *testing.T) {
	t.Parallel()
	node, want := nettest.New(t), inbound.Tokens{}
	var pods sync.WaitGroup
	for i := range byte(110) {
		tokens := inbound.Tokens{netip.AddrFrom4([4]byte{10, 0, 0, i}): inbound.NewToken(), netip.AddrFrom16([16]byte{0xfd, 15: i}): inbound.NewToken()}
		maps.Copy(want, tokens)
		pods.Go(func() {
			if err := netns.Do(node.Path, func() error { return errors.Join(tokens.Add(), tokens.Add()) }); err != nil {
				t.Error(err)
			}
		})
	}
	pods.Wait()
	expectTokens(t, node, want, true)
}

// An address that no packet can have is an error, and changes nothing.
func TestInvalidAddress(t *testing.T) {
	t.Parallel()
	node, valid := nettest.New(t), inbound.Tokens{ipv4.pod: 1}
	node.Do(t, valid.Apply)
	for _, address := range []netip.Addr{{}, ip("::ffff:10.0.0.2"), ip("fe80::1%eth0")} {
		if err := netns.Do(node.Path, inbound.Tokens{address: 1}.Apply); err == nil || !strings.Contains(err.Error(), address.String()) {
			t.Errorf("%s: got %v", address, err)
		}
	}
	expectTokens(t, node, valid, true)
}

// CheckProbe succeeds only if the token arrives, whatever the rule is, and is never counted.
func TestCheckProbe(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	expect := func(when, want string) {
		t.Helper()
		for _, f := range families {
			err := netns.Do(r.node.Path, func() error { return inbound.CheckProbe(t.Context(), r.pod.Path, f.pod) })
			if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
				t.Errorf("%s, %s: got %v, want %q", when, f.pod, err, want)
			}
		}
	}
	expect("without a filter", "is missing")
	for _, rule := range []string{"", "*=mesh"} {
		r.apply(rule)
		r.node.Do(t, r.tokens().Apply)
		expect("with the token", "")
		runNft(t, r.node, "add table inet plugin", "add chain inet plugin out { type filter hook postrouting priority 0; }", "add rule inet plugin out tcp urgptr set 0 tcp ackseq set 0")
		expect("with a network that clears the token", "did not arrive with the pod's token")
		runNft(t, r.node, "flush ruleset")
		expect("without the node's table", "did not arrive with the pod's token")
	}
	r.node.Exec(t, "ip", "route", "add", "unreachable", "10.0.0.2")
	r.node.Exec(t, "ip", "route", "add", "unreachable", "fd00::2")
	expect("without a route", "did not respond")
	if got := r.readTraffic(); got.Admitted+got.Refused != 0 {
		t.Errorf("counted %+v", got)
	}
}

// Probe finds this kernel sufficient, and leaves the caller's namespace unchanged.
func TestProbe(t *testing.T) {
	t.Parallel()
	node := nettest.New(t)
	node.Do(t, inbound.Probe)
	if left := node.Exec(t, "nft", "list", "ruleset"); left != "" {
		t.Errorf("left behind: %s", left)
	}
}

// A filter's token can be read back, whatever its rule is.
func TestReadToken(t *testing.T) {
	t.Parallel()
	pod := nettest.New(t)
	rule, err := access.Parse("80=10.0.0.0/8 fd00::/8; *=none", access.Origin{})
	if got, readErr := inbound.ReadToken(pod.Path); got != 0 || err != nil || readErr != nil {
		t.Fatalf("without a filter: %d, %v, %v", got, err, readErr)
	}
	for _, f := range []inbound.Filter{{Token: 1}, {Token: 0xfedcba987654, Rule: rule, MeshPorts: []uint16{15008}}, {Rule: rule}} {
		if err := f.Apply(pod.Path); err != nil {
			t.Fatal(err)
		}
		if got, err := inbound.ReadToken(pod.Path); got != f.Token || err != nil {
			t.Errorf("got %#x, %v; want %#x", got, err, f.Token)
		}
	}
}

// On a node that refuses nftables rules, the probe and the tokens name the cause.
func TestNodeRefusesRules(t *testing.T) {
	if err := inbound.ProbeNode(); err != nil {
		t.Errorf("on an ordinary node: %v", err)
	}
	var errs []error
	netnstest.WithoutNodeRules(t, func() error {
		tokens := inbound.Tokens{netip.MustParseAddr("10.0.0.2"): 1}
		errs = []error{inbound.ProbeNode(), tokens.Add(), tokens.Insert(), tokens.Apply()}
		return inbound.Probe() // it uses another network namespace
	})
	for _, err := range errs {
		if !errors.Is(err, unix.EPERM) || !strings.Contains(err.Error(), "AKS") {
			t.Errorf("got %v", err)
		}
	}
}
