package collect

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/metrics"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/audit"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// newComponent returns a pod of an application, which has a component unless that is empty.
func newComponent(t *testing.T, app, component, rule string) Pod {
	t.Helper()
	p, name := newPod(t, app+component, rule, ""), annotation.NameComponent(app, component)
	p.Unnamed, p.Service.Name, p.Services = true, app, model.PodServices{Name: app, Reported: name}
	p.Keys = ExplainKeys(annotation.AccessSource{Names: strings.Fields(name + " " + app)}, model.Workload{})
	return p
}

func (f Facts) addCall(caller, service, number string) {
	call := callFrom(caller, number)
	call.DestinationService = service
	f.Calls[call] = metrics.InboundCount{Passed: 1}
}

func describeProposals(proposals []audit.Proposal) (lines []string) {
	for _, p := range proposals {
		lines = append(lines, fmt.Sprintf("%s=%s %q", p.Key, strings.ReplaceAll(p.Value, "ns/shop/sa/", ""), p.Problems))
	}
	return lines
}

// Each component gets a rule for its own callers, and the shared key admits all of them, because v0.6.0 reads no other.
// That key must not open a component that is idle, or was not selected, to the callers of the others.
func TestProposeForComponents(t *testing.T) {
	t.Parallel()
	f := newFacts("node1", newComponent(t, "fs", "master", ""), newComponent(t, "fs", "idle", ""), newPod(t, "other", "", ""),
		newComponent(t, "fs", "filer", "8080=mesh; 8080 /admin=ns/shop/sa/ops; *=none"))
	f.addCall("fs", "fs_master", "8080")
	f.addCall("fs", "fs_master", "9333")
	f.addCall("web", "fs_filer", "8080")
	f.addCall("ops", "fs_filer", "8080")
	f.addCall("web", "payments", "8080")
	const (
		shared = "allow.inbound.aether.io/fs=8080=fs ops web; 8080 /admin=fs ops; 9333=fs; *=none []"
		filer  = "component.allow.aether.io/fs_filer=8080=ops web; 8080 /admin=ops; *=none []"
		idle   = "component.allow.aether.io/fs_idle=*=none []"
		master = "component.allow.aether.io/fs_master=8080=fs; 9333=fs; *=none []"
	)
	r := f.BuildReport("")
	want := []string{shared, filer, idle, master}
	for _, name := range []string{"fs", "fs_master"} {
		if diff := cmp.Diff(want, describeProposals(r.SelectProposals(r.Propose(noon()), audit.Selection{Service: name}))); diff != "" {
			t.Errorf("%s: %s", name, diff)
		}
	}
	script := formatScript(t, r.Propose(noon()))
	for _, want := range []string{"# shop/fs: admits the callers of fs_filer, fs_idle, fs_master, because nodes with v0.6.0", "'component.dry-run.aether.io/fs_master=", "'dry-run.inbound.aether.io/fs="} {
		if !strings.Contains(script, want) {
			t.Errorf("no %q in\n%s", want, script)
		}
	}
}

// The shared key has the whole name, although the component's name is shortened.
func TestProposeForLongComponent(t *testing.T) {
	t.Parallel()
	app := strings.Repeat("a", 63)
	f := newFacts("node1", newComponent(t, app, "master", ""))
	f.addCall("web", f.Pods[0].ReportedName(), "8080")
	if got := f.BuildReport("").Propose(noon()); len(got) != 2 || got[1].Key != annotation.KeyAllowPrefix+app {
		t.Errorf("got %q", describeProposals(got))
	}
}

// A node of v0.6.0 counts a component's callers under the shared name, and a rule without them would refuse them after its upgrade.
func TestProposeDuringUpgrade(t *testing.T) {
	t.Parallel()
	upgraded, old := newFacts("node1", newComponent(t, "fs", "master", "")), newFacts("node2", newComponent(t, "fs", "", ""))
	upgraded.addCall("a", "fs_master", "8080")
	old.addCall("b", "fs", "8080")
	const shared, master = "allow.inbound.aether.io/fs=8080=a b; *=none []", "component.allow.aether.io/fs_master=8080=a; *=none "
	got := audit.Merge(upgraded.BuildReport(""), old.BuildReport("")).Propose(noon())
	if diff := cmp.Diff([]string{shared, master + "[]"}, describeProposals(got)); diff != "" || !strings.Contains(fmt.Sprint(got[1].Warnings), "ns/shop/sa/b on port 8080") {
		t.Errorf("beside a pod without a component: %q %s", got[1].Warnings, diff)
	}
	old.Pods[0].Keys.Main = ""
	const problem = `["this refuses callers that v0.6.0 counted for all of fs: ns/shop/sa/b on port 8080; finish the upgrade, and then omit earlier calls with --since"]`
	if diff := cmp.Diff([]string{shared, master + problem}, describeProposals(audit.Merge(upgraded.BuildReport(""), old.BuildReport("")).Propose(noon()))); diff != "" {
		t.Errorf("beside a node of v0.6.0: %s", diff)
	}
}

// The shared key is not ready if it opens a path that a component refuses now.
func TestSharedKeyOpensNoPath(t *testing.T) {
	t.Parallel()
	filer := newComponent(t, "fs", "filer", "")
	filer.Access = newPod(t, "filer", "8080=mesh; 8080 /admin=ns/shop/sa/ops", "8080=mesh; 8080 /api=mesh").Access
	f := newFacts("node1", filer)
	f.addRequests(filer, "web", "/")
	call := callFrom("web", "8080")
	count := f.Calls[call]
	call.DestinationService = "fs_filer"
	f.Calls = metrics.InboundCounts{call: count}
	got := f.BuildReport("").Propose(noon())
	if !strings.Contains(fmt.Sprint(got[1].Problems), "the current rule refuses") || !strings.Contains(fmt.Sprint(got[0].Problems), "incomplete proposal for fs_filer") {
		t.Errorf("got %q", describeProposals(got))
	}
}

// Pods without a component have only the shared key, so it must not silently open them to the components' callers.
func TestSharedKeyAndPlainPods(t *testing.T) {
	t.Parallel()
	for rule, isProblem := range map[string]bool{"": false, "8080=ns/shop/sa/ops": true} {
		f := newFacts("node1", newComponent(t, "fs", "worker", ""), newComponent(t, "fs", "", rule))
		f.addCall("ops", "fs", "8080")
		f.addCall("web", "fs_worker", "8080")
		shared := f.BuildReport("").Propose(noon())[0]
		const caller = "ns/shop/sa/web on port 8080"
		if strings.Contains(fmt.Sprint(shared.Problems), caller) != isProblem || strings.Contains(fmt.Sprint(shared.Warnings), caller) == isProblem {
			t.Errorf("with the rule %q: problems %q, warnings %q", rule, shared.Problems, shared.Warnings)
		}
	}
}
