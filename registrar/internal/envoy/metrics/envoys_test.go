package metrics

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
)

const testCall = `{call="source|shop/web|tcp://shop/db:5432"`

// formatCounts returns Envoy's page after this number of connections, each of 100 ms, while one is open.
func formatCounts(n int) string {
	return fmt.Sprintf(`# TYPE envoy_portolan_connections counter
envoy_portolan_connections%[1]s,code="-"} %[2]d
# TYPE envoy_portolan_open_connections gauge
envoy_portolan_open_connections%[1]s} 1
# TYPE envoy_portolan_connection_duration histogram
envoy_portolan_connection_duration_bucket%[1]s,le="50"} 0
envoy_portolan_connection_duration_bucket%[1]s,le="+Inf"} %[2]d
envoy_portolan_connection_duration_sum%[1]s} %[2]d00
envoy_portolan_connection_duration_count%[1]s} %[2]d
`, testCall, n)
}

// pageServer is the admin interface of an Envoy, which hangs while its page is nil.
type pageServer struct {
	socket string
	page   atomic.Pointer[string]
}

func servePage(t *testing.T, socket, page string) *pageServer {
	t.Helper()
	s := &pageServer{socket: socket}
	s.page.Store(&page)
	l, err := new(net.ListenConfig).Listen(t.Context(), "unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	server := &httptest.Server{Listener: l, Config: &http.Server{ReadHeaderTimeout: time.Minute, Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if page := s.page.Load(); page != nil {
			_, _ = io.WriteString(w, *page)
			return
		}
		<-t.Context().Done()
	})}}
	server.Start()
	t.Cleanup(server.Close)
	return s
}

// An old Envoy's series start at 0, and never decrease: not when it drops them, hangs or exits. Its last call is read before it
// exits. That also holds if its own socket is at the path of the link.
func TestOldEnvoySeries(t *testing.T) {
	t.Parallel()
	for _, link := range []string{"link.sock", "first.sock"} {
		t.Run(link, func(t *testing.T) {
			t.Parallel()
			checkOldEnvoySeries(t, link)
		})
	}
}

func checkOldEnvoySeries(t *testing.T, link string) {
	t.Helper()
	dir, err := os.MkdirTemp("", "envoys") //nolint:usetesting // the test's directory is too long for a socket
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	old, next := servePage(t, filepath.Join(dir, "first.sock"), formatCounts(1000)), servePage(t, filepath.Join(dir, "second.sock"), "")
	connected := []Connected{{Admin: old.socket}}
	link = filepath.Join(dir, link)
	setLink := func(to *pageServer) {
		if err := errors.Join(os.RemoveAll(link), os.Symlink(to.socket, link)); err != nil {
			t.Fatal(err)
		}
	}
	if link != old.socket {
		setLink(old)
	}
	envoys := NewEnvoys(link, func() []Connected { return connected }, slog.New(slog.DiscardHandler))
	h := New(Config{Envoy: link, Envoys: envoys})
	// want takes the connections, the seconds and the open connections of each Envoy.
	want := func(want ...string) {
		t.Helper()
		envoys.refresh(t.Context(), 0)
		var page strings.Builder
		if err := h.WriteCalls(t.Context(), &page); err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want, summarizeEnvoys(t, page.String())); diff != "" {
			t.Fatalf("-want +got:\n%s\n%s", diff, &page)
		}
	}
	want(": 1000 100 1")
	connected = append(connected, Connected{Admin: next.socket})
	want(": 1000 100 1")
	if link == old.socket {
		connected[0].Draining = true
	} else {
		setLink(next) // the drain begins later
	}
	want("first: 0 0 1")
	old.page.Store(new(formatCounts(1010)))
	next.page.Store(new(formatCounts(30)))
	want(": 30 3 1", "first: 10 1 1")
	old.page.Store(new(""))
	want(": 30 3 1", "first: 10 1 0")
	old.page.Store(new(formatCounts(20)))
	want(": 30 3 1", "first: 30 3 1")
	old.page.Store(new(formatCounts(30)))
	envoys.NoteUse(t.Context(), old.socket, false)
	old.page.Store(nil)
	want(": 30 3 1", "first: 40 4 1")
	connected = connected[1:]
	want(": 30 3 1", "first: 40 4 0")
}

// summarizeEnvoys parses a page strictly, and returns a line for each Envoy.
func summarizeEnvoys(t *testing.T, page string) (lines []string) {
	t.Helper()
	parser := expfmt.NewTextParser(model.LegacyValidation)
	families, err := parser.TextToMetricFamilies(strings.NewReader(page))
	if err != nil {
		t.Fatalf("%v:\n%s", err, page)
	}
	values := map[string][3]float64{}
	for i, name := range []string{"portolan_connections_total", "portolan_connection_duration_seconds", "portolan_open_connections"} {
		for _, m := range families[name].GetMetric() {
			envoy := ""
			for _, l := range m.GetLabel() {
				if l.GetName() == "old_envoy" {
					envoy = l.GetValue()
				}
			}
			v := values[envoy]
			v[i] += m.GetCounter().GetValue() + m.GetHistogram().GetSampleSum() + m.GetGauge().GetValue()
			values[envoy] = v
		}
	}
	for envoy, v := range values {
		lines = append(lines, fmt.Sprint(envoy, ": ", v[0], v[1], v[2]))
	}
	slices.Sort(lines)
	return lines
}

// A lost series is forgotten unless the commands still add it to a series of the node's Envoy.
func TestLostSeriesExpire(t *testing.T) {
	t.Parallel()
	for current, want := range map[string]int{formatCounts(1): 2, "": 0} {
		e := NewEnvoys("", func() []Connected { return nil }, nil)
		l, longAgo := ledger{}, time.Now().Add(-meterTimeout)
		page, _ := parseReadings(strings.NewReader(formatCounts(5)))
		l.record(page, false, longAgo)
		l.record(nil, false, longAgo)
		e.old["first.sock"] = &oldEnvoy{ledger: l}
		merged, err := e.addOld(strings.NewReader(current), allCallStatistics, true)
		if err != nil {
			t.Fatal(err)
		}
		if scraped, _ := io.ReadAll(merged); string(scraped) != current {
			t.Errorf("the page still has the lost series:\n%s", scraped)
		}
		if e.updateLocked(time.Now()); len(l) != want {
			t.Errorf("%d series are left, want %d", len(l), want)
		}
	}
}

// Any page can be recorded and written again.
func FuzzParseReadings(f *testing.F) {
	f.Add(formatCounts(1), formatCounts(2))
	f.Fuzz(func(t *testing.T, first, second string) {
		l := ledger{}
		for _, text := range []string{first, second} {
			page, err := parseReadings(strings.NewReader(text))
			if err != nil {
				t.Fatal(err)
			}
			l.record(page, false, time.Now())
		}
		for _, a := range l {
			if lines := a.formatLines("old"); len(lines) == 0 || !strings.Contains(lines[0], oldLabel) {
				t.Errorf("got %q", lines)
			}
		}
	})
}
