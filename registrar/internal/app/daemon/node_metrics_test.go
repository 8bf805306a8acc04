package daemon

import (
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/app/apptest"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// The node's metrics are served as soon as their address is free, and until the registrar stops.
func TestServeNodeMetrics(t *testing.T) {
	taken, err := net.Listen("tcp", apptest.FreeAddress(t))
	if err != nil {
		t.Fatal(err)
	}
	address := taken.Addr().String()
	failed := make(chan struct{}, 1)
	d := newRunner(t, func(runConfig) []model.Pod { return nil }, "--metrics-address="+address, "--dns-http-address=", "--envoy-admin-path=")
	t.Cleanup(d.close)
	d.log = slog.New(slog.NewTextHandler(signalWriter(failed), nil))
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		d.serveNodeMetrics(ctx)
	}()
	<-failed
	_ = taken.Close()
	retry := time.NewTicker(50 * time.Millisecond)
	defer retry.Stop()
	for {
		resp, err := (&http.Client{Timeout: time.Minute}).Get("http://" + address + "/metrics")
		if err != nil {
			<-retry.C
			continue
		}
		page, err := io.ReadAll(resp.Body)
		_ = resp.Body.Close()
		if err != nil || !strings.Contains(string(page), `go_goroutines{process="registrar"}`) {
			t.Errorf("got %s, %v\n%s", resp.Status, err, page)
		}
		break
	}
	cancel()
	<-done
}

// signalWriter signals that something was written.
type signalWriter chan struct{}

func (w signalWriter) Write(p []byte) (int, error) {
	select {
	case w <- struct{}{}:
	default:
	}
	return len(p), nil
}
