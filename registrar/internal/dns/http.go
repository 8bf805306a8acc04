package dns

import (
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/portolan-mesh/portolan/registrar/internal/sleep"
)

const (
	// httpRetryDelay is the delay before listening on the HTTP address is retried.
	httpRetryDelay = 2 * time.Second
	// httpTimeout limits reading a request and stopping the server.
	httpTimeout = 5 * time.Second
)

// health is the state that /healthz reports.
type health struct{ serving atomic.Bool }

func (h *health) setServing(serving bool) { h.serving.Store(serving) }

// ServeHTTP responds with 200 while DNS is served from the table's socket.
func (h *health) ServeHTTP(w http.ResponseWriter, _ *http.Request) {
	if !h.serving.Load() {
		http.Error(w, "mesh DNS is starting or stopping", http.StatusServiceUnavailable)
		return
	}
	_, _ = io.WriteString(w, "ok\n")
}

// httpServer serves metrics and health.
type httpServer struct {
	server  *http.Server
	cancel  context.CancelFunc
	running sync.WaitGroup
}

func newMux(cfg Config, h *health) *http.ServeMux {
	mux := http.NewServeMux()
	mux.Handle("GET /healthz", h)
	mux.Handle("GET /metrics", promhttp.HandlerFor(cfg.Registry, promhttp.HandlerOpts{}))
	return mux
}

// serveHTTP starts the server. It retries while the address is in use, so that a problem with metrics never
// blocks DNS.
func serveHTTP(ctx context.Context, cfg Config, h *health) *httpServer {
	// The server outlives ctx, to report "stopping" until the process has stopped.
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	w := &httpServer{server: &http.Server{Handler: newMux(cfg, h), ReadHeaderTimeout: httpTimeout}, cancel: cancel}
	if cfg.HTTP != "" {
		w.running.Go(func() { w.serve(ctx, cfg.HTTP, cfg.Log) })
	}
	return w
}

func (w *httpServer) serve(ctx context.Context, address string, log *slog.Logger) {
	for ctx.Err() == nil {
		var lc net.ListenConfig
		l, err := lc.Listen(ctx, "tcp", address)
		if err == nil {
			err = w.server.Serve(l)
		}
		if ctx.Err() != nil {
			return
		}
		log.Error("cannot serve metrics and health at --http-address; retrying", "address", address, "error", err)
		sleep.For(ctx, httpRetryDelay)
	}
}

func (w *httpServer) stop(ctx context.Context) {
	w.cancel()
	ctx, cancel := context.WithTimeout(ctx, httpTimeout)
	defer cancel()
	_ = w.server.Shutdown(ctx)
	w.running.Wait()
}
