package console

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

func feedOutside(t *testing.T, s *Server, reports ...model.OutsideReport) {
	t.Helper()
	s.source.Outside = func(context.Context) ([]model.OutsideReport, error) { return reports, nil }
	s.readOutside(t.Context())
}

// newOutsideCalls returns calls to port 443 of a host. caller is namespace/name.
func newOutsideCalls(caller, host string, opened, unanswered uint64, age time.Duration) model.OutsideCalls {
	namespace, name, _ := strings.Cut(caller, "/")
	return model.OutsideCalls{
		Namespace: namespace, Caller: name, Kind: model.OutsideHost, Destination: host, Port: 443, Protocol: model.OutsideTCP,
		Opened: opened, Unanswered: unanswered, LastSeen: time.Now().Add(-age), LastUnanswered: time.Now().Add(-age),
	}
}

func newOutsideReport(node string, calls ...model.OutsideCalls) model.OutsideReport {
	return model.OutsideReport{Node: node, Calls: calls}
}

// The page sums the nodes, starts with unanswered calls, explains "other", names the nodes without a report, and filters.
func TestOutsidePage(t *testing.T) {
	t.Parallel()
	s := newTestServer(largeReading(1, 1))
	checkText(t, s, "/outside", "Reading the nodes")
	feedOutside(t, s, newOutsideReport("node1"))
	checkText(t, s, "/outside", "No outside calls were reported. A row appears when")

	api, statsd := newOutsideCalls("shop/payments", "api.example", 4, 0, time.Hour), newOutsideCalls("shop/web", "192.0.2.7", 3, 0, time.Hour)
	api.Open, api.OtherHosts = 1, []string{"cdn.example"}
	statsd.Kind, statsd.Port, statsd.Protocol = model.OutsideAddress, 8125, model.OutsideUDP
	other := model.OutsideCalls{Namespace: "batch", Caller: "crawler", Kind: model.OutsideOther, Opened: 9}
	feedOutside(t, s, newOutsideReport("node1", api, statsd, other), newOutsideReport("node2", api, newOutsideCalls("shop/web", "hooks.example", 12, 12, time.Hour)),
		model.OutsideReport{Node: "node3", Disabled: true}, model.OutsideReport{Node: "node4", Problems: []string{"the registrar does not respond"}})
	checkText(t, s, "/outside", "Other hostnames shop/web hooks.example 443 12 12 0 60 min ago batch/crawler other - 9 - - - ",
		"shop/payments api.example 443 8 0 2 60 min ago cdn.example", "shop/web 192.0.2.7 8125/udp 3 - - 60 min ago", "other sums the calls",
		"node3: the registrar does not count outside calls", "node4: the registrar does not respond", "All batch shop")
	for path, want := range map[string]string{
		"/outside?namespace=batch": "batch/crawler", "/outside?caller=shop/payments": "shop/payments", "/?q=CDN.ex": "shop/payments", "/?q=crawl": "batch/crawler",
	} {
		if text := checkText(t, s, path, "Other hostnames "+want); strings.Contains(text, "shop/web") {
			t.Errorf("%s shows other rows:\n%s", path, text)
		}
	}
	checkText(t, s, "/outside?namespace=none", "No outside calls from none")

	s.source.Outside = func(context.Context) ([]model.OutsideReport, error) { return nil, errors.New("cannot list the nodes") }
	s.readOutside(t.Context())
	checkText(t, s, "/outside", "Calls may be missing. cannot list the nodes")
}

// A workload that only calls outside hosts has a page. Its map keeps recent failures, then older failures, then destinations
// in use, and counts the rest.
func TestOutsideMap(t *testing.T) {
	t.Parallel()
	s := newTestServer(largeReading(1, 1))
	calls := []model.OutsideCalls{newOutsideCalls("shop/job", "a-idle.example", 1, 0, time.Hour), newOutsideCalls("shop/job", "b-used.example", 1, 0, 0)}
	for i := range 3 {
		calls = append(calls, newOutsideCalls("shop/job", fmt.Sprintf("old-%d.example", i), 2, 2, time.Hour))
	}
	calls = append(calls, newOutsideCalls("shop/job", "z-new.example", 7, 7, 0))
	for _, step := range []struct{ shown, omitted, note string }{
		{"b-used", "a-idle", "1 more outside destination."},
		{"old-3", "b-used", "2 more outside destinations."},
		{"old-3", "old-4", "3 more outside destinations."},
	} {
		feedOutside(t, s, newOutsideReport("node1", calls...))
		if text := checkText(t, s, "/service?name=shop/job", "z-new.example", "7 of 7 unanswered", step.shown, step.note); strings.Contains(text, step.omitted) {
			t.Errorf("the map shows %s:\n%s", step.omitted, text)
		}
		calls = append(calls, newOutsideCalls("shop/job", fmt.Sprintf("old-%d.example", len(calls)-3), 2, 2, time.Hour))
	}
	_, body := getPage(t, s, "/service?name=shop/job")
	if strings.Count(body, `<a class="card leaving"`) != maxDestinations || strings.Count(body, `<a class="edge failing`) != 1 || !strings.Contains(body, `"/outside?caller=shop%2fjob">Show all`) {
		t.Errorf("wrong cards, edges or link:\n%s", body)
	}
	for _, path := range []string{"/service?name=shop/nobody", "/service"} {
		if code, _ := getPage(t, s, path); code != http.StatusNotFound {
			t.Errorf("%s has status %d", path, code)
		}
	}
}

// A destination that is in use is red only after a recent failure.
func TestOutsideRecentFailures(t *testing.T) {
	t.Parallel()
	row := outsideRow{newOutsideCalls("shop/web", "api.example", 100, 1, 0)}
	recent := row.State()
	row.LastUnanswered = row.LastUnanswered.Add(-outsideWindow)
	if recent != failing || row.State() != active {
		t.Errorf("%s after a recent failure, and %s after an older one", recent, row.State())
	}
}

// The nodes search their sockets once at the start, and then only for pages that show the result, at most every 10 seconds.
func TestOutsideIsReadOnDemand(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newTestServer(largeReading(1, 1))
		var reads atomic.Int32
		s.source.Outside = func(context.Context) ([]model.OutsideReport, error) {
			reads.Add(1)
			return []model.OutsideReport{newOutsideReport("node1", newOutsideCalls("shop/web", "api.example", 1, 0, 0))}, nil
		}
		go s.watchOutside(t.Context())
		browse := func(path string, want int32) {
			t.Helper()
			for range 55 {
				getPage(t, s, path)
				time.Sleep(time.Second)
			}
			if got := reads.Swap(0); got != want {
				t.Errorf("%s caused %d readings, want %d", path, got, want)
			}
		}
		browse("/", 1)
		checkText(t, s, "/outside", "as of")
		browse("/outside", 6)
		if text := checkText(t, s, "/outside"); strings.Contains(text, "as of") {
			t.Errorf("the page is stale:\n%s", text)
		}
	})
}
