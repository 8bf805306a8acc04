package attach

import (
	"errors"
	"testing"

	"github.com/google/go-cmp/cmp"

	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/admission"
)

// Every ADD is counted by its outcome, an unknown annotation key is counted, and no metric has a
// label per pod.
func TestMetrics(t *testing.T) {
	t.Parallel()
	w, m := setupStandalone(t)
	m, counted := withMetrics(t, m)
	typo := multiPort()
	typo["endpoint.aether.io/prots"] = "1"
	add := func(req *cniv1.AddRequest) {
		_ = m.Add(t.Context(), req, func(admission.Decision) error { return nil })
	}
	add(addRequest("c1", "a", "10.1.0.2", typo))
	add(addRequest("c2", "b", "10.1.0.3", map[string]string{"app": "x"}))
	add(addRequest("c3", "c", "10.1.0.4", map[string]string{"endpoint.aether.io/port": "0"}))
	w.signErr = errors.New("unavailable")
	add(addRequest("c4", "d", "10.1.0.5", multiPort()))
	if _, err := m.Del(t.Context(), keyOf("c1")); err != nil {
		t.Fatal(err)
	}
	got := counted()
	want := map[string]float64{
		"portolan_access_rule_problems":             0,
		"portolan_attach_adds_total outcome=meshed": 1, "portolan_attach_adds_total outcome=unmeshed": 1,
		"portolan_attach_adds_total outcome=refused": 1, "portolan_attach_adds_total outcome=not_ready": 1,
		"portolan_attach_adds_total outcome=failed": 0,
		"portolan_attach_unknown_annotations_total": 1, "portolan_attach_proof_seconds": 1,
		"portolan_attach_detached_total": 1, "portolan_attach_without_port_map": 0,
		"portolan_attach_missed": 0, "portolan_attach_recovered_total": 0, "portolan_attach_attachments": 0,
	}
	if d := cmp.Diff(want, got); d != "" {
		t.Errorf("metrics (-want +got):\n%s", d)
	}
}
