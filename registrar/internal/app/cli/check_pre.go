package cli

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"

	"github.com/spf13/pflag"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/registrar/internal/app/flags"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/host/destinations"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/check"
	"github.com/portolan-mesh/portolan/registrar/internal/installer"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/inbound"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/podnet"
)

// preConfig describes the installation that `registrar check --pre` checks a node for.
type preConfig struct {
	dirs   flags.ChainDirs
	mesh   flags.Mesh
	ranges model.Ranges
	// listen holds the addresses on which the mesh's processes will listen.
	listen []string
	// envoy is the path of Envoy's binary, or empty for the binary next to the registrar.
	envoy     string
	moduleDir string
}

func (c *preConfig) addFlags(f *pflag.FlagSet) {
	c.dirs.AddFlags(f, flags.DefaultConfDir, flags.DefaultBinDir)
	c.mesh.AddRangeFlags(f)
	f.StringVar(&c.envoy, "envoy", "", "the Envoy that must be able to load the mesh's module; by default the envoy next to this binary, if there is one")
	f.StringVar(&c.moduleDir, "module-dir", filepath.Dir(resource.DefaultModulePath), "directory in which 'registrar bootstrap' will write the module")
}

func (c *preConfig) complete() error {
	c.mesh.Domain = flags.DefaultDomain
	vip4, vip6, err := c.mesh.Complete()
	c.ranges, c.listen = model.Ranges{vip4, vip6}, []string{flags.DefaultHTTP, flags.DefaultDNSHTTP}
	return errors.Join(err, c.dirs.Validate())
}

func (c *preConfig) runChecks(ctx context.Context) []check.Result {
	listen := make([]error, len(c.listen))
	for i, address := range c.listen {
		listen[i] = checkListen(ctx, address)
	}
	return []check.Result{
		{Name: "kernel", Problems: check.DescribeErrors(capture.Probe())},
		{Name: "CNI folders", Problems: check.DescribeErrors(installer.Check(c.dirs.ConfDir, c.dirs.BinDir))}, // scripts find it under this name in the JSON output
		{Name: "service addresses", Problems: check.DescribeErrors(c.checkOverlap())},
		{Name: "ports", Problems: check.DescribeErrors(listen...)},
		checkServicesSupport(destinations.Probe()),
		checkAccessSupport(inbound.Probe()),
		checkResetSupport(podnet.NewMonitor().Probe(ctx)),
		checkTokenSupport(inbound.ProbeNode()),
		c.checkEnvoy(ctx),
	}
}

// checkServicesSupport reports the result of the kernel probe for Kubernetes Services. A failure is only a warning,
// because mesh names work regardless.
func checkServicesSupport(probeErr error) check.Result {
	const name = "kernel for Services"
	if probeErr != nil {
		return check.NewWarning(name, fmt.Sprintf("%s will have no effect on this node: %v", annotation.KeyServices, probeErr))
	}
	return check.NewResult(name)
}

// checkAccessSupport reports the result of the kernel probe for access rules. A failure is only a warning, because pods
// without a rule work regardless.
func checkAccessSupport(probeErr error) check.Result {
	const name = "kernel for access rules"
	if probeErr != nil {
		return check.NewWarning(name, fmt.Sprintf("pods with an access rule will not start on this node, and plaintext will not be counted: %v", probeErr))
	}
	return check.NewResult(name)
}

// checkTokenSupport reports whether the node accepts the rules for probe tokens. A failure is only a warning, as in
// checkAccessSupport.
func checkTokenSupport(probeErr error) check.Result {
	const name = "probe tokens"
	if probeErr != nil {
		return check.NewWarning(name, fmt.Sprintf("pods with an access rule cannot start on this node: %v", probeErr))
	}
	return check.NewResult(name)
}

// checkResetSupport reports the result of the kernel probe for resetting sockets. A failure is only a warning, because
// access rules hold regardless.
func checkResetSupport(probeErr error) check.Result {
	const name = "kernel for resets"
	if reduced := podnet.ExplainProbe(probeErr); reduced != nil {
		return check.Result{Name: name, Warnings: check.DescribeErrors(reduced)}
	}
	if probeErr != nil {
		return check.NewWarning(name, fmt.Sprintf("cannot test whether the kernel resets sockets, which needs the options INET_DIAG and INET_DIAG_DESTROY: %v", probeErr))
	}
	return check.NewResult(name)
}

// checkListen returns the reason why listening on address fails, or nil if it succeeds.
func checkListen(ctx context.Context, address string) error {
	var lc net.ListenConfig
	l, err := lc.Listen(ctx, "tcp", address)
	if err != nil {
		return fmt.Errorf("%w: %w", err, model.Fix("stop the process that listens there, unless the mesh is already installed"))
	}
	_ = l.Close() // nothing connected to it
	return nil
}

// checkOverlap returns an error if one of the node's addresses is inside a VIP range.
func (c *preConfig) checkOverlap() error {
	own, err := net.InterfaceAddrs()
	if err != nil {
		return fmt.Errorf("cannot read the node's addresses: %w", err)
	}
	var addrs []netip.Addr
	for _, a := range own {
		if p, err := netip.ParsePrefix(a.String()); err == nil {
			addrs = append(addrs, p.Addr())
		}
	}
	if addr, in, hit := c.ranges.Hit(addrs); hit {
		return fmt.Errorf("the node's address %s is in %s, which is the mesh's VIP range: %w", addr, in,
			model.Fix("choose another range (settings vipRange and vipRange6, flags --vip-range and --vip-range6)"))
	}
	return nil
}
