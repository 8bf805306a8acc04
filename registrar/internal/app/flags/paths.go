package flags

import (
	"errors"

	"github.com/spf13/pflag"

	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
)

// NodePaths holds the paths that the plugin and the registrar share. All commands on a node need
// the same values.
type NodePaths struct {
	CNISocket, NetnsDir, SpoolDir, StateDir string
}

// AddFlags adds the flags for all paths.
func (p *NodePaths) AddFlags(f *pflag.FlagSet) {
	f.StringVar(&p.StateDir, "state-dir", DefaultStateDir, "directory for the state that survives a restart of 'registrar run'")
	f.StringVar(&p.CNISocket, "cni-socket", cniv1.DefaultSocket, "socket on which 'registrar run' serves the CNI plugin")
	f.StringVar(&p.NetnsDir, "netns-dir", cniv1.DefaultNetnsDir, "directory of the plugin's network namespace pins")
	f.StringVar(&p.SpoolDir, "spool-dir", cniv1.DefaultSpoolDir, "directory of the plugin's notes for a registrar that was unavailable")
}

// Validate returns an error for each relative path.
func (p *NodePaths) Validate() error {
	return errors.Join(ValidateAbsolute("cni-socket", p.CNISocket), ValidateAbsolute("netns-dir", p.NetnsDir),
		ValidateAbsolute("spool-dir", p.SpoolDir), ValidateAbsolute("state-dir", p.StateDir))
}
