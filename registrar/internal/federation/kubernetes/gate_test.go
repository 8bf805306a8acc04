package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/projection"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

func newExportedService(name string, ports ...uint16) projection.Served {
	key := model.ServiceKey{Namespace: "shop", Name: name}
	s := projection.Served{Key: key, Exports: []model.Export{{Peer: "b", TrustDomain: "b", Service: key}}}
	for _, number := range ports {
		s.Ports = append(s.Ports, port.Port{Number: number, Protocol: port.HTTP})
	}
	return s
}

func newReport(node string, services ...projection.Served) NodeReport {
	r := NodeReport{Node: node, Open: map[string]bool{}}
	for _, id := range HashExportedPorts(services...) {
		r.Open[id] = true
	}
	return r
}

// A new port waits for every node, but not forever, and it delays neither other services nor withdrawals.
func TestGate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var reports []NodeReport
		polls := 0
		g := newGate(func(context.Context) []NodeReport { polls++; return reports }, slog.New(slog.DiscardHandler))
		expect := func(what string, after time.Duration, want string) {
			t.Helper()
			time.Sleep(after)
			var got []string
			for _, s := range g.releaseServices(t.Context()) {
				got = append(got, strings.TrimSpace(fmt.Sprintf("%s/%d %s", s.Key.Name, len(s.Ports), s.Unready)))
			}
			if text := strings.Join(got, ", "); text != want {
				t.Errorf("%s: got %q, want %q", what, text, want)
			}
		}
		payments, orders := newExportedService("payments", 80, 81), newExportedService("orders", 80)
		reports = []NodeReport{newReport("n1", payments, orders), newReport("n2", newExportedService("payments", 80), orders)}
		g.holdServices([]projection.Served{payments, orders})
		expect("one node lacks a port", 0, "orders/1")
		const closed = "payments/2 a port is not open on n2; kubectl portolan status NODE shows why"
		expect("the reason", unreadyDelay, closed)
		expect("the same reason", silentNodeTimeout, "")
		reports[1] = newReport("n2", payments)
		expect("all nodes have the port", 0, "payments/2")

		reports, polls = []NodeReport{newReport("n2")}, 0
		g.holdServices([]projection.Served{newExportedService("payments", 80)})
		if expect("a port is withdrawn", 0, "payments/1"); polls > 0 {
			t.Error("a withdrawal polled the nodes")
		}
		g.holdServices([]projection.Served{payments})
		expect("it is exported again", closedPortTimeout-1, closed)
		g.holdServices([]projection.Served{payments})
		expect("a broken node, and a change without a new port", 1, "payments/2")

		refused := errors.New("connection refused")
		reports = []NodeReport{{Node: "n2", Err: refused}, {Node: "n1", Err: refused}}
		g.holdServices([]projection.Served{newExportedService("orders", 80, 81)})
		expect("silent nodes", silentNodeTimeout-1, "orders/2 no response from the registrar's metrics port on n1 and 1 more")
		expect("their timeout", 1, "orders/2")
	})
}

// A registrar without federation gives no report. Any other failure is the node's error.
func TestPoll(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		status     int
		body, want string
	}{
		{http.StatusOK, `["a"]`, "127.0.0.1 map[a:true] false"},
		{http.StatusOK, `[]`, "127.0.0.1 map[] false"},
		{http.StatusNotFound, "not found", ""},
		{http.StatusServiceUnavailable, "busy", "127.0.0.1 map[] true"},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(tt.status)
			_, _ = fmt.Fprint(w, tt.body)
		}))
		t.Cleanup(server.Close)
		at := netip.MustParseAddrPort(server.Listener.Addr().String())
		nodes := Nodes{Port: at.Port(), Resolve: func(context.Context, string) ([]netip.Addr, error) { return []netip.Addr{at.Addr()}, nil }}
		got := ""
		for _, r := range nodes.Poll(t.Context()) {
			got += fmt.Sprint(r.Node, " ", r.Open, " ", r.Err != nil)
		}
		if got != tt.want {
			t.Errorf("%d %s: got %q, want %q", tt.status, tt.body, got, tt.want)
		}
	}
	missing := Nodes{Host: "nodes", Resolve: func(context.Context, string) ([]netip.Addr, error) { return nil, &net.DNSError{IsNotFound: true} }}
	if got := missing.Poll(t.Context()); len(got) != 1 || got[0].Node != "nodes" || got[0].Err == nil {
		t.Errorf("an unresolved hostname: got %v", got)
	}
}
