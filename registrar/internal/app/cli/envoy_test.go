package cli

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/app/apptest"
	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/handover"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// serveAt serves an admin interface at a unix socket until the returned server is closed.
func serveAt(t *testing.T, path string, h http.HandlerFunc) *httptest.Server {
	t.Helper()
	l, err := net.Listen("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	server := httptest.NewUnstartedServer(h)
	server.Listener = l
	server.Start()
	t.Cleanup(server.Close)
	return server
}

// drainRig is a registrar and a draining Envoy with one connection.
type drainRig struct {
	envoyConfig
	dir              string
	registrar, envoy *httptest.Server
	// requests receives the query of a request to the registrar, and asked a request to Envoy for its connections.
	requests           chan url.Values
	asked              chan struct{}
	isSupervised, isUp atomic.Bool
}

func newDrainRig(t *testing.T, since time.Time) *drainRig {
	t.Helper()
	dir := t.TempDir()
	r := &drainRig{
		dir: dir, requests: make(chan url.Values, 100), asked: make(chan struct{}, 100),
		Socket: filepath.Join(dir, "admin"), Admin: filepath.Join(dir, "old.sock"), NetnsDir: filepath.Join(dir, "netns"),
		SuccessorTimeout: time.Millisecond, RollbackLimit: time.Millisecond,
	}
	r.isSupervised.Store(true)
	r.isUp.Store(true)
	r.registrar = serveAt(t, r.Socket, func(w http.ResponseWriter, req *http.Request) {
		process.WriteJSON(w, handover.Progress{Since: since, Supervised: r.isSupervised.Load(), Left: []model.EnvoyUse{{Called: "database", Count: 1}}})
		r.requests <- req.URL.Query()
	})
	r.envoy = serveAt(t, r.Admin, func(w http.ResponseWriter, req *http.Request) {
		if !strings.Contains(req.FormValue("filter"), "upstream_rq_active") {
			_, _ = io.WriteString(w, "listener_manager.listener_stopped: 1\n")
			return
		}
		if !r.isUp.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
		_, _ = io.WriteString(w, "cluster.database.upstream_rq_active: 1\n")
		r.asked <- struct{}{}
	})
	return r
}

// start runs the drain. The channel receives its cutoff and its error.
func (r *drainRig) start(t *testing.T) <-chan string {
	t.Helper()
	ctx, ended := wait.Context(t), make(chan string, 1)
	go func() {
		cutoff, err := r.drain(ctx)
		ended <- fmt.Sprintf("%q, %v", cutoff, err)
	}()
	return ended
}

// wantPolls fails the test unless the drain continues for longer than its timeouts, and returns the last poll.
func wantPolls[T any](t *testing.T, polls chan T, ended <-chan string) (last T) {
	t.Helper()
	for range len(polls) + 3 {
		select {
		case last = <-polls:
		case result := <-ended:
			t.Fatalf("the drain has ended with %s", result)
		}
	}
	return last
}

func wantEnd(t *testing.T, ended <-chan string, want string) {
	t.Helper()
	if got := <-ended; !strings.Contains(got, want) {
		t.Errorf("the drain has ended with %s, want %s", got, want)
	}
}

// A drain continues while the registrar is unavailable. If the mesh is uninstalled from the node meanwhile, the command
// stops waiting for the remaining connections.
func TestDrainWithoutMesh(t *testing.T) {
	t.Parallel()
	r := newDrainRig(t, time.Now())
	marker := filepath.Join(r.dir, "registrar.started")
	apptest.WriteFile(t, marker, "")
	ended := r.start(t)
	<-r.requests
	r.registrar.Close()
	wantPolls(t, r.asked, ended)
	if err := os.Remove(marker); err != nil {
		t.Fatal(err)
	}
	wantEnd(t, ended, "the mesh was uninstalled")
}

// A restarted kubelet runs the command again. It resumes the drain without a registrar, outlasts an Envoy that does not
// respond, and returns when that Envoy has exited.
func TestDrainResumes(t *testing.T) {
	t.Parallel()
	r := newDrainRig(t, time.Now())
	r.registrar.Close()
	ended := r.start(t)
	wantPolls(t, r.asked, ended)
	r.isUp.Store(false)
	wantPolls(t, r.asked, ended)
	r.envoy.Close()
	wantEnd(t, ended, `"", <nil>`)
}

// Either process of the new data plane keeps a drain going, and another old Envoy does not.
func TestDrainNeedsSuccessor(t *testing.T) {
	t.Parallel()
	r := newDrainRig(t, time.Now())
	r.DNSSocket = filepath.Join(r.dir, "dns")
	serveStats := func(name, stats string) *httptest.Server {
		return serveAt(t, filepath.Join(r.dir, name), func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, stats) })
	}
	serveStats("older.sock", "server.concurrency: 2\nlistener_manager.listener_stopped: 1\n")
	dns := serveStats("dns", "")
	ended := r.start(t)
	wantPolls(t, r.requests, ended)
	envoy := serveStats("new.sock", "server.concurrency: 2\n")
	dns.Close()
	wantPolls(t, r.requests, ended)
	envoy.Close()
	wantEnd(t, ended, "neither mesh DNS nor another Envoy")
}

// The deadline counts from the beginning of the drain, even in a later run of the command. After a rollback to v0.6.0, the
// drain ends sooner.
func TestDrainLimits(t *testing.T) {
	t.Parallel()
	since := time.Now().Add(-time.Hour)
	r := newDrainRig(t, since)
	r.Limit = 3 * time.Hour
	ended := r.start(t)
	if got, want := wantPolls(t, r.requests, ended).Get("deadline"), since.Add(r.Limit).UTC().Format(time.RFC3339); got != want {
		t.Errorf("the deadline is %q, want %q", got, want)
	}
	r.isSupervised.Store(false)
	wantEnd(t, ended, "a registrar of v0.6.0")
}
