package admission

import (
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

func rulesWith(mode model.PortMode) Rules {
	return Rules{PortMode: mode}
}

// Policies keep a pod out until the value is target. Port 15007 does so once it is dialed.
func TestVerdictByPortMode(t *testing.T) {
	t.Parallel()
	blocked := model.Workload{Services: model.WorkloadServices{Asks: true, BlockingRule: "ingress rule 1 of NetworkPolicy db"}}
	unlisted := model.Workload{Services: model.WorkloadServices{Asks: true}, Isolation: model.Isolation{Pending: true, Error: "forbidden"}}
	serving := model.Workload{Services: model.WorkloadServices{Asks: true, ContainerPorts: []uint16{port.ServicesMarked}}}
	for mode, want := range map[model.PortMode][3]Verdict{
		model.PortMode15009: {StayOut, Undecided, Join}, model.PortModeTarget: {Join, Join, Undecided},
	} {
		for i, w := range []model.Workload{blocked, unlisted, serving} {
			if got, wrong := rulesWith(mode).DecideServices(w); got != want[i] || (got == Join) != (len(wrong) == 0) {
				t.Errorf("%s, pod %d: got %d, %v; want %d", mode, i, got, wrong, want[i])
			}
		}
	}
}

// An ingress policy closes a pod's mesh hostnames only with target and without a rule. While the policies are unknown, the
// pod keeps its state.
func TestRefusesHostnames(t *testing.T) {
	t.Parallel()
	isolated, pending := model.Workload{Isolation: model.Isolation{Ingress: "deny"}}, model.Workload{Isolation: model.Isolation{Pending: true}}
	allowed := isolated
	allowed.Annotations = map[string]string{"inbound.aether.io/allow": "*=anyone"}
	var pod model.Pod
	for i, step := range []struct {
		w    model.Workload
		want bool
	}{{isolated, true}, {pending, true}, {allowed, false}, {isolated, true}, {model.Workload{}, false}, {pending, false}} {
		pod.Access, _ = UpdateAccess(pod, step.w)
		if pod.Access.RefusesHostnames(model.PortModeTarget) != step.want || pod.Access.RefusesHostnames(model.PortMode15009) {
			t.Errorf("step %d: got %+v", i, pod.Access)
		}
	}
}

// Each way in which the mesh changes a policy's meaning is a warning that names the policy.
func TestCheckPolicies(t *testing.T) {
	t.Parallel()
	named := model.Pod{Ports: []port.Port{{Number: 80}}, Access: model.PodAccess{Isolated: true}}
	ruled, client := named, model.Pod{}
	ruled.Access.Rule = access.Rule{{}}
	unnamed := model.Pod{Unnamed: true, Services: model.PodServices{State: model.ServicesOn}}
	strict := unnamed
	strict.Access.Rule = access.Rule{{}}
	w := model.Workload{
		Isolation: model.Isolation{Ingress: "in", Egress: "out"},
		Services:  model.WorkloadServices{OpeningIngress: "ingress rule 1", OpeningEgress: "egress rule 1"},
	}
	const opened = "PortsOpenedByMesh: "
	for i, tt := range []struct {
		pod  model.Pod
		mode model.PortMode
		want []string
	}{
		{named, model.PortModeTarget, []string{"IsolatedByNetworkPolicy: the pod refuses calls"}},
		{named, model.PortMode15009, []string{"IsolatedByNetworkPolicy: the pod will, once services.port is target, refuse calls"}},
		{ruled, model.PortModeTarget, nil},
		{client, model.PortModeTarget, nil},
		{unnamed, model.PortModeTarget, nil},
		{unnamed, model.PortMode15009, []string{opened + "ingress rule 1", opened + "egress rule 1"}},
		{strict, model.PortMode15009, []string{opened + "egress rule 1"}},
	} {
		got := rulesWith(tt.mode).checkPolicies(tt.pod, w)
		ok := len(got) == len(tt.want)
		for j := 0; ok && j < len(got); j++ {
			ok = got[j].Severity == model.SeverityWarning && strings.HasPrefix(got[j].Reason+": "+got[j].String(), tt.want[j])
		}
		if !ok {
			t.Errorf("case %d: got %v, want %q", i, got, tt.want)
		}
	}
}
