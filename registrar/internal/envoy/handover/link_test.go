package handover

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
)

// The link points to the newest configured Envoy, and never replaces a running Envoy's admin socket.
func TestTarget(t *testing.T) {
	t.Parallel()
	const path = "/run/admin.sock"
	old, fresh := cache.Envoy{Admin: "/run/a.sock"}, cache.Envoy{Admin: "/run/b.sock"}
	starting, draining := fresh, fresh
	starting.Missing, draining.Draining = "its listeners", true
	for name, c := range map[string]struct {
		envoys []cache.Envoy
		want   string
	}{
		"none":                          {nil, ""},
		"the newest":                    {[]cache.Envoy{old, fresh}, "/run/b.sock"},
		"one that starts":               {[]cache.Envoy{old, starting}, "/run/a.sock"},
		"one that drains":               {[]cache.Envoy{old, draining}, "/run/a.sock"},
		"one without a path":            {[]cache.Envoy{{}}, ""},
		"one with the path of the link": {[]cache.Envoy{{Admin: path}, fresh}, ""},
	} {
		if got := chooseLinkTarget(c.envoys, path); got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}

// A link replaces the link or the dead socket that is there, and leads to the same socket from
// every mount namespace.
func TestLink(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	path := filepath.Join(dir, "admin.sock")
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"a.sock", "b.sock", "b.sock"} {
		if err := replaceLink(path, filepath.Join(dir, want)); err != nil {
			t.Fatal(err)
		}
		if got, err := os.Readlink(path); err != nil || got != want {
			t.Errorf("it leads to %q (%v), want %q", got, err, want)
		}
	}
}

// An Envoy may create its socket at the link's path. After that Envoy exits, the link to the other Envoy is
// restored, even though the target has not changed.
func TestLinkReturns(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	path, other := filepath.Join(dir, "admin.sock"), cache.Envoy{Admin: filepath.Join(dir, "new.sock")}
	synctest.Test(t, func(t *testing.T) {
		envoys := &changing{}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go New(Config{Envoys: envoys, Link: path, Log: slog.New(slog.DiscardHandler)}).Run(ctx)
		connect := func(now ...cache.Envoy) {
			envoys.now.Store(&now)
			time.Sleep(2 * linkInterval)
			synctest.Wait()
		}
		connect(other)
		// The Envoy puts its socket in place of the link, and leaves it behind.
		if err := errors.Join(os.Remove(path), os.WriteFile(path, nil, 0o600)); err != nil {
			t.Fatal(err)
		}
		connect(other, cache.Envoy{Admin: path})
		connect(other)
		if got, err := os.Readlink(path); err != nil || got != "new.sock" {
			t.Errorf("it leads to %q (%v)", got, err)
		}
	})
}

// Creating the link is retried while the same Envoy runs. Once created, it is not recreated, because a starting
// Envoy may put its socket there before it connects.
func TestLinkIsTriedAgain(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	run := filepath.Join(dir, "run")
	path := filepath.Join(run, "admin.sock")
	synctest.Test(t, func(t *testing.T) {
		envoys := &changing{}
		envoys.now.Store(&[]cache.Envoy{{Admin: filepath.Join(run, "new.sock")}})
		var log bytes.Buffer
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go New(Config{Envoys: envoys, Link: path, Log: slog.New(slog.NewTextHandler(&log, nil))}).Run(ctx)
		check := func() {
			time.Sleep(3 * linkInterval)
			synctest.Wait()
		}
		check()
		if n := strings.Count(log.String(), "cannot link"); n != 1 {
			t.Errorf("%d warnings:\n%s", n, log.String())
		}
		if err := os.Mkdir(run, 0o700); err != nil {
			t.Fatal(err)
		}
		check()
		if got, err := os.Readlink(path); err != nil || got != "new.sock" {
			t.Errorf("it leads to %q (%v)", got, err)
		}
		if err := errors.Join(os.Remove(path), os.WriteFile(path, nil, 0o600)); err != nil {
			t.Fatal(err)
		}
		check()
		if got, err := os.Readlink(path); err == nil {
			t.Errorf("the socket of an Envoy that starts was replaced by a link to %q", got)
		}
	})
}

// changing are Envoys that come and go.
type changing struct{ now atomic.Pointer[[]cache.Envoy] }

func (c *changing) Envoys() []cache.Envoy {
	if now := c.now.Load(); now != nil {
		return *now
	}
	return nil
}

func (*changing) SetLeaving(string)  {}
func (*changing) SetDraining(string) {}
