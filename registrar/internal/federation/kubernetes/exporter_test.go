package kubernetes

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/projection"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/registry"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

func upsertEvent(service string, generation uint64, ports ...uint16) registry.Event {
	ep := model.Endpoint{
		UID: service, Generation: generation, Service: model.ServiceKey{Namespace: "shop", Name: service}, Default: ports[0], Weight: 1, Node: "n1",
		Identity: model.Identity{TrustDomain: "td", Namespace: "shop", Account: service}, Addresses: []netip.Addr{netip.AddrFrom4([4]byte{10, 0, 0, service[0]})},
	}
	for _, number := range ports {
		ep.Ports = append(ep.Ports, model.PortStatus{Number: number, Protocol: port.HTTP, Health: model.Healthy})
	}
	return registry.Event{Kind: registry.Upsert, UID: ep.UID, Generation: generation, Endpoint: ep}
}

func newTestExporter(t *testing.T) *Exporter {
	t.Helper()
	engine, err := projection.New(projection.Config{
		Domain: "td", VIP4: netip.MustParsePrefix("198.18.0.0/15"), VIP6: netip.MustParsePrefix("fd70:6f72:746f::/64"),
		UnknownCap: 1, Retention: projection.DefaultRetention,
	}, nil, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	return NewExporter(engine, slog.New(slog.DiscardHandler))
}

// The Federation receives nothing until the initial sync, then all exported services, and then only changes. A
// service without pods stays until it expires. A service that was never seen is uncertain for the retention
// period.
func TestExporter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := newTestExporter(t)
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		var mu sync.Mutex
		var got []string // guarded by mu
		go x.Run(ctx, func(context.Context) []NodeReport { return nil }, func(services []projection.Served) {
			var text []string
			for _, s := range services {
				line := s.Key.Name
				for _, p := range s.Ports {
					line += fmt.Sprintf(" %d", p.Number)
				}
				if s.Uncertain {
					line += "?"
				}
				text = append(text, line)
			}
			mu.Lock()
			defer mu.Unlock()
			got = append(got, strings.Join(text, ", "))
		})
		step := func(what, want string, wait time.Duration) {
			t.Helper()
			time.Sleep(wait)
			synctest.Wait()
			mu.Lock()
			defer mu.Unlock()
			if text := strings.Join(got, "; "); text != want {
				t.Errorf("%s: got %q, want %q", what, text, want)
			}
			got = nil
		}
		export := func(names ...string) {
			var list []model.Export
			for _, name := range names {
				list = append(list, model.Export{Peer: "b", TrustDomain: "b", Service: model.ServiceKey{Namespace: "shop", Name: name}})
			}
			x.SetExports(list)
		}
		x.OnRegistry(upsertEvent("payments", 1, 8080))
		export("payments", "missing")
		step("before the registry is complete", "", 2*pollInterval)
		x.OnRegistry(registry.Event{Kind: registry.Complete})
		step("complete", "missing?, payments 8080", 2*pollInterval)
		x.OnRegistry(upsertEvent("payments", 2, 8080, 9090))
		x.OnRegistry(upsertEvent("orders", 1, 80))
		step("a new port", "payments 8080 9090", 2*pollInterval)
		export("payments", "orders")
		step("another export", "missing, orders 80, payments 8080 9090", 2*pollInterval)
		x.OnRegistry(upsertEvent("orders", 2, 80, 81))
		step("during the poll interval", "", pollInterval-1)
		x.OnRegistry(upsertEvent("orders", 3, 80, 81, 82))
		step("a change just before its end is not included", "orders 80 81", pollInterval-1)
		step("after a full poll interval", "orders 80 81 82", pollInterval)
		x.OnRegistry(upsertEvent("orders", 4, 80))
		step("ports are removed", "orders 80", 2*pollInterval)
		x.OnRegistry(registry.Event{Kind: registry.Delete, UID: "payments", Generation: 3})
		step("no pod", "", time.Minute)
		export("payments", "orders", "missing")
		step("a service that is not there", "missing?, orders 80, payments 8080 9090", 2*pollInterval)
		step("forgotten", "missing, payments", 2*projection.DefaultRetention)
	})
}

// startExporter runs an Exporter that exports payments:8080, and returns it with its offers. Each poll returns reports.
func startExporter(t *testing.T, reports ...NodeReport) (*Exporter, <-chan []projection.Served) {
	t.Helper()
	x, offered := newTestExporter(t), make(chan []projection.Served, 10)
	go x.Run(t.Context(), func(context.Context) []NodeReport { return reports }, func(s []projection.Served) { offered <- s })
	x.OnRegistry(upsertEvent("payments", 1, 8080))
	x.OnRegistry(registry.Event{Kind: registry.Complete})
	x.SetExports(newExportedService("payments").Exports)
	return x, offered
}

// A new identity is offered immediately, but without the new port of its pod.
func TestExporterNewIdentity(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x, offered := startExporter(t)
		<-offered
		time.Sleep(takeoverWindow)

		next := upsertEvent("renamed", 1, 8080, 9090)
		next.Endpoint.Service.Name = "payments"
		x.OnRegistry(next)
		synctest.Wait()
		if len(offered) != 1 {
			t.Fatalf("got %d offers before the poll interval has passed, want one", len(offered))
		}
		for _, wantPorts := range []int{1, 2} {
			if got := (<-offered)[0]; len(got.Identities) != 2 || len(got.Ports) != wantPorts {
				t.Errorf("got %+v, want both identities and %d ports", got, wantPorts)
			}
		}
	})
}

// A new leader offers the existing exports without waiting for the nodes. A later port waits for them.
func TestExporterTakeover(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x, offered := startExporter(t, newReport("n1"))
		if got := <-offered; got[0].Unready != "" {
			t.Errorf("an existing export waits: %s", got[0].Unready)
		}
		time.Sleep(takeoverWindow)
		x.OnRegistry(upsertEvent("payments", 2, 8080, 9090))
		if got := <-offered; got[0].Unready == "" {
			t.Error("a new port was offered although the node has not opened it")
		}
	})
}

// Nobody resolves the Exporter's addresses, so it reserves none for expired services.
func TestExporterReservesNoAddresses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x, added := newTestExporter(t), upsertEvent("pay", 1, 80)
		x.OnRegistry(added)
		x.OnRegistry(registry.Event{Kind: registry.Complete})
		x.OnRegistry(registry.Event{Kind: registry.Delete, UID: added.UID, Generation: 1})
		for generation := range uint64(2) {
			time.Sleep(projection.DefaultRetention)
			x.OnRegistry(upsertEvent("stock", generation+1, 80))
		}
		if entry, ok := x.engine.Entry(added.Endpoint.Service); ok {
			t.Errorf("the engine keeps %+v", entry)
		}
	})
}
