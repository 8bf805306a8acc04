package module

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/registrar/internal/host/atomicfile"
)

// ErrNoExec reports a file system from which no process can load a library.
var ErrNoExec = errors.New("its file system is mounted noexec")

// Write writes the library to path, and creates its directory. An Envoy that has loaded an earlier file from that path keeps it.
func Write(path string) error {
	if library == "" {
		return fmt.Errorf("the module for Envoy exists for amd64 and arm64, but this registrar is built for %s", runtime.GOARCH)
	}
	dir := filepath.Dir(path)
	if err := os.MkdirAll(dir, 0o755); err != nil { //nolint:gosec // Envoy may run as another user
		return fmt.Errorf("create the directory for Envoy's module: %w", err)
	}
	var mount unix.Statfs_t
	if unix.Statfs(dir, &mount) == nil && mount.Flags&unix.ST_NOEXEC != 0 {
		return fmt.Errorf("%s cannot be loaded, because %w", path, ErrNoExec)
	}
	// A full or read-only disk must not keep Envoy from restarting with the file that it had.
	if err := atomicfile.Write(path, strings.NewReader(library), atomicfile.Options{Mode: 0o644}); err != nil && !isCurrent(path) {
		return fmt.Errorf("write Envoy's module: %w", err)
	}
	return nil
}

func isCurrent(path string) bool {
	content, err := os.ReadFile(path)
	return err == nil && string(content) == library
}
