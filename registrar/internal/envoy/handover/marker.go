package handover

import (
	"io/fs"
	"os"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
)

// The admin socket of an old Envoy has the sticky bit, which means nothing else on a socket, and the beginning of the drain
// as its modification time. That survives the registrar, and the next Envoy at the same path creates a new socket.

// readMarker returns when the Envoy's drain began, or zero.
func readMarker(admin string) time.Time {
	info, err := os.Lstat(admin)
	if err != nil || info.Mode()&fs.ModeSticky == 0 {
		return time.Time{}
	}
	return info.ModTime()
}

func writeMarker(admin string, since time.Time) error {
	info, err := os.Stat(admin)
	if err != nil {
		return err
	}
	if err := os.Chtimes(admin, since, since); err != nil {
		return err
	}
	return os.Chmod(admin, info.Mode()|fs.ModeSticky)
}

// HasOld reports whether a connected Envoy is old, even before the Manager has recognized it.
func HasOld(envoys Envoys) bool {
	return slices.ContainsFunc(envoys.Envoys(), func(e cache.Envoy) bool { return !readMarker(e.Admin).IsZero() })
}
