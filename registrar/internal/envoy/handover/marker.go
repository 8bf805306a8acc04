package handover

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/descriptors"
)

// markerSuffix follows the path of an Envoy's admin socket in the path of an empty file, whose modification time is the
// beginning of that Envoy's drain.
const markerSuffix = ".draining"

// readMarker returns when the Envoy's drain began, or zero. A marker from before the socket belongs to an earlier Envoy.
func readMarker(admin string) time.Time {
	marker, markerErr := os.Stat(admin + markerSuffix)
	socket, socketErr := os.Stat(admin)
	if markerErr != nil || socketErr != nil || marker.ModTime().Before(socket.ModTime()) {
		return time.Time{}
	}
	return marker.ModTime()
}

func writeMarker(admin string, since time.Time) error {
	return errors.Join(os.WriteFile(admin+markerSuffix, nil, 0o600), os.Chtimes(admin+markerSuffix, since, since))
}

// removeStaleMarkers removes the files in dir that belong to an admin socket that no longer exists.
func removeStaleMarkers(dir string) {
	for _, suffix := range []string{markerSuffix, descriptors.Suffix} {
		paths, _ := filepath.Glob(filepath.Join(dir, "*"+suffix)) // the pattern is valid
		for _, path := range paths {
			if _, err := os.Lstat(strings.TrimSuffix(path, suffix)); errors.Is(err, fs.ErrNotExist) {
				_ = os.Remove(path) // it stays until the next replacement
			}
		}
	}
}
