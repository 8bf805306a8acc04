package check

import (
	"slices"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/portpair"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// addWebPod adds a pod behind the port of newFailingCalls.
func addWebPod(f *NodeFacts) {
	p := newLocalPod("web")
	p.Pairs = []portpair.Pair{{Service: "web", Port: 80, Target: 8080}}
	f.Calls.Pods = append(f.Calls.Pods, p)
}

func newNodeReport(name string, results []Result) NodeReport {
	return NodeReport{Node: kubectl.Node{Name: name}, Results: results}
}

// A pod without a fault shows that the fault has ended only if no unseen node can have another pod.
func TestCauseOnAnotherNode(t *testing.T) {
	t.Parallel()
	f := newFailingCalls(outcome.InjectedFault)
	addWebPod(&f)
	f.Status.Node = "node1"
	f.Records = []model.Endpoint{{Node: "node1"}}
	if got := runCheck(t, f, callsID); got.Health() != Healthy {
		t.Errorf("the only node: got %+v", got)
	}
	f.Records = append(f.Records, model.Endpoint{Node: "node2"})
	if got := runCheck(t, f, callsID); got.Health() != Warning {
		t.Errorf("one of two nodes: got %+v", got)
	}
	for name, tt := range map[string]struct {
		other []Result
		want  Health
	}{
		"an idle node":            {NodeFacts{}.Check(), Healthy},
		"a node without evidence": {[]Result{{Name: callsID}}, Warning},
	} {
		results := ClusterFacts{Nodes: []NodeReport{newNodeReport("node1", f.Check()), newNodeReport("node2", tt.other)}}.mergeResults()
		results = addRows(results, 2)
		if got := results[slices.IndexFunc(results, func(r Result) bool { return r.Name == "node1 calls" })]; got.Health() != tt.want {
			t.Errorf("beside %s: got %+v", name, got)
		}
	}
}

// An outage on one node names that node, although another node has counted other failures at the same port.
func TestRowOfOneNode(t *testing.T) {
	t.Parallel()
	other := newFailingCalls(outcome.ServerError)
	setFailed(&other.Calls.Recent[0], 1)
	cluster := ClusterFacts{Nodes: []NodeReport{newNodeReport("node1", newFailingCalls(outcome.PodNotReached).Check()), newNodeReport("node2", other.Check())}}
	if lines := NewReport(addRows(cluster.mergeResults(), 2)).Attention; len(lines) != 1 || lines[0].Name != "node1 calls" {
		t.Errorf("got the lines %+v", lines)
	}
}

// Old symptoms do not keep their old cause a warning.
func TestSymptomsExpire(t *testing.T) {
	t.Parallel()
	f := newFailingCalls(outcome.ServerError)
	addWebPod(&f)
	cause := newFailingCalls(outcome.PodNotReached).Calls.Recent[0]
	cause.Caller = "shop/web"
	cause.Service = "shop/db"
	f.Status.Services = append(f.Status.Services, status.Service{Service: cause.Service, Ports: f.Status.Services[0].Ports})
	f.Calls.Recent = append(f.Calls.Recent, cause)
	if out := printUnfolded(t, runCheck(t, f, callsID)); !strings.Contains(out, "this is probably why") {
		t.Errorf("got:\n%s", out)
	}
	f.Now = f.Now.Add(callWarningTimeout + 1)
	if got := runCheck(t, f, callsID); got.Health() != Healthy {
		t.Errorf("got:\n%s", printUnfolded(t, got))
	}
}
