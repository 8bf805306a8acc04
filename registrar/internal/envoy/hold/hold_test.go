package hold

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func writeSource(t *testing.T) (source, path string) {
	t.Helper()
	dir := t.TempDir()
	source = filepath.Join(dir, "source")
	if err := os.WriteFile(source, []byte("program"), 0o600); err != nil {
		t.Fatal(err)
	}
	return source, filepath.Join(dir, "copy")
}

// A restarted process holds the same file, for which a hook may already wait.
func TestAcquire(t *testing.T) {
	t.Parallel()
	source, path := writeSource(t)
	if _, err := Acquire(source+"-missing", path); err == nil || !strings.Contains(err.Error(), source+"-missing") {
		t.Errorf("without the program: got %v", err)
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
		if err != nil || info.Mode() != 0o755 || info.Size() != int64(len("program")) || !os.SameFile(first, info) || !isHeld(path) {
			t.Errorf("got the copy %+v, %v", info, err)
		}
		if err := held.Close(); err != nil || isHeld(path) {
			t.Errorf("after a close with %v, the file is still held", err)
		}
	}
}

func TestAwaitRelease(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct{ dnsExits, drainEnds, want time.Duration }{
		"a long drain":        {21 * time.Minute, 20 * time.Minute, 21 * time.Minute},
		"mesh DNS crashes":    {time.Minute, time.Hour, time.Minute},
		"only Envoy must end": {time.Hour, 0, drainTimeout},
	} {
		synctest.Test(t, func(t *testing.T) {
			source, path := writeSource(t)
			dns, errDNS := Acquire(source, path)
			drain, errDrain := AcquireForDrain(path)
			if errDNS != nil || errDrain != nil {
				t.Fatal(errDNS, errDrain)
			}
			time.AfterFunc(tt.dnsExits, func() { _ = dns.Close() })
			time.AfterFunc(tt.drainEnds, func() { _ = drain.Close() })
			start := time.Now()
			if AwaitRelease(path); time.Since(start).Round(time.Second) != tt.want {
				t.Errorf("%s: the hook ends after %s of the test's clock, want %s", name, time.Since(start), tt.want)
			}
			time.Sleep(time.Hour)
		})
	}
}
