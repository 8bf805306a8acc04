package capture_test

import (
	"flag"
	"net/netip"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
	"github.com/portolan-mesh/portolan/scripts/harness/nettest"
	"github.com/portolan-mesh/portolan/scripts/harness/sandbox"
)

var update = flag.Bool("update", false, "rewrite the golden files")

// The tests run in a sandbox: real namespaces, nothing left behind.
func TestMain(m *testing.M) { os.Exit(sandbox.Run(m.Run)) }

var (
	vip4 = netip.MustParsePrefix("198.18.0.0/15")
	vip6 = netip.MustParsePrefix("fd70:6f72:746f::/64")
)

// dualStackConfig returns a registrar's configuration for a dual-stack pod.
func dualStackConfig() capture.Config {
	return capture.Config{
		VIPRanges: []netip.Prefix{vip4, vip6},
		TCPPorts:  openPorts("198.18.0.10:5432", "[fd70:6f72:746f::10]:5432"),
		DNS:       true, IPv6: true,
	}
}

// newPod creates a dual-stack namespace for a pod, and one for the outside world. If routed is true, the pod has a
// default route in each family.
func newPod(t *testing.T, routed bool) (pod, world *nettest.Namespace) {
	t.Helper()
	pod, world = nettest.New(t), nettest.New(t)
	netnstest.Connect(t, "eth0",
		netnstest.End{In: pod.Namespace, Addrs: []string{"10.0.0.2/24", "fd00::2/64"}},
		netnstest.End{In: world.Namespace, Addrs: []string{"10.0.0.1/24", "10.0.0.53/24", "10.0.0.54/24", "fd00::1/64", "fd00::53/64"}})
	if routed {
		pod.Route(t, "eth0", "10.0.0.1")
		pod.Route(t, "eth0", "fd00::1")
	}
	return pod, world
}

func mustApply(t *testing.T, n *nettest.Namespace, cfg capture.Config) {
	t.Helper()
	if err := capture.Apply(n.Path, cfg); err != nil {
		t.Fatal(err)
	}
}

// listRuleset returns the rules as nft shows them to an operator.
func listRuleset(t *testing.T, n *nettest.Namespace) string {
	t.Helper()
	return n.Exec(t, "nft", "list", "table", "inet", "portolan")
}

func checkGolden(t *testing.T, name, got string) {
	t.Helper()
	path := filepath.Join("testdata", name)
	if *update {
		if err := os.WriteFile(path, []byte(got), 0o600); err != nil {
			t.Fatal(err)
		}
		return
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff(string(want), got); d != "" {
		t.Errorf("%s (-want +got):\n%s", path, d)
	}
}
