package wire_test

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/metrics"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// callRefused connects to a port through port 15009, and waits until Envoy closes the connection.
func (m accessMesh) callRefused(client tlsClient, number int) {
	client.port = port.ServicesInbound
	if c, err := client.dial(m.Context(), m.server, fmt.Sprint(number, ".", m.server.spec.UID), "h2"); err == nil {
		_, _ = io.Copy(io.Discard, c)
		_ = c.Close()
	}
}

// A port scan fills only the scanned service's table, and is blamed on the caller. Envoy still counts every refusal by caller.
// A rejected certificate with a very long name, which Envoy copies into a label, does not hide the other counters.
func TestWireAccessCounterLimits(t *testing.T) {
	t.Parallel()
	m := newAccessMesh(t)
	m.addServer()
	m.setRule("*=none")
	reader := metrics.New(metrics.Config{Envoy: m.envoy.AdminSocket, TrustDomain: trustDomain})
	scanner := m.clientAs(ownID("ns/ops/sa/scanner"))
	m.callRefused(m.clientAs("spiffe://other/"+strings.Repeat("x", 70_000)), 1)
	m.callRefused(scanner, 1)
	m.envoy.Eventually("the page has the rejected certificate and the refused call", func() bool {
		var page strings.Builder
		if err := reader.WriteCalls(t.Context(), &page); err != nil {
			t.Fatal(err)
		}
		return strings.Contains(page.String(), `source_service="scanner"`) && strings.Contains(m.envoy.Get("/stats/prometheus?filter=refused_connections"), "xxx")
	})
	if got, err := reader.ReadLimits(t.Context()); got.Overflowed || len(got.Full) > 0 || err != nil {
		t.Errorf("before the scan, the limits are %+v, %v", got, err)
	}

	const workers, ports = 8, 300
	var scan sync.WaitGroup
	for first := range workers {
		scan.Go(func() {
			for number := 1 + first; number <= ports; number += workers {
				m.callRefused(scanner, number)
			}
		})
	}
	scan.Wait()
	m.callRefused(m.clientAs(ownID("ns/shop/sa/late")), 5432)
	m.envoy.Eventually("every refusal is counted by caller", func() bool {
		counts, err := reader.ReadInbound(t.Context())
		from := func(namespace, account string) uint64 {
			return counts[stats.Call{
				Reporter: "destination", SourceNamespace: namespace, SourceService: account,
				DestinationNamespace: "default", DestinationService: "payments", Protocol: "tcp",
			}].ByService
		}
		return err == nil && from("ops", "scanner") == ports+1 && from("shop", "late") == 1
	})
	scope := stats.SeriesScope{Table: stats.DeniedPortSeries, Owner: model.ServiceKey{Namespace: "default", Name: "payments"}}
	want := []metrics.FullTable{{SeriesScope: scope, Limit: 256, Cause: "ops"}}
	if got, err := reader.ReadLimits(t.Context()); !got.Overflowed || !slices.Equal(got.Full, want) || err != nil {
		t.Errorf("after the scan, the limits are %+v, %v", got, err)
	}
}
