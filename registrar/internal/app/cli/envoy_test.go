package cli

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/app/apptest"
	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/handover"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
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

// A drain continues while the registrar is unavailable. If the mesh is uninstalled from the node meanwhile, the command
// stops waiting for the remaining connections.
func TestDrainWithoutMesh(t *testing.T) {
	dir := t.TempDir()
	c := envoyConfig{
		Socket: filepath.Join(dir, "admin.sock"), Admin: filepath.Join(dir, "envoy.sock"), NetnsDir: filepath.Join(dir, "netns"), SuccessorTimeout: time.Millisecond,
	}
	marker := filepath.Join(dir, "registrar.started")
	apptest.WriteFile(t, marker, "")
	begun, asked := make(chan struct{}, 1), make(chan struct{}, 1)
	signal := func(c chan struct{}) {
		select {
		case c <- struct{}{}:
		default:
		}
	}
	registrar := serveAt(t, c.Socket, func(w http.ResponseWriter, _ *http.Request) {
		process.WriteJSON(w, handover.Progress{Since: time.Now(), Left: []model.EnvoyUse{{Called: "database", Count: 1}}})
		signal(begun)
	})
	serveAt(t, c.Admin, func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, "cluster.database.upstream_rq_active: 1\n")
		signal(asked)
	})
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	ended := make(chan error, 1)
	go func() {
		inUse, err := c.drain(ctx)
		ended <- fmt.Errorf("in use: %v, %w", inUse, err)
	}()
	<-begun
	registrar.Close()
	<-asked
	if err := os.Remove(marker); err != nil {
		t.Fatal(err)
	}
	if err := <-ended; !strings.Contains(err.Error(), "no registrar responds") {
		t.Errorf("it ends with %v", err)
	}
}
