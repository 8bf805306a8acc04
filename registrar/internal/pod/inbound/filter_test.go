package inbound_test

import (
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/plugins/netns"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/inbound"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// A strict pod refuses plaintext on every address, and admits probes, itself, the mesh's ports and UDP.
func TestStrictPod(t *testing.T) {
	t.Parallel()
	r := newRig(t, 8080, 15008, 15009)
	r.pod.SetUp(t, "eth0", "fe80::2/64")
	r.apply("*=mesh")
	client, node, pod := caller{in: r.client}, caller{in: r.node}, caller{in: r.pod}
	for _, f := range families {
		for _, row := range []struct {
			name   string
			caller caller
			to     netip.AddrPort
			want   bool
		}{
			{"plaintext", client, at(f.pod, 8080), false},
			{"secondary address", client, at(f.secondary, 8080), false},
			{"mesh port", client, at(f.pod, 15008), true},
			{"the application's own 15009", client, at(f.pod, 15009), false},
			{"probe", node, at(f.pod, 8080), true},
			{"loopback", pod, at(f.loopback, 8080), true},
			{"own address", pod, at(f.pod, 8080), true},
		} {
			if got := row.caller.isAdmitted(t, row.to); got != row.want {
				t.Errorf("%s to %s: admitted is %t", row.name, row.to, got)
			}
		}
	}
	if node.isAdmitted(t, netip.MustParseAddrPort("[fe80::2%"+findIndex(t, r.node, "eth0")+"]:8080")) {
		t.Error("admitted on the link-local address")
	}
	r.pod.Serve(t, "udp4", "10.0.0.2:8080", "udp")
	r.client.Serve(t, "tcp4", "10.1.0.2:80", "outbound")
	if udp, outbound := r.client.Get(t, "udp4", "10.0.0.2:8080"), r.pod.Get(t, "tcp4", "10.1.0.2:80"); udp != "udp" || outbound != "outbound" {
		t.Errorf("UDP got %q, and an outbound connection got %q", udp, outbound)
	}
}

// An ordinary SYN has zeros where the token goes, so a filter without a token must not compare them.
func TestZeroTokenAdmitsNobody(t *testing.T) {
	t.Parallel()
	r := newRig(t, 8080)
	for _, r.token = range []uint64{0, 1 << 48} {
		r.apply("*=none")
		if (caller{in: r.client}).isAdmitted(t, at(ipv4.pod, 8080)) {
			t.Errorf("token %#x admits a client", r.token)
		}
	}
}

// The rule applies to the port that the application listens on.
func TestPodDNAT(t *testing.T) {
	t.Parallel()
	r := newRig(t, 8080, 9090)
	runNft(t, r.pod, "add table inet app", "add chain inet app in { type nat hook prerouting priority dstnat; }",
		"add rule inet app in tcp dport 80 redirect to 8080", "add rule inet app in tcp dport 90 redirect to 9090")
	r.apply("80=anyone; 9090=anyone; *=none")
	for _, f := range families {
		if client := (caller{in: r.client}); client.isAdmitted(t, at(f.pod, 80)) || !client.isAdmitted(t, at(f.pod, 90)) {
			t.Errorf("%s: the rule applies to the dialed port", f.pod)
		}
	}
}

// For random rules and clients, the kernel's verdicts, its counts and the resets all agree with Rule.Allows.
func TestFilterAgreesWithRule(t *testing.T) {
	t.Parallel()
	ports := []uint16{1, 80, 256, 8080, 65535}
	r := newRig(t, ports...)
	random := rand.New(rand.NewPCG(3, 0))
	type call struct {
		from netip.Addr
		to   netip.AddrPort
	}
	rounds := 200
	if testing.Short() {
		rounds = 30
	}
	var admitted, refused uint64
	for range rounds {
		r.apply("")
		var calls []call
		var checks []func() error
		for range 12 {
			f := families[random.IntN(2)]
			c := call{pickClient(random, f), at(f.pod, ports[random.IntN(len(ports))])}
			conn := caller{in: r.client, from: at(c.from, 0)}.connect(t, c.to)
			calls, checks = append(calls, c), append(checks, func() error { defer conn.Close(); return errors.Join(echo(conn), conn.SetLinger(0)) })
			admitted++
		}
		filter := r.filter("")
		filter.Rule = access.Merge(r.filter(pickRule(random, ports)).Rule, r.filter(pickRule(random, ports)).Rule)
		if err := filter.Apply(r.pod.Path); err != nil {
			t.Fatal(err)
		}
		if _, err := filter.ResetRefused(r.pod.Path); err != nil {
			t.Fatal(err)
		}
		for i, c := range calls {
			want := filter.Rule.Allows(c.to.Port(), access.Caller{Address: c.from}, "mesh.example")
			got := caller{in: r.client, from: at(c.from, 0)}.isAdmitted(t, c.to)
			if err := checks[i](); got != want || (err == nil) != want {
				t.Fatalf("%q: %s to %s: admitted is %t, want %t; the open connection got %v", filter.Rule, c.from, c.to, got, want, err)
			}
			if want {
				admitted++
			} else {
				refused++
			}
		}
	}
	// A stalled machine can make the pod retransmit a SYN-ACK, or the client a SYN.
	if got := r.readTraffic(); got.Admitted < admitted || got.Refused < refused || refused < uint64(rounds) {
		t.Errorf("counted %d admitted and %d refused, want %d and %d", got.Admitted, got.Refused, admitted, refused)
	}
}

// pickClient returns one of few addresses, so that random ranges often contain it.
func pickClient(random *rand.Rand, f family) netip.Addr {
	b := f.clients.Addr().AsSlice()
	b[len(b)-2], b[len(b)-1] = byte(random.IntN(2)<<7), byte(1+random.IntN(7))
	address, _ := netip.AddrFromSlice(b)
	return address
}

func pickRule(random *rand.Rand, ports []uint16) string {
	var entries []string
	for i, index := range random.Perm(len(ports) + 1)[:1+random.IntN(4)] {
		name := "*"
		if index < len(ports) {
			name = fmt.Sprint(ports[index])
		}
		callers := []string{"anyone", "none", "mesh", "mesh", "ns/shop/sa/a", "ns/shop/sa/*"}[(i+random.IntN(6))%6]
		for n := random.IntN(5); n > 0 && callers != "anyone" && callers != "none"; n-- {
			address := pickClient(random, families[random.IntN(2)])
			hostBits := []int{0, 1, 2, 8, 15, 16, address.BitLen()}[random.IntN(7)]
			callers += " " + netip.PrefixFrom(address, address.BitLen()-hostBits).Masked().String()
		}
		entries = append(entries, name+"="+callers)
	}
	return strings.Join(entries, "; ")
}

// While both tables are replaced, no refused client gets in, and no probe or listed client fails.
func TestReplacementUnderLoad(t *testing.T) {
	t.Parallel()
	r := newRig(t, 8080)
	rules := []string{"*=10.9.0.1 fd09::1", "8080=mesh 10.9.0.0/24 fd09::/120; 9090=anyone"}
	r.apply(rules[0])
	var calls atomic.Int64
	var stop atomic.Bool
	var callers sync.WaitGroup
	defer callers.Wait()
	defer stop.Store(true)
	for _, f := range families {
		for name, c := range map[string]caller{"refused": {in: r.client}, "probe": {in: r.node}, "listed": {in: r.client, from: at(f.clients.Addr().Next(), 0)}} {
			callers.Go(func() {
				err := netns.Do(c.in.Path, func() error {
					for ; !stop.Load(); calls.Add(1) {
						if admitted, err := c.callHere(at(f.pod, 8080)); err != nil || admitted == (name == "refused") {
							return errors.Join(fmt.Errorf("admitted is %t", admitted), err)
						}
					}
					return nil
				})
				if err != nil {
					t.Errorf("%s to %s: %v", name, f.pod, err)
				}
			})
		}
	}
	rounds := 300
	if testing.Short() {
		rounds = 60
	}
	for i := 0; i < rounds && !t.Failed(); i++ {
		before := calls.Load()
		r.apply(rules[i%2])
		other := inbound.Tokens{ip("10.0.0.9"): inbound.NewToken()}
		for _, change := range []func() error{r.tokens().Apply, other.Add, r.tokens().Add} {
			r.node.Do(t, change)
		}
		wait.Until(t, "more calls", func() bool { return calls.Load() > before || t.Failed() })
	}
}

// The largest rule that three annotations can hold fits into one transaction.
func TestLargestRule(t *testing.T) {
	t.Parallel()
	r := newRig(t, 8080)
	var ranges []string
	for i := range access.MaxCallers {
		ranges = append(ranges, fmt.Sprintf("::%x", i))
	}
	entry, filter := strings.Join(ranges, " "), r.filter("8080=fd01::2; *=none")
	for i := range 3 * (access.MaxLength/len(entry) + 1) {
		filter.Rule = access.Merge(r.filter(fmt.Sprintf("%d=%s", i+1, entry)).Rule, filter.Rule)
	}
	if err := filter.Apply(r.pod.Path); err != nil {
		t.Fatal(err)
	}
	if client := (caller{in: r.client}); !client.isAdmitted(t, at(ipv6.pod, 8080)) || client.isAdmitted(t, at(ipv4.pod, 8080)) {
		t.Error("the last entries are not in force")
	}
}

// Verify notices each kind of damage, and Apply repairs it.
func TestVerifyAndRepair(t *testing.T) {
	t.Parallel()
	r := newRig(t, 8080)
	filter := r.apply("8080=10.9.0.0/16; *=mesh")
	expect := func(f inbound.Filter, want bool, when string) {
		t.Helper()
		if got, err := f.Verify(r.pod.Path); got != want || err != nil {
			t.Errorf("%s: intact is %t, %v", when, got, err)
		}
	}
	expect(r.filter("8080=10.8.0.0/16; *=mesh"), false, "other range")
	expect(r.filter("8081=10.9.0.0/16; *=mesh"), false, "other port")
	expect(inbound.Filter{Rule: filter.Rule, Token: filter.Token ^ 1, MeshPorts: filter.MeshPorts}, false, "other token")
	expect(inbound.Filter{Rule: filter.Rule, Token: filter.Token, MeshPorts: []uint16{15009}}, false, "other mesh port")
	for _, damage := range []string{
		"flush ruleset",
		"flush table inet portolan_inbound",
		"flush chain inet portolan_inbound input",
		"flush chain inet portolan_inbound refused",
		"flush chain inet portolan_inbound input; delete chain inet portolan_inbound input",
		"insert rule inet portolan_inbound decide accept",
		"add table inet portolan_inbound { flags dormant; }",
		"add chain inet portolan_inbound input { policy drop; }",
		"add chain inet portolan_inbound other { type filter hook input priority 1; policy drop; }",
	} {
		runNft(t, r.pod, damage)
		expect(filter, false, damage)
		if err := filter.Apply(r.pod.Path); err != nil {
			t.Fatalf("%s: %v", damage, err)
		}
		expect(filter, true, "repaired "+damage)
		if to := at(ipv4.pod, 8080); (caller{in: r.client}).isAdmitted(t, to) || !(caller{in: r.node}).isAdmitted(t, to) {
			t.Errorf("%s: the repaired filter does not work", damage)
		}
	}
}

// An operator can save both tables with nft and restore them.
func TestSaveAndRestore(t *testing.T) {
	t.Parallel()
	r := newRig(t, 8080)
	filter := r.apply("8080=10.9.0.0/16 fd09::/112; *=mesh")
	caller{in: r.client}.isAdmitted(t, at(ipv6.pod, 8080))
	for _, c := range []caller{{in: r.pod}, {in: r.node}} {
		saved, path := c.in.Exec(t, "nft", "list", "ruleset"), filepath.Join(t.TempDir(), "saved")
		if err := os.WriteFile(path, []byte("flush ruleset\n"+saved), 0o600); err != nil {
			t.Fatal(err)
		}
		c.in.Exec(t, "nft", "-f", path)
	}
	for range 2 {
		for _, f := range families {
			if (caller{in: r.client}).isAdmitted(t, at(f.pod, 8080)) || !(caller{in: r.node}).isAdmitted(t, at(f.pod, 8080)) {
				t.Errorf("%s: the restored tables do not work", f.pod)
			}
		}
		if err := filter.Apply(r.pod.Path); err != nil {
			t.Fatal(err)
		}
	}
}

// Removal opens the pod, leaves no table, and can be repeated.
func TestRemove(t *testing.T) {
	t.Parallel()
	r := newRig(t, 8080)
	r.apply("*=none")
	for range 2 {
		if err := inbound.Remove(r.pod.Path); err != nil {
			t.Fatal(err)
		}
		r.node.Do(t, inbound.RemoveTokens)
	}
	if left := r.pod.Exec(t, "nft", "list", "ruleset") + r.node.Exec(t, "nft", "list", "ruleset"); left != "" {
		t.Errorf("left behind: %s", left)
	}
	if !(caller{in: r.client}).isAdmitted(t, at(ipv4.pod, 8080)) {
		t.Error("a client is still refused")
	}
	if _, err := inbound.ReadTraffic(r.pod.Path); !errors.Is(err, inbound.ErrNoFilter) || errors.Is(err, fs.ErrNotExist) {
		t.Errorf("ReadTraffic returned %v, want ErrNoFilter", err)
	}
}

// A deleted pod is recognizable by its error, and needs no cleanup.
func TestMissingNamespace(t *testing.T) {
	t.Parallel()
	path, filter := filepath.Join(t.TempDir(), "missing"), inbound.Filter{Rule: access.Rule{{}}}
	_, verifyErr := filter.Verify(path)
	_, readErr := inbound.ReadTraffic(path)
	for _, err := range []error{filter.Apply(path), verifyErr, readErr} {
		if !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("got %v, want fs.ErrNotExist", err)
		}
	}
	if _, err := filter.ResetRefused(path); errors.Join(err, inbound.Remove(path)) != nil {
		t.Errorf("ResetRefused returned %v, and Remove %v", err, inbound.Remove(path))
	}
}
