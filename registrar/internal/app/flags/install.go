package flags

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/portolan-mesh/portolan/api/authority"
	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/registrar/internal/installer"
)

// The defaults of the installer's flags.
const (
	DefaultConfDir = "/etc/cni/net.d"
	DefaultBinDir  = "/opt/cni/bin"
	// defaultConfName is a name that Multus ignores. On a new node, Multus may start after the registrar.
	defaultConfName = "00-multus-portolan.conflist"
	// installInterval is how often the chain is checked without an event.
	installInterval = 5 * time.Second
)

// BypassList lists the namespaces whose pods never join the mesh. The plugin, the registrar and the signer need the
// same list.
type BypassList []string

// AddFlag adds --bypass-namespaces.
func (b *BypassList) AddFlag(f *pflag.FlagSet) {
	f.StringSliceVar((*[]string)(b), "bypass-namespaces", cniv1.DefaultBypass(), "namespaces whose pods never join the mesh and never wait for it")
}

// Validate returns an error for each invalid namespace.
func (b BypassList) Validate() error {
	var errs []error
	for _, ns := range b {
		if !authority.ValidLabel(ns) {
			errs = append(errs, fmt.Errorf("--bypass-namespaces: %q is not a DNS label", ns))
		}
	}
	return errors.Join(errs...)
}

// WithNamespace returns the sorted list including own, the mesh's namespace, which is always bypassed. An empty own
// adds nothing.
func (b BypassList) WithNamespace(own string) []string {
	all := slices.Clone(b)
	if own != "" {
		all = append(all, own)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// ChainDirs holds the container runtime's CNI directories. If both are empty, nothing is installed.
type ChainDirs struct{ ConfDir, BinDir string }

// AddFlags adds the flags for both directories, with the given defaults.
func (d *ChainDirs) AddFlags(f *pflag.FlagSet, confDir, binDir string) {
	none := ""
	if confDir == "" {
		none = " (default: nothing is installed)"
	}
	f.StringVar(&d.ConfDir, "cni-conf-dir", confDir, "directory of the runtime's network configurations, with the chain that the plugin is in"+none)
	f.StringVar(&d.BinDir, "cni-bin-dir", binDir, "directory of the runtime's CNI plugins, with the plugin's binary"+none)
}

// Enabled reports whether either directory is set.
func (d *ChainDirs) Enabled() bool { return d.ConfDir != "" || d.BinDir != "" }

// Validate returns an error unless both directories are absolute paths.
func (d *ChainDirs) Validate() error {
	return errors.Join(ValidateAbsolute("cni-conf-dir", d.ConfDir), ValidateAbsolute("cni-bin-dir", d.BinDir))
}

// Install holds the flags that select what is installed, and where.
type Install struct {
	ChainDirs
	Source, ConfName string
	Bypass           BypassList
	DaemonSet        string
}

// AddFlags adds the flags of `registrar run`, where installing is off by default.
func (c *Install) AddFlags(f *pflag.FlagSet) {
	c.AddChainFlags(f, "", "")
	f.StringVar(&c.DaemonSet, "daemonset", "", "namespace/name of this process's DaemonSet: bypass its namespace, remove the node's startup taint, and unchain the plugin on exit once it is deleted (default: the plugin stays)")
}

// AddChainFlags adds the flags that `registrar run` and `registrar install` share.
func (c *Install) AddChainFlags(f *pflag.FlagSet, confDir, binDir string) {
	c.ChainDirs.AddFlags(f, confDir, binDir)
	f.StringVar(&c.Source, "cni-bin-source", "", "the plugin's binary to install (default: "+installer.PluginType+" next to this binary)")
	f.StringVar(&c.ConfName, "cni-conf-name", defaultConfName, "file name of the mesh's copy of the network configuration, which must sort first; Multus ignores names that begin with 00-multus")
	c.Bypass.AddFlag(f)
}

// Validate returns an error for each invalid flag.
func (c *Install) Validate() error {
	var errs []error
	if c.Enabled() {
		errs = append(errs, c.ChainDirs.Validate())
	}
	errs = append(errs, c.Bypass.Validate())
	if namespace, name, ok := strings.Cut(c.DaemonSet, "/"); c.DaemonSet != "" && (!ok || namespace == "" || name == "") {
		errs = append(errs, fmt.Errorf("--daemonset %q: must be namespace/name", c.DaemonSet))
	}
	return errors.Join(errs...)
}

// ListBypassed returns the namespaces whose pods never join.
func (c *Install) ListBypassed() []string {
	own, _, _ := strings.Cut(c.DaemonSet, "/")
	return c.Bypass.WithNamespace(own)
}

// BuildConfig returns the installer's configuration. The plugin's entry gets only paths that
// differ from the plugin's own defaults.
func (c *Install) BuildConfig(paths NodePaths) (installer.Config, error) {
	source := c.Source
	if source == "" {
		self, err := os.Executable()
		if err != nil {
			return installer.Config{}, fmt.Errorf("find this binary's directory (or set --cni-bin-source): %w", err)
		}
		source = filepath.Join(filepath.Dir(self), installer.PluginType)
	}
	bypass := c.ListBypassed()
	if slices.Equal(bypass, cniv1.DefaultBypass()) {
		bypass = nil
	}
	return installer.Config{
		ConfDir: c.ConfDir, BinDir: c.BinDir, Source: source, OwnedName: c.ConfName, Poll: installInterval, Now: time.Now,
		Entry: installer.Entry{
			Socket: omitDefault(paths.CNISocket, cniv1.DefaultSocket), SpoolDir: omitDefault(paths.SpoolDir, cniv1.DefaultSpoolDir), NetnsDir: omitDefault(paths.NetnsDir, cniv1.DefaultNetnsDir),
			StateDir: omitDefault(paths.StateDir, cniv1.DefaultStateDir), BypassNamespaces: bypass,
		},
	}, nil
}

func omitDefault(value, byDefault string) string {
	if value == byDefault {
		return ""
	}
	return value
}
