package netns_test

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/plugins/netns"
	"github.com/portolan-mesh/portolan/scripts/harness/nettest"
)

// currentNetns returns the network namespace of the calling thread.
func currentNetns(t *testing.T) string {
	t.Helper()
	name, err := os.Readlink("/proc/thread-self/ns/net")
	if err != nil {
		t.Error(err)
	}
	return name
}

// Do runs the function in the namespace, returns its error, and leaves the caller where it was.
func TestDo(t *testing.T) {
	pod, before, inside := nettest.New(t), currentNetns(t), ""
	errTest := errors.New("test")
	if err := netns.Do(pod.Path, func() error { inside = currentNetns(t); return errTest }); !errors.Is(err, errTest) {
		t.Errorf("error %v", err)
	}
	if inside == before || inside == "" || currentNetns(t) != before {
		t.Errorf("before %s, inside %s, after %s", before, inside, currentNetns(t))
	}
}

// Only a path with nothing at it counts as gone, and the error names the path.
func TestDoWithoutNamespace(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for path, gone := range map[string]bool{filepath.Join(dir, "missing"): true, file: false} {
		err := netns.Do(path, func() error { t.Error("the function ran"); return nil })
		if err == nil || !strings.Contains(err.Error(), path) || errors.Is(err, netns.ErrGone) != gone || errors.Is(err, fs.ErrNotExist) != gone {
			t.Errorf("%s: %v; want gone: %v", path, err, gone)
		}
	}
	// A missing file that the function looks for is not a missing namespace.
	if err := netns.Do("/proc/self/ns/net", func() error { return fs.ErrNotExist }); errors.Is(err, netns.ErrGone) || !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("error of the function: %v", err)
	}
}
