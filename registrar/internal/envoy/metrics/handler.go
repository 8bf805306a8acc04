package metrics

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/expfmt"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/admin"
)

const (
	// readTimeout limits reading the metrics of another process. Two reads in sequence and oldWait stay below
	// Prometheus's default scrape timeout.
	readTimeout = 4 * time.Second
	// writeTimeout limits sending the page to a client.
	writeTimeout = 30 * time.Second
	// maxAge is how long a page is cached for all clients, because each page takes time on Envoy's main thread.
	maxAge = time.Second
)

// Config has the sources of the metrics.
type Config struct {
	// Own gathers the registrar's metrics.
	Own prometheus.Gatherer
	// DNS is the address of the mesh DNS's HTTP server; empty: none.
	DNS string
	// Envoy is the path of Envoy's admin interface; empty: none.
	Envoy string
	// Envoys must have that path as its link. If it is nil, only the Envoy at that path is read.
	Envoys *Envoys
	// Access returns the metrics of access rules, which combine Envoy's counters with the counters of plaintext. It is
	// called once for each page, never concurrently, and with nil if Envoy did not respond. It may be nil.
	Access func(InboundCounts) prometheus.Gatherer
	// ResolveAddress finds the destination of rejected requests, and of connections that are not HTTP. It may be nil.
	ResolveAddress AddressResolver
	// Meter adds the calls that Envoy cannot count by caller. It may be nil.
	Meter *Meter
	// TrustDomain is the mesh's.
	TrustDomain string
	Log         *slog.Logger
}

// FindEnvoy returns the admin socket of the Envoy that accepts the node's connections.
func (c Config) FindEnvoy() admin.Socket {
	if c.Envoys == nil {
		return admin.Socket(c.Envoy)
	}
	return c.Envoys.FindCurrent()
}

// Handler serves the page at /metrics, and nothing else.
type Handler struct {
	cfg Config
	dns *http.Client

	attributions attributions

	// mu is held while a page is built, so other clients wait for it.
	mu sync.Mutex
	// page is the newest page, compressed, because slow clients may hold many. Guarded by mu.
	page    []byte
	builtAt time.Time
}

// New returns a handler.
func New(cfg Config) *Handler {
	return &Handler{cfg: cfg, dns: &http.Client{Timeout: readTimeout}}
}

func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path != "/metrics" {
		http.NotFound(w, r)
		return
	}
	if r.Method != http.MethodGet {
		http.Error(w, "use GET", http.StatusMethodNotAllowed)
		return
	}
	page, err := h.getPage(r.Context())
	if err != nil {
		h.cfg.Log.Error("metrics cannot be read", "error", err)
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	// A test's response recorder has no connection, and so does not support deadlines.
	if err := http.NewResponseController(w).SetWriteDeadline(time.Now().Add(writeTimeout)); err != nil && !errors.Is(err, http.ErrNotSupported) {
		h.cfg.Log.Warn("cannot set a write deadline for the metrics response", "error", err)
	}
	if err := sendPage(w, page, strings.Contains(r.Header.Get("Accept-Encoding"), "gzip")); err != nil {
		h.cfg.Log.Warn("metrics were not sent completely", "client", r.RemoteAddr, "error", err)
		// Abort the connection, so that Prometheus does not accept a truncated page.
		panic(http.ErrAbortHandler)
	}
}

// getPage returns a page that is at most maxAge old.
func (h *Handler) getPage(ctx context.Context) ([]byte, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.page != nil && time.Since(h.builtAt) < maxAge {
		return h.page, nil
	}
	var page bytes.Buffer
	// Other clients wait for the page too, so build it even if this client disconnects.
	if err := h.writePage(context.WithoutCancel(ctx), &page); err != nil {
		return nil, err
	}
	h.page, h.builtAt = page.Bytes(), time.Now()
	return h.page, nil
}

// sendPage sends a page to a client.
func sendPage(w http.ResponseWriter, page []byte, compressed bool) error {
	w.Header().Set("Content-Type", string(textFormat()))
	w.Header().Set("Vary", "Accept-Encoding")
	if compressed {
		w.Header().Set("Content-Encoding", "gzip")
		_, err := w.Write(page)
		return err
	}
	text, err := gzip.NewReader(bytes.NewReader(page))
	if err != nil {
		return err
	}
	_, err = io.Copy(w, text) //nolint:gosec // this package has compressed the page itself
	return err
}

func textFormat() expfmt.Format { return expfmt.NewFormat(expfmt.TypeTextPlain) }
