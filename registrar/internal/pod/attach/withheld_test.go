package attach

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/admission"
)

// The status explains why each advertised port gets no requests, in the order in which the owner can fix the causes.
func TestWithheld(t *testing.T) {
	t.Parallel()
	w, _, m := setupServingPod(t, 8080)
	want := func(what string, ports map[uint16]string) {
		t.Helper()
		got := m.Status()[0].Withheld
		if len(got) != len(ports) {
			t.Errorf("%s: %v", what, got)
		}
		for number, text := range ports {
			if !strings.Contains(got[number], text) {
				t.Errorf("%s: port %d: got %q, want %q", what, number, got[number], text)
			}
		}
	}
	want("one listens", map[uint16]string{9090: `endpoint.aether.io/ports="8080,9090=h2": nothing listens on port 9090`})
	w.reportPorts(keyOf("c1"), listeningOn(8080, 9090))
	want("both listen", nil)
	pod := newWorkload(multiPort())
	pod.Ready = false
	m.Observe(t.Context(), pod)
	want("not Ready", map[uint16]string{8080: "kubectl -n default describe pod payments-1", 9090: "the pod is not Ready"})
	pod.Ending = model.Terminating
	m.Observe(t.Context(), pod)
	want("ending", map[uint16]string{8080: "the pod is terminating", 9090: "the pod is terminating"})
}

// Without Kubernetes the registrar has no annotations to name.
func TestWithheldStandalone(t *testing.T) {
	t.Parallel()
	w, m := setupStandalone(t)
	mustAdd(t, m, addRequest("c1", "payments-1", "10.1.0.2", multiPort()))
	w.reportPorts(keyOf("c1"), listeningOn(8080))
	if got, want := m.Status()[0].Withheld[9090], `the pod advertises "8080,9090=h2", but nothing listens on port 9090`; !strings.HasPrefix(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// Each unattached pod has a reason, with the command that lets it join.
func TestOutside(t *testing.T) {
	t.Parallel()
	_, o, m := setupServingPod(t, 8080)
	for _, tt := range []struct {
		name, namespace string
		edit            func(*model.Workload)
		want            string
	}{
		{"plain-1", "default", func(*model.Workload) {}, "no port annotation and no aether.io/managed: to add it to the mesh: kubectl -n default annotate pod plain-1 endpoint.aether.io/ports=9090"},
		{"out-1", "default", func(w *model.Workload) { w.Annotations = map[string]string{annotation.KeyManaged: "false"} }, `aether.io/managed is "false": to add it to the mesh: kubectl -n default annotate --overwrite pod out-1 aether.io/managed=true`},
		{"label-1", "default", func(w *model.Workload) { w.OptIn = annotation.Out }, `the label aether.io/managed is "false": to add it to the mesh: kubectl`},
		{"dns-1", "kube-system", func(*model.Workload) {}, "namespace kube-system is bypassed: run the pod in another namespace"},
		{"host-1", "default", func(w *model.Workload) { w.HostNetwork = true }, "the pod uses the node's network"},
		{"soon-1", "default", func(w *model.Workload) { w.Annotations, w.Running = multiPort(), false }, "it has not joined yet: check its events: kubectl -n default describe pod soon-1"},
		{"bad-1", "default", func(w *model.Workload) { w.Annotations, w.Running = map[string]string{annotation.KeyPorts: "x"}, false }, `endpoint.aether.io/ports="x"`},
	} {
		w := newWorkload(nil)
		w.Namespace, w.Name, w.UID, w.ObjectUID = tt.namespace, tt.name, tt.name, tt.name
		tt.edit(&w)
		o.set(w)
		pods := m.Outside()
		i := slices.IndexFunc(pods, func(p model.Workload) bool { return p.Name == tt.name })
		if i < 0 {
			t.Fatalf("%s is not in %+v", tt.name, pods)
		}
		if why, _ := m.WhyOutside(pods[i], "9090"); !strings.HasPrefix(why.String(), tt.want) {
			t.Errorf("%s: got %s\nwant %s", tt.name, why, tt.want)
		}
	}
	if pods := m.Outside(); slices.ContainsFunc(pods, func(p model.Workload) bool { return p.Name == "payments-1" }) {
		t.Errorf("an attached pod is outside: %+v", pods)
	}
}

// A pod that cannot start has the reason of its last ADD, until one succeeds.
func TestNotStarted(t *testing.T) {
	t.Parallel()
	w, o, m := setupCluster(t)
	starting := newWorkload(multiPort())
	starting.Running, starting.Ready = false, false
	o.set(starting)
	w.signErr = errors.New("the signer is unavailable")
	request := addRequest("c1", "payments-1", "10.1.0.2", multiPort())
	if err := m.Add(t.Context(), request, func(admission.Decision) error { return nil }); err == nil {
		t.Fatal("Add succeeds without a certificate")
	}
	const want = "the signer is unavailable: the pod cannot start"
	if why, _ := m.WhyOutside(m.Outside()[0], "none"); why.String() != want {
		t.Errorf("got %s", why)
	}
	w.signErr = nil
	mustAdd(t, m, request)
	if got := listProblems(m); len(got) != 0 {
		t.Errorf("after a start: %q", got)
	}
}
