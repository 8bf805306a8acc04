package capture_test

import (
	"errors"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/scripts/harness/nettest"
)

// openPorts returns open ports. closedPorts returns ports for which no pod is ready.
func openPorts(texts ...string) []capture.TCPPort {
	var out []capture.TCPPort
	for _, text := range texts {
		out = append(out, capture.TCPPort{AddrPort: netip.MustParseAddrPort(text)})
	}
	return out
}

func closedPorts(texts ...string) []capture.TCPPort {
	out := openPorts(texts...)
	for i := range out {
		out[i].Closed = true
	}
	return out
}

// listElements returns what nft lists of the sets, sorted.
func listElements(t *testing.T, n *nettest.Namespace) []string {
	t.Helper()
	var out []string
	for _, set := range []string{"tcp_ports4", "tcp_ports6"} {
		_, text, found := strings.Cut(n.Exec(t, "nft", "list", "set", "inet", "portolan", set), "elements = {")
		if !found {
			continue
		}
		text, _, _ = strings.Cut(text, "}")
		for e := range strings.SplitSeq(text, ",") {
			out = append(out, strings.ReplaceAll(strings.TrimSpace(e), ` comment "no ready pod"`, " closed"))
		}
	}
	slices.Sort(out)
	return out
}

// The sets hold exactly the ports that were set last, in
// both families, and everything else of the table stays as it is.
func TestSetTCPPorts(t *testing.T) {
	t.Parallel()
	n := nettest.New(t)
	mustApply(t, n, dualStackConfig())
	keepAlive(t, n)
	rules := n.Exec(t, "nft", "-s", "list", "chain", "inet", "portolan", "output")
	before := dualStackConfig().TCPPorts
	for _, tc := range []struct {
		name string
		set  []capture.TCPPort
		want []string
	}{
		{"grow", openPorts("198.18.0.10:5432", "198.18.0.10:6379", "[fd70:6f72:746f::11]:1"), []string{"198.18.0.10 . 5432", "198.18.0.10 . 6379", "fd70:6f72:746f::11 . 1"}},
		{"the same", openPorts("[fd70:6f72:746f::11]:1", "198.18.0.10:6379", "198.18.0.10:5432", "198.18.0.10:5432"), []string{"198.18.0.10 . 5432", "198.18.0.10 . 6379", "fd70:6f72:746f::11 . 1"}},
		{"mapped", openPorts("[::ffff:198.18.0.10]:5432"), []string{"198.18.0.10 . 5432"}},
		{"swap", openPorts("198.18.0.11:5432"), []string{"198.18.0.11 . 5432"}},
		{"closed", closedPorts("198.18.0.11:5432", "[fd70:6f72:746f::11]:1"), []string{"198.18.0.11 . 5432 closed", "fd70:6f72:746f::11 . 1 closed"}},
		{"one opens", slices.Concat(openPorts("198.18.0.11:5432"), closedPorts("[fd70:6f72:746f::11]:1")), []string{"198.18.0.11 . 5432", "fd70:6f72:746f::11 . 1 closed"}},
		{"open and closed is open", slices.Concat(closedPorts("198.18.0.11:5432"), openPorts("198.18.0.11:5432")), []string{"198.18.0.11 . 5432"}},
		{"none", nil, nil},
	} {
		// The ports that the caller passes as known affect the cost, never the result.
		for belief, known := range map[string][]capture.TCPPort{"read": nil, "known": before, "mistaken": closedPorts("198.18.0.77:7")} {
			t.Run(tc.name+", "+belief, func(t *testing.T) {
				if err := capture.SetTCPPorts(n.Path, nil, before); err != nil {
					t.Fatal(err)
				}
				if err := capture.SetTCPPorts(n.Path, known, tc.set); err != nil {
					t.Fatal(err)
				}
				if got := listElements(t, n); !slices.Equal(got, tc.want) {
					t.Errorf("elements = %v, want %v", got, tc.want)
				}
			})
		}
		before = tc.set
	}
	if got := n.Exec(t, "nft", "-s", "list", "chain", "inet", "portolan", "output"); got != rules {
		t.Errorf("rules changed:\n%s", got)
	}
	if !strings.Contains(listRuleset(t, n), "53 expires") {
		t.Error("the element of alive is gone")
	}
}

// A port of a family that the pod does not capture is ignored. A missing table is ErrNoTable. Errors name an
// invalid port or a missing path.
func TestSetTCPPortsErrors(t *testing.T) {
	t.Parallel()
	n := nettest.New(t)
	if err := capture.SetTCPPorts(n.Path, nil, nil); !errors.Is(err, capture.ErrNoTable) || !strings.Contains(err.Error(), n.Path) {
		t.Errorf("without a table: %v, want ErrNoTable with the path", err)
	}
	cfg := dualStackConfig()
	cfg.VIPRanges = []netip.Prefix{vip4}
	mustApply(t, n, cfg)
	if err := capture.SetTCPPorts(n.Path, nil, openPorts("198.18.0.1:1", "[fd70:6f72:746f::11]:1")); err != nil {
		t.Errorf("a family that is not captured: %v", err)
	}
	if err := capture.SetTCPPorts(n.Path, nil, []capture.TCPPort{{}}); err == nil || !strings.Contains(err.Error(), "TCP port") {
		t.Errorf("a bad port: %v", err)
	}
	if err := capture.SetTCPPorts("/run/netns/gone", nil, nil); err == nil || !strings.Contains(err.Error(), "/run/netns/gone") {
		t.Errorf("a path that is gone: %v", err)
	}
}
