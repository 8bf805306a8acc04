package cli

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/portolan-mesh/portolan/registrar/internal/app/apptest"
	"github.com/portolan-mesh/portolan/registrar/internal/app/flags"
	"github.com/portolan-mesh/portolan/registrar/internal/app/report"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/handover"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/check"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/podnet"
	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
)

// A kernel that cannot reset sockets gets a warning. A probe that fails for another reason gets none.
func TestCheckWarnsWithoutSocketDestroy(t *testing.T) {
	t.Parallel()
	for probe, want := range map[error]bool{errors.ErrUnsupported: true, os.ErrPermission: false, nil: false} {
		var out strings.Builder
		err := report.CheckOptions{}.Print(&out, check.NodeFacts{Kernel: podnet.ExplainProbe(probe)}.Check())
		if err != nil || strings.Contains(out.String(), "CONFIG_INET_DIAG_DESTROY") != want {
			t.Errorf("%v: %v\n%s", probe, err, &out)
		}
	}
}

// A kernel that cannot move connections between two Envoys gets a warning, which does not fail the check.
func TestCheckWarnsOfOldKernel(t *testing.T) {
	t.Parallel()
	for version, root := range map[string]fstest.MapFS{"5.13": {}, "5.14": {"proc/sys/net/ipv4/tcp_migrate_req": {}}} {
		var out strings.Builder
		err := report.CheckOptions{}.Print(&out, check.NodeFacts{Kernel: handover.CheckMigration(root)}.Check())
		if warned := strings.Contains(out.String(), "use Linux 5.14 or later"); err != nil || warned != (version == "5.13") {
			t.Errorf("Linux %s: %v\n%s", version, err, &out)
		}
	}
}

// The pre-installation checks detect a missing network configuration, a node address inside a VIP range, and a port
// that is in use.
func TestPreChecks(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	dir := t.TempDir()
	c := preConfig{dirs: flags.ChainDirs{ConfDir: dir, BinDir: dir}, ranges: model.Ranges{netip.MustParsePrefix("127.0.0.0/8")}, listen: []string{l.Addr().String()}}
	checks := c.runChecks(t.Context())
	for i, want := range []string{"", dir + " has no network configuration", "the node's address 127.0.0.1 is in 127.0.0.0/8", "address already in use: stop the process that listens there"} {
		if got := fmt.Sprint(checks[i].Problems); !strings.Contains(got, want) || want == "" && got != "[]" {
			t.Errorf("%s: got %q, want %q", checks[i].Name, got, want)
		}
	}
	apptest.WriteFile(t, filepath.Join(dir, "10-net.conflist"), `{"cniVersion":"1.0.0","name":"net","plugins":[{"type":"ptp"}]}`)
	apptest.WriteFile(t, filepath.Join(dir, "ptp"), "a plugin")
	c.ranges, c.listen = model.Ranges{netip.MustParsePrefix("192.0.2.0/24")}, []string{"127.0.0.1:0"}
	for _, result := range c.runChecks(t.Context()) {
		if result.Health() != check.Healthy {
			t.Errorf("a node that is ready: %+v", result)
		}
	}
	netnstest.WithoutSocketDestroy(t, func() error { checks = c.runChecks(t.Context()); return nil })
	checks = slices.DeleteFunc(checks, func(r check.Result) bool { return r.Health() == check.Healthy })
	if len(checks) != 1 || checks[0].Health() != check.Warning || !strings.Contains(checks[0].Warnings[0].String(), "an access rule revokes") {
		t.Errorf("a kernel without INET_DIAG_DESTROY: %+v", checks)
	}
	netnstest.WithoutNodeRules(t, func() error { checks = c.runChecks(t.Context()); return nil })
	checks = slices.DeleteFunc(checks, func(r check.Result) bool { return r.Health() == check.Healthy })
	if len(checks) != 1 || checks[0].Health() != check.Warning || !strings.Contains(checks[0].Warnings[0].String(), "AKS does with eBPF host routing") {
		t.Errorf("a node that refuses nftables rules: %+v", checks)
	}
}

// A kernel that lacks a feature for Kubernetes Services gets a warning, but passes.
func TestPreCheckForServices(t *testing.T) {
	t.Parallel()
	got := checkServicesSupport(errors.New("kernel lacks BPF"))
	if got.Health() != check.Warning || !strings.Contains(got.Warnings[0].String(), "aether.io/services will have no effect on this node: kernel lacks BPF") {
		t.Errorf("got %+v", got)
	}
}

// A kernel that lacks a feature for access rules gets a warning, but passes.
func TestPreCheckForAccessRules(t *testing.T) {
	t.Parallel()
	got := checkAccessSupport(errors.New("kernel lacks NFT_CT"))
	if got.Health() != check.Warning || !strings.Contains(got.Warnings[0].String(), "will not start on this node") || !strings.Contains(got.Warnings[0].String(), "NFT_CT") {
		t.Errorf("got %+v", got)
	}
}
