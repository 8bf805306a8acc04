package metrics

import (
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

func newRegistry(name string) *prometheus.Registry {
	r := prometheus.NewRegistry()
	r.MustRegister(collectors.NewGoCollector(), prometheus.NewGauge(prometheus.GaugeOpts{Name: name, Help: "help"}))
	return r
}

// scrapePage returns the status and the page as Prometheus would read it.
func scrapePage(t *testing.T, h http.Handler, method, path string) (status int, page string) {
	t.Helper()
	server := httptest.NewServer(h)
	defer server.Close()
	req, err := http.NewRequestWithContext(wait.Context(t), method, server.URL+path, nil)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = resp.Body.Close() }()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(body)
}

// During an upgrade the mesh DNS may have another version, which describes the same metrics differently.
func TestOtherVersion(t *testing.T) {
	t.Parallel()
	dns := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/plain; version=0.0.4")
		_, _ = io.WriteString(w, "# HELP go_goroutines Other words.\n# TYPE go_goroutines gauge\ngo_goroutines 7\n"+
			"# HELP go_threads Other words.\n# TYPE go_threads counter\ngo_threads 8\n# TYPE portolan_dns_names gauge\nportolan_dns_names 9\n")
	}))
	defer dns.Close()
	_, page := scrapePage(t, New(Config{Own: newRegistry("portolan_ready"), DNS: dns.Listener.Addr().String(), Log: slog.New(slog.DiscardHandler)}), http.MethodGet, "/metrics")
	for _, want := range []string{`go_goroutines{process="dns"} 7`, `go_goroutines{process="registrar"} `, `go_threads{process="registrar"} `, "portolan_dns_names 9"} {
		if !strings.Contains(page, "\n"+want) {
			t.Errorf("the page lacks %s:\n%s", want, page)
		}
	}
}

// One page has the metrics of all processes, each series once. A process that does not respond is reported, and the
// others are still served.
func TestHandler(t *testing.T) {
	t.Parallel()
	dns := httptest.NewServer(promhttp.HandlerFor(newRegistry("portolan_dns_names"), promhttp.HandlerOpts{}))
	t.Cleanup(dns.Close)
	path := filepath.Join(t.TempDir(), "admin.sock")
	var lc net.ListenConfig
	l, err := lc.Listen(context.Background(), "unix", path)
	if err != nil {
		t.Fatal(err)
	}
	envoy := &http.Server{ReadHeaderTimeout: readTimeout, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet || r.URL.Path != "/stats/prometheus" || !strings.Contains(r.FormValue("filter"), envoyStatistics) {
			t.Errorf("Envoy was asked for %s %s", r.Method, r.URL)
		}
		_, _ = io.WriteString(w, "# TYPE envoy_server_live gauge\nenvoy_server_live{} 1\n")
	})}
	go func() { _ = envoy.Serve(l) }()
	t.Cleanup(func() { _ = envoy.Close() })

	cfg := Config{Own: newRegistry("portolan_ready"), DNS: dns.Listener.Addr().String(), Envoy: path, TrustDomain: "td", Log: slog.New(slog.DiscardHandler)}
	check := func(h http.Handler, want ...string) {
		t.Helper()
		status, page := scrapePage(t, h, http.MethodGet, "/metrics")
		parser := expfmt.NewTextParser(model.LegacyValidation)
		if _, err := parser.TextToMetricFamilies(strings.NewReader(page)); err != nil || status != http.StatusOK {
			t.Errorf("status %d, %v", status, err)
		}
		for _, line := range want {
			if strings.Count(page, "\n"+line) != 1 {
				t.Errorf("the page does not have one line %s:\n%s", line, page)
			}
		}
	}
	h := New(cfg)
	check(h, "portolan_ready 0", "portolan_dns_names 0", "envoy_server_live{} 1", `go_goroutines{process="dns"}`, `go_goroutines{process="registrar"}`,
		`portolan_metrics_missing{process="dns"} 0`, `portolan_metrics_missing{process="envoy"} 0`)
	for _, tt := range []struct {
		method, path string
		status       int
	}{
		{http.MethodGet, "/", 404},
		{http.MethodGet, "/config_dump", 404},
		{http.MethodGet, "/metrics/../quitquitquit", 404},
		{http.MethodGet, "/healthz", 404},
		{http.MethodPost, "/metrics", 405},
	} {
		if got, _ := scrapePage(t, h, tt.method, tt.path); got != tt.status {
			t.Errorf("%s %s: got %d, want %d", tt.method, tt.path, got, tt.status)
		}
	}
	dns.Close()
	_ = envoy.Close()
	check(New(cfg), "portolan_ready 0", `portolan_metrics_missing{process="dns"} 1`, `portolan_metrics_missing{process="envoy"} 1`)
}

// All clients within a second get the same page, so Envoy is queried only once.
func TestPageIsShared(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		made := 0
		own := prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) { made++; return nil, nil })
		h := New(Config{Own: own, Log: slog.New(slog.DiscardHandler)})
		for i, want := range []int{1, 1, 2, 2} {
			h.ServeHTTP(httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/metrics", nil))
			if made != want {
				t.Errorf("client %d: %d pages were made, want %d", i, made, want)
			}
			time.Sleep(maxAge * 2 / 3)
		}
	})
}

// Clients that do not read do not block other clients.
func TestSlowClients(t *testing.T) {
	t.Parallel()
	large := prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: "large", Help: "More than the kernel's buffers hold."}, []string{"label"})
	for i := range 160 {
		large.WithLabelValues(strings.Repeat("x", 100_000) + strconv.Itoa(i)).Set(1)
	}
	own := prometheus.NewRegistry()
	own.MustRegister(large)
	server := httptest.NewServer(New(Config{Own: own, Log: slog.New(slog.DiscardHandler)}))
	defer server.Close()
	for range 10 {
		slow, err := net.Dial("tcp", server.Listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = slow.Close() }()
		wait.Limit(slow)
		_, _ = io.WriteString(slow, "GET /metrics HTTP/1.1\r\nHost: node\r\n\r\n")
		if _, err := io.ReadFull(slow, make([]byte, 1)); err != nil { // the page is on its way
			t.Fatal(err)
		}
	}
	resp, err := (&http.Client{Timeout: time.Minute}).Get(server.URL + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = resp.Body.Close() }()
	page, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK || strings.Count(string(page), "\nlarge{") != 160 {
		t.Errorf("status %d, %d bytes, %v", resp.StatusCode, len(page), err)
	}
}
