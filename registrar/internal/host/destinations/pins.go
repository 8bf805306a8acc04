package destinations

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Probe returns the error that Open would return for missing kernel support. It uses a BPF file system that is
// attached nowhere, so it leaves nothing behind.
func Probe() error {
	config, err := unix.Fsopen("bpf", unix.FSOPEN_CLOEXEC)
	if err != nil {
		return explainError("create a BPF file system", err)
	}
	defer func() { _ = unix.Close(config) }()
	if err := unix.FsconfigCreate(config); err != nil {
		return explainError("create a BPF file system", err)
	}
	mount, err := unix.Fsmount(config, unix.FSMOUNT_CLOEXEC, 0)
	if err != nil {
		return explainError("mount a BPF file system", err)
	}
	defer func() { _ = unix.Close(mount) }()
	t := New(fmt.Sprintf("/proc/self/fd/%d", mount))
	t.capacity = 1
	defer t.Close()
	return t.Open()
}

// Remove deletes the pins in dir, unmounts it and removes it. A missing directory is not an error. The kernel frees
// the map when no process and no pod's rules refer to it.
func Remove(dir string) error {
	if err := removeMount(dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove the BPF file system: %w", err)
	}
	return nil
}

// RemoveAbortProgram deletes the pin in dir that the table inet portolan_aborts of v0.6.0 uses, if it exists.
func RemoveAbortProgram(dir string) error {
	if err := os.Remove(filepath.Join(dir, pinPrefix+"aborted-v1")); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func removeMount(dir string) error {
	for isBPF(dir) {
		// Containers can have copies of the mount, which would keep the pins.
		files, err := os.ReadDir(dir)
		for _, f := range files {
			if strings.HasPrefix(f.Name(), pinPrefix) {
				err = errors.Join(err, os.Remove(filepath.Join(dir, f.Name())))
			}
		}
		if err != nil {
			return err
		}
		if err := unix.Unmount(dir, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW); err != nil {
			return &fs.PathError{Op: "unmount", Path: dir, Err: err}
		}
	}
	// A file, or a directory with files, belongs to someone else.
	if err := unix.Rmdir(dir); err != nil && !errors.Is(err, unix.ENOTEMPTY) && !errors.Is(err, unix.ENOTDIR) {
		return &fs.PathError{Op: "remove", Path: dir, Err: err}
	}
	return nil
}

func isBPF(dir string) bool {
	var s unix.Statfs_t
	return unix.Statfs(dir, &s) == nil && uint32(s.Type) == unix.BPF_FS_MAGIC
}

// mountBPF mounts a BPF file system on dir, unless one is there.
func mountBPF(dir string) error {
	if isBPF(dir) {
		return nil
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("create the directory for BPF pins: %w", err)
	}
	// The lock keeps two tables from mounting concurrently, which would hide the first table's pins.
	lock, err := os.Open(dir)
	if err != nil {
		return fmt.Errorf("open the directory for BPF pins: %w", err)
	}
	defer func() { _ = lock.Close() }()
	if err := unix.Flock(int(lock.Fd()), unix.LOCK_EX); err != nil {
		return &fs.PathError{Op: "lock", Path: dir, Err: err}
	}
	// A forked child can hold a copy of the descriptor, so closing it would not release the lock immediately.
	defer func() { _ = unix.Flock(int(lock.Fd()), unix.LOCK_UN) }()
	if isBPF(dir) {
		return nil
	}
	if err := unix.Mount("bpf", dir, "bpf", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, "mode=0700"); err != nil {
		return explainError("mount a BPF file system on "+dir, err)
	}
	return nil
}

// openMap opens the pinned map, or creates a map if there is no pin.
func openMap(path string, keyBytes, valueBytes, capacity uint32) (*ebpf.Map, error) {
	// Before Linux 5.11, maps and programs count against this limit. If it is too low, the error below says so.
	_ = unix.Setrlimit(unix.RLIMIT_MEMLOCK, &unix.Rlimit{Cur: unix.RLIM_INFINITY, Max: unix.RLIM_INFINITY})
	spec := &ebpf.MapSpec{
		Name: "portolan", Type: ebpf.Hash, KeySize: keyBytes, ValueSize: valueBytes,
		MaxEntries: capacity, Flags: unix.BPF_F_NO_PREALLOC,
	}
	if !exists(path) {
		m, err := ebpf.NewMap(spec)
		if err != nil {
			return nil, explainError("create a BPF map", err)
		}
		return m, nil
	}
	m, err := ebpf.LoadPinnedMap(path, nil)
	if err == nil {
		if err = spec.Compatible(m); err == nil {
			return m, nil
		}
		_ = m.Close()
	}
	return nil, fmt.Errorf("open the BPF map %s: %w: %w", path, err, model.Fix("delete that file, and the registrar creates a new map"))
}

// pinMap creates a map's pin if it is missing, and returns the map's ID.
func pinMap(path string, m *ebpf.Map) (ebpf.MapID, error) {
	info, err := m.Info()
	if err != nil {
		return 0, explainError("read the BPF map's ID", err)
	}
	if !exists(path) {
		// Pin does nothing while the library believes that the map is pinned.
		if err := errors.Join(m.Unpin(), m.Pin(path)); err != nil {
			return 0, explainError("pin the BPF map at "+path, err)
		}
	}
	id, _ := info.ID() // every kernel that can run the capture has IDs
	return id, nil
}

// pinAll creates the missing pins of the maps and their programs, and returns the programs' path prefix.
func (l layout) pinAll(dir string, m, refusals *ebpf.Map) (string, error) {
	path := filepath.Join(dir, l.pin)
	id, err := pinMap(path, m)
	refusalsID, refusalsErr := pinMap(path+refusalsSuffix, refusals)
	if err := cmp.Or(err, refusalsErr); err != nil {
		return "", err
	}
	programs := fmt.Sprintf("%s-%d-%d-", path, id, refusalsID)
	for name, want := range l.selects {
		if exists(programs + name) {
			continue
		}
		if err := pinProgram(programs+name, buildProgram(m, refusals, want)); err != nil {
			return "", explainError("load the BPF program "+programs+name, err)
		}
	}
	return programs, nil
}

func pinProgram(path string, instructions asm.Instructions) error {
	program, err := ebpf.NewProgram(&ebpf.ProgramSpec{Name: "portolan", Type: ebpf.SocketFilter, Instructions: instructions})
	if err != nil {
		return err
	}
	return errors.Join(program.Pin(path), program.Close())
}

// hasPins reports whether all pins that pinAll created still exist.
func (l layout) hasPins(dir, programs string) bool {
	for name := range l.selects {
		if !exists(programs + name) {
			return false
		}
	}
	return exists(filepath.Join(dir, l.pin)) && exists(filepath.Join(dir, l.pin+refusalsSuffix))
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// explainError adds the action and the fix to an error from the kernel.
func explainError(action string, err error) error {
	err = fmt.Errorf("%s: %w", action, err)
	switch {
	case errors.Is(err, unix.ENOSYS), errors.Is(err, unix.ENODEV), errors.Is(err, ebpf.ErrNotSupported):
		return &capture.FeatureError{Feature: "BPF (CONFIG_BPF_SYSCALL)", Err: err}
	case errors.Is(err, unix.EPERM):
		return fmt.Errorf("%w: %w", err, model.Fix("run the registrar privileged, with a security policy that allows bpf and mount"))
	}
	return err
}
