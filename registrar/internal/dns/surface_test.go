package dns

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/portolan-mesh/portolan/registrar/internal/dns/forward"
	"github.com/portolan-mesh/portolan/testdata"
)

// Probes, dashboards and alerts that were written for an earlier release find every HTTP
// path, metric and label.
func TestSurface(t *testing.T) {
	cfg := Config{
		StateFile: filepath.Join(t.TempDir(), "dns.json"), Registry: prometheus.NewRegistry(), Log: slog.New(slog.DiscardHandler),
		Limits: forward.DefaultLimits(),
	}
	p := newProcess(cfg)
	t.Cleanup(p.pods.Close)
	if err := testdata.CheckMetrics("dns", cfg.Registry); err != nil {
		t.Error(err)
	}
	mux := newMux(cfg, &health{})
	err := testdata.CheckSurface("route registrar dns", func(path string) bool {
		_, pattern := mux.Handler(httptest.NewRequest(http.MethodGet, path, nil))
		return pattern != ""
	})
	if err != nil {
		t.Error(err)
	}
}
