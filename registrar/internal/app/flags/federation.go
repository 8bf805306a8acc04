package flags

import (
	"github.com/spf13/pflag"

	"github.com/portolan-mesh/portolan/registrar/internal/federation/kubernetes"
)

// DefaultSessionAddress is where other meshes open sessions by default: a port on all addresses.
const DefaultSessionAddress = ":15444"

// FederationSettings holds the settings that apply to all of a mesh's FederationPeers.
type FederationSettings struct {
	// Ingress lists the addresses at which other meshes reach this mesh.
	Ingress []string
	// Roots is the directory of the root certificates that FederationPeers refer to by key.
	Roots string
}

// AddFlags adds the flags for these settings.
func (c *FederationSettings) AddFlags(f *pflag.FlagSet) {
	f.StringSliceVar(&c.Ingress, "federation-ingress", nil, "addresses, host:port, at which other meshes reach this mesh's ingress; FederationPeers with exports need them")
	f.StringVar(&c.Roots, "federation-roots", "", "directory with the root certificates of FederationPeers that only name a key (empty: each contains its own)")
}

// Validate returns an error if the roots directory is a relative path.
func (c *FederationSettings) Validate() error {
	if c.Roots == "" {
		return nil
	}
	return ValidateAbsolute("federation-roots", c.Roots)
}

// PeerSettings converts the settings for the FederationPeer reader.
func (c *FederationSettings) PeerSettings() kubernetes.Settings {
	return kubernetes.Settings{Ingress: c.Ingress, Roots: c.Roots}
}

// SessionNames is the name of a flag that `registrar federation run` and `registrar signer` share.
const SessionNames = "federation-session-names"
