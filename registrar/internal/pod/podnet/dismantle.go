package podnet

import (
	"errors"
	"os"
	"path/filepath"

	"github.com/portolan-mesh/portolan/api/cni/labeled"
	"github.com/portolan-mesh/portolan/api/cni/protected"
	"github.com/portolan-mesh/portolan/registrar/internal/host/destinations"
	"github.com/portolan-mesh/portolan/registrar/internal/host/state"
	"github.com/portolan-mesh/portolan/registrar/internal/identity"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/attach"
)

// MigrationDir returns the directory for handover.Config.MigrationDir, which is next to the pin directory.
func MigrationDir(netnsDir string) string { return filepath.Clean(netnsDir) + ".migration" }

// NamesDir returns the directory for podnames.Index, which is next to the pin directory.
func NamesDir(netnsDir string) string { return filepath.Clean(netnsDir) + ".names" }

// Dismantle permanently removes the mesh from a node (see attach.Manager.Dismantle). It keeps the services' names and
// addresses for a later installation. It also keeps a single machine's CA, which others may trust.
func Dismantle(pods *attach.Manager, netnsDir, stateDir string) error {
	return errors.Join(
		pods.Dismantle(),
		removePins(netnsDir),
		os.RemoveAll(MigrationDir(netnsDir)),
		os.RemoveAll(NamesDir(netnsDir)),
		os.RemoveAll(protected.Path(stateDir)),
		os.RemoveAll(labeled.Path(stateDir)),
		destinations.Remove(destinations.Dir(netnsDir)),
		// The signer's key was deleted with its namespace. After a reinstallation, nodes with the old certificates and
		// roots would reject nodes with the new ones, and vice versa.
		identity.RemoveIssued(filepath.Join(stateDir, state.CADir)),
	)
}
