package signer

import (
	"context"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/app/apptest"
	"github.com/portolan-mesh/portolan/registrar/internal/app/flags"
	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
)

// A second signer on a node keeps running, and serves its health endpoint once the first has exited.
func TestSignersShareNode(t *testing.T) {
	api := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusForbidden) }))
	defer api.Close()
	kubeconfig := filepath.Join(t.TempDir(), "config")
	text := "{clusters: [{name: c, cluster: {server: '" + api.URL + "'}}], contexts: [{name: c, context: {cluster: c}}], current-context: c}"
	if err := os.WriteFile(kubeconfig, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	first, err := net.Listen("tcp", apptest.FreeAddress(t))
	if err != nil {
		t.Fatal(err)
	}
	address := first.Addr().String()
	waits := awaitedText{"--http-address is free", make(chan struct{}, 1)}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	cmd := NewCommand(process.Streams{Out: io.Discard, Err: waits})
	cmd.SetArgs([]string{"--kubeconfig=" + kubeconfig, "--http-address=" + address, "--log-level=warn"})
	go func() { ended <- cmd.ExecuteContext(ctx) }()
	select {
	case <-waits.written:
	case err := <-ended:
		t.Fatalf("it ends: %v", err)
	}
	_ = first.Close()
	retry := time.NewTicker(50 * time.Millisecond)
	defer retry.Stop()
	for healthy := false; !healthy; {
		select {
		case err := <-ended:
			t.Fatalf("it ends: %v", err)
		case <-retry.C:
		}
		if resp, err := (&http.Client{Timeout: time.Minute}).Get("http://" + address + "/healthz"); err == nil {
			_ = resp.Body.Close()
			healthy = resp.StatusCode == http.StatusOK
		}
	}
	cancel()
	if err := <-ended; err != nil {
		t.Error(err)
	}
}

// awaitedText signals that a text was written.
type awaitedText struct {
	text    string
	written chan struct{}
}

func (a awaitedText) Write(p []byte) (int, error) {
	if strings.Contains(string(p), a.text) {
		a.written <- struct{}{}
	}
	return len(p), nil
}

// The plugin, the registrar's late adoption and the signer bypass the same namespaces, including the mesh's own.
func TestBypassIsOneList(t *testing.T) {
	want := []string{"kube-system", "mesh"}
	run := flags.Install{Bypass: flags.BypassList{"kube-system"}, DaemonSet: "mesh/registrar"}
	signer := config{Bypass: flags.BypassList{"kube-system"}, Namespace: "mesh"}
	entry, err := run.BuildConfig(flags.NodePaths{})
	if err != nil {
		t.Fatal(err)
	}
	for who, got := range map[string][]string{"plugin": entry.Entry.BypassNamespaces, "registrar": run.ListBypassed(), "signer": signer.buildConfig().Bypass} {
		if !slices.Equal(got, want) {
			t.Errorf("the %s bypasses %q, want %q", who, got, want)
		}
	}
	registrar.CheckRun(t, 1, `--bypass-namespaces: "B_C" is not a DNS label`, "signer", "--bypass-namespaces", "a,B_C")
}
