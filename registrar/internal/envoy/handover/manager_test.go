package handover

import (
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// connected are Envoys whose state does not change.
type connected []cache.Envoy

func (c connected) Envoys() []cache.Envoy { return c }
func (c connected) SetLeaving(string)     {}
func (c connected) SetDraining(string)    {}

// serveAdmin starts the admin interface of an Envoy with two threads, and returns its socket.
func serveAdmin(t *testing.T) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "good.sock")
	l, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, threadsStat+": 2\n")
	}))
	_ = s.Listener.Close()
	s.Listener = l
	s.Start()
	t.Cleanup(s.Close)
	return path
}

// newManager returns a Manager for a node without pods. Its link is in dir.
func newManager(dir string, envoys ...cache.Envoy) *Manager {
	return New(Config{
		Envoys: connected(envoys), Pods: func() []model.Pod { return nil }, Link: filepath.Join(dir, "admin.sock"),
		Log: slog.New(slog.DiscardHandler),
	})
}

// The link exists as soon as an Envoy is ready, without waiting for the periodic check.
func TestReadySetsLink(t *testing.T) {
	t.Parallel()
	path := serveAdmin(t)
	m := newManager(filepath.Dir(path), cache.Envoy{Admin: path})
	if err := m.Ready(t.Context(), path); err != nil {
		t.Fatal(err)
	}
	if got, err := os.Readlink(m.cfg.Link); err != nil || got != filepath.Base(path) {
		t.Errorf("the link leads to %q (%v), want %q", got, err, filepath.Base(path))
	}
}

// An Envoy that accepts everything replaces one that does not, and never the other way round.
func TestReadyWithOneBehind(t *testing.T) {
	t.Parallel()
	path := serveAdmin(t)
	behind := cache.Envoy{Admin: filepath.Join(t.TempDir(), "behind.sock"), Missing: "it rejected listener/in", Behind: true}
	m := newManager(filepath.Dir(path), behind, cache.Envoy{Admin: path})
	if err := m.Ready(t.Context(), path); err != nil {
		t.Errorf("the one that has everything: %v", err)
	}
	if err := m.Ready(t.Context(), behind.Admin); err == nil || !strings.Contains(err.Error(), behind.Missing) {
		t.Errorf("the one that is behind: %v, want %q", err, behind.Missing)
	}
	if p, err := m.Drain(t.Context(), path); err != nil || !strings.Contains(p.Waiting, behind.Missing) {
		t.Errorf("drain in favour of the one that is behind: %+v, %v", p, err)
	}
}
