package handover

import (
	"io/fs"
	"os"
	"time"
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
