package attach

import (
	"testing"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// A running pod follows its max-connections, even if another key is invalid, and keeps its limit if the value is invalid.
// The limit is stored for a registrar that starts without the Kubernetes API.
func TestEditMaxConnections(t *testing.T) {
	t.Parallel()
	_, o, m := setupCluster(t)
	notified := 0
	m.cfg.OnLimitChange = func(model.AttachmentKey) { notified++ }
	had := map[string]string{annotation.KeyPorts: "8080", annotation.KeyMaxConnections: "500"}
	o.set(newWorkload(had))
	mustAdd(t, m, addRequest("c1", "payments-1", "10.1.0.2", had))
	for _, tt := range []struct {
		value, weight string
		want          uint32
		notified      int
	}{{"500", "-", 500, 1}, {"50000", "-", 50000, 2}, {"many", "-", 50000, 2}, {"7", "heavy", 7, 3}, {"-", "-", 0, 4}} {
		w := newWorkload(withEdits(had, map[string]string{annotation.KeyMaxConnections: tt.value, annotation.KeyWeight: tt.weight}))
		o.set(w)
		m.Observe(t.Context(), w)
		if got := m.Pods()[0].MaxConnections; got != tt.want || notified != tt.notified {
			t.Fatalf("%q: the limit is %d after %d notifications, want %d after %d", tt.value, got, notified, tt.want, tt.notified)
		}
		wait.Until(t, "the stored limit", func() bool {
			stored, err := m.table.store.load()
			return err == nil && stored[0].MaxConnections == tt.want
		})
	}
}
