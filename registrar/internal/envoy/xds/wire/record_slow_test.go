package wire_test

import (
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/record"
)

// Envoy records only the requests that reach a pod's threshold.
func TestWireRecordsSlowRequests(t *testing.T) {
	t.Parallel()
	const delay = 50 * time.Millisecond
	m := newPathMesh(t)
	m.server.ServeHTTP(m, ":8080", http.HandlerFunc(func(http.ResponseWriter, *http.Request) { time.Sleep(delay) }))
	client := m.listLiteralClients(ownID(webPath), 8080)[0]
	for _, threshold := range []time.Duration{1 << 62, time.Hour, delay} {
		m.applySelection(record.Selection{Pods: map[string]record.Shares{m.server.spec.ID: {Slow: 1, SlowFrom: threshold}}})
		client.send(literalRequest{"GET", "/" + threshold.String(), nil})
	}
	var paths []string
	m.envoy.Eventually("the slow request is logged", func() bool {
		paths = nil
		for _, message := range m.xds.AccessLogs() {
			for _, e := range message.GetHttpLogs().GetLogEntry() {
				paths = append(paths, e.GetRequest().GetPath())
			}
		}
		return slices.Contains(paths, "/"+delay.String())
	})
	if len(paths) != 1 {
		t.Errorf("Envoy has recorded %q", paths)
	}
}
