package hold

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// The hook waits for a restarted process too, and for none that has exited.
func TestHold(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	source, path := filepath.Join(dir, "source"), filepath.Join(dir, "copy")
	if _, err := Acquire(source, path); err == nil || !strings.Contains(err.Error(), source) {
		t.Errorf("without the program: got %v", err)
	}
	if err := os.WriteFile(source, []byte("program"), 0o600); err != nil {
		t.Fatal(err)
	}
	var first os.FileInfo
	for range 2 {
		held, err := Acquire(source, path)
		if err != nil {
			t.Fatal(err)
		}
		info, err := held.Stat()
		if first == nil {
			first = info
		}
		if err != nil || info.Mode() != 0o755 || info.Size() != int64(len("program")) || !os.SameFile(first, info) {
			t.Errorf("got the copy %+v, %v", info, err)
		}
		if _, err := lockFile(path, syscall.LOCK_EX|syscall.LOCK_NB); !errors.Is(err, syscall.EWOULDBLOCK) {
			t.Errorf("while the file is held: got %v", err)
		}
		released := make(chan error)
		go func() { released <- AwaitRelease(path) }()
		if err := errors.Join(held.Close(), <-released); err != nil {
			t.Fatal(err)
		}
	}
}
