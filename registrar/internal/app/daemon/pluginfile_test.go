package daemon

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/portolan-mesh/portolan/api/cni/protected"
	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/registrar/internal/app/apptest"
)

func newRequestIn(namespace string) *cniv1.AddRequest {
	return &cniv1.AddRequest{CniArgs: map[string]string{cniv1.ArgNamespace: namespace}}
}

// Until the API server has listed the namespaces, the previous process's file decides. A damaged file covers every pod.
func TestProtectedBeforeSync(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	p := newPluginLists(dir, time.Second, slog.New(slog.DiscardHandler))
	for text, want := range map[string]bool{`["shop"]`: true, `["vault"]`: false, `["va`: true} {
		apptest.WriteFile(t, protected.Path(dir), text)
		if got := p.covers(newRequestIn("shop")); got != want {
			t.Errorf("%s: got %v", text, got)
		}
	}
}

// A failed write is repeated, and the registrar uses the new list meanwhile. An empty list removes the file.
func TestProtectedFileIsWritten(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir := filepath.Join(t.TempDir(), "missing")
		p := &newPluginLists(dir, time.Second, slog.New(slog.DiscardHandler)).protected
		watches := make(chan func(protected.List))
		go p.run(t.Context(), func(_ context.Context, fn func(protected.List)) { watches <- fn })
		deliver := <-watches
		deliver(protected.List{"shop"})
		synctest.Wait()
		if !p.covers(newRequestIn("shop")) {
			t.Error("the registrar does not use the list")
		}
		if err := os.Mkdir(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		time.Sleep(p.retryInterval) // fake time
		synctest.Wait()
		if list, err := protected.Read(dir); err != nil || !slices.Equal(list, protected.List{"shop"}) {
			t.Errorf("the file has %q, %v", list, err)
		}
		deliver(nil)
		synctest.Wait()
		if _, err := os.Stat(protected.Path(dir)); !os.IsNotExist(err) {
			t.Errorf("the file is left: %v", err)
		}
	})
}
