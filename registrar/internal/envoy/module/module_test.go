package module

import (
	"debug/elf"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/scripts/harness/sandbox"
)

func TestMain(m *testing.M) { os.Exit(sandbox.Run(m.Run)) }

func mountTmpfs(t *testing.T, flags uintptr) string {
	t.Helper()
	dir := t.TempDir()
	if err := unix.Mount("tmpfs", dir, "tmpfs", flags, ""); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	return dir
}

// Each library is for its architecture, and has the name by which resources refer to it. It needs no other library, so
// that it loads in every image of Envoy. Its symbols are resolved when it is loaded, so that an Envoy that lacks one does not start.
func TestLibraries(t *testing.T) {
	t.Parallel()
	for name, machine := range map[string]elf.Machine{"portolan-amd64.so": elf.EM_X86_64, "portolan-arm64.so": elf.EM_AARCH64} {
		f, err := elf.Open(name)
		if err != nil {
			t.Fatal(err)
		}
		soname, errName := f.DynString(elf.DT_SONAME)
		needed, errNeeded := f.ImportedLibraries()
		flags, errFlags := f.DynValue(elf.DT_FLAGS)
		if err := errors.Join(errName, errNeeded, errFlags, f.Close()); err != nil {
			t.Fatal(err)
		}
		if f.Machine != machine || !slices.Equal(soname, []string{"libportolan.so"}) || len(needed) > 0 ||
			len(flags) != 1 || elf.DynFlag(flags[0])&elf.DF_BIND_NOW == 0 {
			t.Errorf("%s is for %s, is named %q, needs %q, and has the flags %x", name, f.Machine, soname, needed, flags)
		}
	}
}

// Write replaces the file instead of changing it, because a running Envoy has mapped the old one.
func TestWriteReplacesFile(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "module.so")
	if err := errors.Join(os.WriteFile(path, []byte("old"), 0o600), os.Link(path, path+".loaded"), Write(path)); err != nil {
		t.Fatal(err)
	}
	if old, err := os.ReadFile(path + ".loaded"); string(old) != "old" || !isCurrent(path) {
		t.Errorf("the old file has %d bytes (%v), and the new file is current: %t", len(old), err, isCurrent(path))
	}
}

// On a read-only disk, Write succeeds only if the file is already current.
func TestWriteOnReadOnlyDisk(t *testing.T) {
	t.Parallel()
	dir := mountTmpfs(t, 0)
	current, outdated := filepath.Join(dir, "current.so"), filepath.Join(dir, "outdated.so")
	err := errors.Join(Write(current), os.WriteFile(outdated, []byte("old"), 0o600), unix.Mount("", dir, "", unix.MS_REMOUNT|unix.MS_RDONLY, ""))
	if err != nil {
		t.Fatal(err)
	}
	if err := Write(current); err != nil {
		t.Errorf("with a current file: %v", err)
	}
	if err := Write(outdated); !errors.Is(err, unix.EROFS) {
		t.Errorf("with an outdated file: got %v, want EROFS", err)
	}
}

// Write refuses a directory from which Envoy could not load the library.
func TestWriteRefusesNoExec(t *testing.T) {
	t.Parallel()
	if err := Write(filepath.Join(mountTmpfs(t, unix.MS_NOEXEC), "new", "module.so")); !errors.Is(err, ErrNoExec) {
		t.Errorf("got %v, want ErrNoExec", err)
	}
}
