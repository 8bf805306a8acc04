// Package hold keeps the kubelet from stopping Envoy before mesh DNS of the same pod has exited.
//
// Envoy's image has no program that could wait for that. Mesh DNS therefore copies a small one into a shared volume, and locks the
// copy for as long as it runs. Envoy's preStop hook runs the copy, which waits for the lock. The drain locks a second file, by
// which the hook notices if the kubelet stops only Envoy.
//
// Rejected: making Envoy a sidecar. If the container runtime restarts during a drain, the kubelet fails to stop the other
// container, and then waits the whole grace period for the sidecar's turn without a retry.
package hold

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/host/atomicfile"
)

// Program is the name of the hook's program, which is next to the registrar in the mesh's image.
const Program = "portolan-hold"

const (
	drainSuffix  = ".drain"
	pollInterval = 250 * time.Millisecond
	// drainTimeout is longer than a drain takes to start, and than mesh DNS takes to exit after it.
	drainTimeout = 5 * time.Minute
)

// Acquire copies the program at source to path, and makes AwaitRelease wait until the result is closed or this process exits.
func Acquire(source, path string) (*os.File, error) {
	// A running hook waits for the file that it was started from, so an existing copy stays.
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
		if err := copyProgram(source, path); err != nil {
			return nil, fmt.Errorf("copy the hook of Envoy's container: %w", err)
		}
	}
	return lockFile(path, 0, syscall.LOCK_SH)
}

// AcquireForDrain tells AwaitRelease that a drain runs, until the result is closed or this process exits.
func AcquireForDrain(path string) (*os.File, error) {
	return lockFile(path+drainSuffix, os.O_CREATE, syscall.LOCK_SH)
}

// AwaitRelease returns when no process holds the file at path, or when no drain has run for drainTimeout.
func AwaitRelease(path string) {
	for drained := time.Now(); isHeld(path) && time.Since(drained) < drainTimeout; time.Sleep(pollInterval) {
		if isHeld(path + drainSuffix) {
			drained = time.Now()
		}
	}
}

// isHeld assumes a holder if it cannot tell, because stopping Envoy would close connections.
func isHeld(path string) bool {
	file, err := lockFile(path, 0, syscall.LOCK_EX|syscall.LOCK_NB)
	if err != nil {
		return !errors.Is(err, fs.ErrNotExist)
	}
	_ = file.Close() // nothing was written
	return false
}

func copyProgram(source, path string) error {
	program, err := os.Open(source)
	if err != nil {
		return err
	}
	return errors.Join(atomicfile.Write(path, program, atomicfile.Options{Mode: 0o755, Volatile: true}), program.Close())
}

func lockFile(path string, flags, how int) (*os.File, error) {
	file, err := os.OpenFile(path, os.O_RDONLY|flags, 0o600)
	if err != nil {
		return nil, err
	}
	if err := syscall.Flock(int(file.Fd()), how); err != nil {
		return nil, errors.Join(fmt.Errorf("lock %s: %w", path, err), file.Close())
	}
	return file, nil
}
