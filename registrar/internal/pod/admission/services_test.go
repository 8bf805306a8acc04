package admission

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// newAsker returns the pod of newWorkload in a namespace with the label aether.io/services.
func newAsker(annotations map[string]string) model.Workload {
	w := newWorkload(annotations)
	w.Services = model.WorkloadServices{Asks: true, ContainerPorts: []uint16{80}}
	return w
}

// Each reason to stay out has an event with the fix. A new pod that asks for the mesh and cannot join must not start.
func TestStayOutOfServices(t *testing.T) {
	t.Parallel()
	const (
		out     = "NotMeshed: the pod does not use the mesh for Kubernetes Services: "
		invalid = "InvalidAnnotation: the pod does not use the mesh for Kubernetes Services: "
	)
	type pod = model.Workload
	for name, tt := range map[string]struct {
		edit    func(*pod)
		verdict Verdict
		event   string
	}{
		"nothing":      {func(*pod) {}, Join, ""},
		"does not ask": {func(w *pod) { w.Services = model.WorkloadServices{} }, StayOut, ""},
		"opts out": {func(w *pod) {
			w.Services, w.Annotations = model.WorkloadServices{}, map[string]string{annotation.KeyServices: "false"}
		}, StayOut, ""},
		"invalid value": {func(w *pod) {
			w.Services = model.WorkloadServices{Invalid: model.Problem{Cause: "label of the pod: bad"}}
		}, StayOut, invalid + "label of the pod: bad"},
		"invalid value in a labeled namespace": {
			func(w *pod) { w.Services.Invalid = model.Problem{Cause: "label of the pod: bad"} }, Undecided, invalid + "label of the pod: bad",
		},
		"invalid exclusion": {
			func(w *pod) { w.Annotations = map[string]string{annotation.KeyExcludePorts: "x"} }, Undecided, invalid + annotation.KeyExcludePorts,
		},
		"policy": {
			func(w *pod) { w.Services.BlockingRule = "egress rule 2 of NetworkPolicy db" }, StayOut,
			out + "egress rule 2 of NetworkPolicy db lists TCP ports but not 15009, which the mesh needs until services.port is target; move to that " +
				"value (see docs/reference/port-15009.md), or allow port 15009 for the rule's peers, which opens all ports to them, or label the pod aether.io/services=false",
		},
		"policies pending": {func(w *pod) { w.Isolation.Pending = true }, Undecided, ""},
		"policies forbidden": {
			func(w *pod) { w.Isolation.Pending, w.Isolation.Error = true, "forbidden" }, Undecided,
			out + "the registrar cannot list NetworkPolicies: forbidden; check its ClusterRole and the API server",
		},
		"reserved port": {
			func(w *pod) { w.Services.ContainerPorts = []uint16{80, 15001} }, Undecided,
			out + "it serves port 15001, which the mesh reserves; use another port, or label the pod aether.io/services=false",
		},
		"runtime class": {
			func(w *pod) { w.RuntimeClass = "gvisor" }, StayOut,
			out + `it has the runtimeClassName "gvisor", and connections from a sandbox with its own network stack cannot be captured; ` +
				"if that runtime uses the node's kernel, label the pod aether.io/services=true",
		},
		"runtime class and own key": {func(w *pod) { w.RuntimeClass, w.Services.Own = "nvidia", true }, Join, ""},
		"host network":              {func(w *pod) { w.HostNetwork = true }, StayOut, ""},
		"host network and own key": {
			func(w *pod) { w.HostNetwork, w.Services.Own = true, true }, StayOut,
			out + "it uses the node's network; remove hostNetwork or aether.io/services from the pod",
		},
		"bypassed": {func(w *pod) { w.Namespace = "kube-system" }, StayOut, ""},
		"bypassed and own key": {
			func(w *pod) { w.Namespace, w.Services.Own = "kube-system", true }, StayOut,
			"NotMeshed: the pod is not in the mesh, although it opts in: namespace kube-system is bypassed",
		},
	} {
		w := newAsker(nil)
		tt.edit(&w)
		verdict, _ := rules.DecideServices(w)
		adopted, wrong := rules.Outside(w)
		d, err := rules.Decide(newRequest(nil), &w, now)
		if joins := tt.verdict == Join; verdict != tt.verdict || adopted != joins || d.Meshed != joins || err != nil {
			t.Errorf("%s: verdict %d, adopted %t, ADD %t, %v; want verdict %d", name, verdict, adopted, d.Meshed, err, tt.verdict)
		}
		if (d.StartError != nil) != (tt.verdict == Undecided) {
			t.Errorf("%s: verdict %d, and a new pod fails with %v", name, verdict, d.StartError)
		}
		if got := strings.Join(formatProblems(wrong), "\n"); !strings.HasPrefix(got, tt.event) || len(wrong) != min(len(tt.event), 1) {
			t.Errorf("%s: events %q, want %q", name, got, tt.event)
		}
	}
}

