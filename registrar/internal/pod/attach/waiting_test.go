package attach

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/admission"
)

// wantWaiting checks the only reason for which pods wait. If want is empty, no pod may wait.
func wantWaiting(t *testing.T, m *Manager, want string) {
	t.Helper()
	got := m.ExplainWaiting()
	reasons := got[model.ServiceKey{Namespace: "default", Name: "payments"}]
	if want == "" && len(got) > 0 || want != "" && (len(reasons) != 1 || !strings.Contains(reasons[0], want)) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// A running pod waits for its certificate during an adoption, between adoptions, and no longer once it has joined.
func TestRunningPodWaitsForCertificate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, o, m := setupCluster(t)
		o.set(newWorkload(multiPort()))
		req := addRequest("c1", "payments-1", "10.1.0.2", nil)
		req.CniArgs[cniv1.ArgUID] = "u1"
		o.sandboxes = []*cniv1.AddRequest{req}
		wantWaiting(t, m, "about to adopt")
		w.signHangs = true
		swept := make(chan struct{})
		go func() {
			m.Sweep(t.Context())
			close(swept)
		}()
		synctest.Wait()
		wantWaiting(t, m, "wait for a certificate")
		<-swept
		wantWaiting(t, m, "wait for a certificate")
		w.signHangs = false
		m.Sweep(t.Context())
		wantWaiting(t, m, "")
	})
}

// A new pod counts as waiting only after its ADD has failed.
func TestNewPodWaitsForCertificate(t *testing.T) {
	t.Parallel()
	w, o, m := setupCluster(t)
	pod := newWorkload(multiPort())
	pod.Running = false
	o.set(pod)
	wantWaiting(t, m, "")
	w.signErr = errors.New("denied")
	if m.Add(t.Context(), addRequest("c1", "payments-1", "10.1.0.2", multiPort()), func(admission.Decision) error { return nil }) == nil {
		t.Fatal("the pod was added without a certificate")
	}
	wantWaiting(t, m, "denied: the pod cannot start")
}

// A pod of the previous registrar waits if the new one cannot get its certificate.
func TestRestoredPodWaitsForCertificate(t *testing.T) {
	t.Parallel()
	w, _, m := setupServingPod(t, 8080)
	w.signErr = errors.New("denied")
	o, again := restartManager(t, w, m)
	o.set(newWorkload(multiPort()))
	if err := again.Restore(t.Context()); err != nil {
		t.Fatal(err)
	}
	wantWaiting(t, again, "wait for a certificate")
}
