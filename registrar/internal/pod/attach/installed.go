package attach

import (
	"os"

	"github.com/portolan-mesh/portolan/api/cni/spool"
)

// Installed reports whether a registrar with this pin directory has served pods since the last boot, and the mesh has
// not been removed from the node since.
func Installed(netnsDir string) bool {
	_, err := os.Stat(spool.MarkerPath(netnsDir))
	return err == nil
}