// The kernel is probed only for a pod that would join. If the probe fails, a running pod keeps its mesh name, and a new pod waits.
func TestProbeServices(t *testing.T) {
	t.Parallel()
	probes, r := 0, rules
	r.ProbeServices = func() error { probes++; return errors.New("the kernel lacks xt_bpf") }
	w := newWorkload(multiPort())
	if _, err := r.Decide(newRequest(nil), &w, now); err != nil || probes > 0 {
		t.Errorf("%v after %d probes for a pod that does not ask", err, probes)
	}
	w = newAsker(multiPort())
	d, err := r.Decide(newRequest(nil), &w, now)
	want := []string{"NotMeshed: the pod does not use the mesh for Kubernetes Services: the kernel lacks xt_bpf"}
	if got := formatProblems(r.Edits(d.Pod, w)); err != nil || !d.Meshed || d.Pod.Services.HasListeners() || !errors.Is(d.StartError, ErrNotYet) || !slices.Equal(got, want) {
		t.Errorf("decision %+v, %v, events %q", d, err, got)
	}
}

// A pod with a mesh name stays out only for the four ports. If it stays out, its record has nothing about Services.
func TestServicesWithMeshName(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		listed    string
		container uint16
		joins     bool
	}{{"8080", 15008, true}, {"8080", 15004, false}, {"8080,15009", 8080, false}} {
		w := newAsker(map[string]string{annotation.KeyPorts: tt.listed})
		w.AppNames, w.Services.ContainerPorts = []string{"web"}, []uint16{tt.container}
		d, err := rules.Decide(newRequest(nil), &w, now)
		stored, _ := json.Marshal(d.Pod)
		want := `"Services":{"State":"on","Name":"till","PortsListed":true,"ContainerPorts":[15008],"Marked":true,"AcceptsAffinity":true}`
		if text := string(stored); err != nil || !d.Meshed || strings.Contains(text, "Unnamed") ||
			strings.Contains(text, want) != tt.joins || strings.Contains(text, `"Services"`) != tt.joins {
			t.Errorf("%+v: stored %s, %v", tt, stored, err)
		}
	}
}

// A pod that asks only for Services has no ports, DNS capture, hostname or exports, and any account works.
func TestUnnamedPod(t *testing.T) {
	t.Parallel()
	for app, want := range map[string]string{"Shop_Web.v2": "shop-web-v2", "": "till-v1"} {
		w := newAsker(map[string]string{annotation.KeyExportTo: "west", annotation.KeyExcludePorts: "5432", annotation.KeyMaxConnections: "7"})
		w.AppNames, w.Account, w.Hostname = []string{app}, "till.v1", "db-0"
		d, err := rules.Decide(newRequest(nil), &w, now)
		p := d.Pod
		if err != nil || !p.Unnamed || len(p.Ports) > 0 || p.MeshDNS() || p.Hostname != "" || p.ExportTo != nil || !p.HasRecord() ||
			p.Services.Name != want || p.Identity.Account != "till.v1" || p.MaxConnections != 7 || !slices.Equal(p.ExcludePorts, []uint16{5432}) {
			t.Errorf("app %q: %+v, %v", app, p, err)
		}
	}
}

// In standalone mode the annotation decides, and an invalid value leaves the pod outside with the reason.
func TestServicesStandalone(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		annotations map[string]string
		reason      string
	}{
		{map[string]string{annotation.KeyServices: "true"}, "joined by aether.io/services"},
		{map[string]string{annotation.KeyServices: "true", annotation.KeyManaged: "false"}, `aether.io/managed is "false"`},
		{map[string]string{annotation.KeyServices: "yes"}, notUsingServices + ": " + annotation.KeyServices},
	} {
		d, err := rules.Decide(newRequest(tt.annotations), nil, now)
		joins := strings.HasPrefix(tt.reason, "joined")
		if err != nil || d.Meshed != joins || !strings.HasPrefix(d.Reason.String(), tt.reason) || joins && d.Pod.Identity.Account != "payments-1" {
			t.Errorf("%v: %+v, %v", tt.annotations, d, err)
		}
	}
}

// A running pod without a mesh name is told why an edit has no effect.
func TestEditsOfUnnamedPod(t *testing.T) {
	t.Parallel()
	w := newAsker(nil)
	d, err := rules.Decide(newRequest(nil), &w, now)
	if err != nil {
		t.Fatal(err)
	}
	for edit, want := range map[[2]string]string{
		{annotation.KeyPorts, "9090"}:      "",
		{annotation.KeyPorts, "x"}:         "InvalidAnnotation: the pod has no mesh hostname: " + annotation.KeyPorts,
		{annotation.KeyPorts, "15003"}:     "InvalidAnnotation: the pod has no mesh hostname: the mesh listens on port 15003 in the running pod",
		{annotation.KeyExcludePorts, "25"}: "PendingAnnotation: " + annotation.KeyExcludePorts,
		{annotation.KeyExcludePorts, "x"}:  "InvalidAnnotation: the running pod keeps its settings: " + annotation.KeyExcludePorts,
	} {
		w := newAsker(map[string]string{edit[0]: edit[1]})
		_, named := rules.AssignName(d.Pod, w)
		if got := strings.Join(formatProblems(rules.Edits(d.Pod, w)), "\n"); !strings.Contains(got, want) || named != (got == "") || named != (want == "") {
			t.Errorf("%q: gets a name: %t, events %q, want %q", edit, named, got, want)
		}
	}
}
