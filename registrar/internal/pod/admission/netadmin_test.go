package admission

import (
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// No label of a namespace brings in a pod that can change its packet rules. With an access rule, such a pod is attached
// only for its packet filter, or does not start.
func TestNetAdmin(t *testing.T) {
	t.Parallel()
	type edits = []workloadEdit
	ownServices := func(w *model.Workload) { w.Services.Asks, w.Services.Own = true, true }
	ownLabel := func(w *model.Workload) { w.OptIn, w.OwnOptIn = annotation.Joined, true }
	strict := annotateNamespace(annotation.KeyStrict, "true")
	pending := func(w *model.Workload) { w.Isolation.Pending = true }
	sandboxed := func(w *model.Workload) { w.RuntimeClass = "gvisor" }
	const why, plaintext = `its container "firewall" is privileged or has NET_ADMIN`, "all its callers use plaintext"
	for name, tt := range map[string]struct {
		edits    edits
		want     string
		named    bool
		services model.ServicesState
		problems []string
	}{
		"nothing asks":          {edits: edits{strict}, want: "outside"},
		"services":              {edits: edits{askForServices}, want: "outside", problems: []string{why, "aether.io/services=true"}},
		"managed":               {edits: edits{askByLabel}, want: "outside", problems: []string{why, "aether.io/managed=true"}},
		"own services":          {edits: edits{ownServices, askByLabel}, want: "joins: ", named: true, services: model.ServicesOn},
		"own label":             {edits: edits{ownLabel}, want: "joins: ", named: true},
		"ports open no others":  {edits: edits{askByAnnotation, askForServices}, want: "joins: ", named: true, problems: []string{why}},
		"services with a rule":  {edits: edits{askForServices, pending, strict}, want: "joins: *=mesh", services: model.ServicesStandby, problems: []string{why, plaintext}},
		"managed with a rule":   {edits: edits{askByLabel, strict}, want: "joins: *=mesh", services: model.ServicesStandby, problems: []string{why, plaintext}},
		"sandboxed with a rule": {edits: edits{askByLabel, sandboxed, strict}, want: "fails: the pod has an access rule and cannot join", problems: []string{why}},
	} {
		w := editWorkload(append(tt.edits, func(w *model.Workload) { w.NetAdmin = "firewall" })...)
		d, err := rules.Decide(newRequest(nil), &w, now)
		if got := describeDecision(d, err); !strings.HasPrefix(got, tt.want) || d.Meshed && d.Pod.Unnamed == tt.named || d.Pod.Services.State != tt.services {
			t.Errorf("%s: %s, unnamed %t, Services %q", name, got, d.Pod.Unnamed, d.Pod.Services.State)
		}
		adopts, found := rules.Outside(w)
		if adopts != d.Meshed {
			t.Errorf("%s: a running pod is adopted: %t", name, adopts)
		}
		if d.Meshed {
			found = rules.Edits(d.Pod, w)
		}
		var text string
		for _, p := range found {
			text += p.String() + "\n"
		}
		for _, want := range tt.problems {
			if !strings.Contains(text, want) {
				t.Errorf("%s: no problem has %q:\n%s", name, want, text)
			}
		}
		if len(tt.problems) == 0 && text != "" {
			t.Errorf("%s: %s", name, text)
		}
	}
}

// A pod with NET_ADMIN that is stored as joined keeps the mesh until it is recreated, and says so. It can still leave, and
// withdraw its exports.
func TestNetAdminAlreadyJoined(t *testing.T) {
	t.Parallel()
	w := editWorkload(askForServices, askByLabel, annotatePod(annotation.KeyExportTo, "mesh-b"))
	d, err := rules.Decide(newRequest(nil), &w, now)
	if err != nil {
		t.Fatal(err)
	}
	w.NetAdmin = "sysctl"
	if verdict, wrong := rules.DecideRunning(d.Pod, w); verdict != Join || len(wrong) != 1 || wrong[0].Severity == model.SeverityWarning {
		t.Errorf("got %v and %q", verdict, formatProblems(wrong))
	}
	delete(w.Annotations, annotation.KeyExportTo)
	if meshes, ok := ExportTo(w); !ok || meshes != nil {
		t.Errorf("the pod is exported to %q (%t)", meshes, ok)
	}
	w.Services = model.WorkloadServices{OptOut: annotation.KeyServices}
	if verdict, _ := rules.DecideRunning(d.Pod, w); verdict != StayOut {
		t.Errorf("the pod cannot leave: %v", verdict)
	}
}
