package check

import (
	"errors"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Each failure on a node is reported by exactly one check, with its fix. A healthy node has no problems.
func TestNodeChecks(t *testing.T) {
	now := time.Unix(1000, 0)
	newHealthyFacts := func() NodeFacts {
		return NodeFacts{
			Now: now, Records: []model.Endpoint{{Node: "node2", Since: now.Add(time.Second)}},
			Status: status.Document{
				Node: "node1", Envoy: []status.Envoy{{Agent: "envoy 1.40.0"}, {Agent: "envoy 1.2.3", Other: true}},
				Services: []status.Service{{Service: "shop/a"}}, Attachments: []status.Attachment{{Pod: "a-1"}},
			},
		}
	}
	for name, tt := range map[string]struct {
		inject func(*NodeFacts)
		want   map[string][]string
	}{
		"none":            {func(*NodeFacts) {}, map[string][]string{}},
		"registry":        {func(f *NodeFacts) { f.Registry = errors.New("stale") }, map[string][]string{"registry": {"stale"}}},
		"Envoy away":      {func(f *NodeFacts) { f.DataPlane = errors.New("no Envoy") }, map[string][]string{"data plane": {"no Envoy"}}},
		"silent mesh DNS": {func(f *NodeFacts) { f.MeshDNS = model.Problem{Cause: "no answer"} }, map[string][]string{"data plane": {"no answer"}}},
		"lost sockets":    {func(f *NodeFacts) { f.Sockets = model.Problem{Cause: "sockets were removed"} }, map[string][]string{"data plane": {"sockets were removed"}}},
		"Services watch":  {func(f *NodeFacts) { f.Watches = errors.New("forbidden") }, map[string][]string{"data plane": {"forbidden"}}},
		"old Envoy": {func(f *NodeFacts) {
			f.Status.Envoy = []status.Envoy{{Agent: "envoy 1.39.2"}, {Agent: "envoy 1.39.2"}}
		}, map[string][]string{"Envoy": {"envoy 1.39.2 is too old: run Envoy 1.40 or later"}}},
		"rejected resources": {func(f *NodeFacts) {
			f.Status.Attachments = []status.Attachment{{Attachment: "c1-eth0", Namespace: "shop", Pod: "a-1"}}
			f.Status.NACKs = []status.NACK{{Kind: "cluster", Name: "x", Reason: "bad"}, {Kind: "listener", Name: "in|c1-eth0", Reason: "no socket"}, {Kind: "listener", Name: "ingress|exports", Reason: "in use"}}
		}, map[string][]string{"Envoy": {
			"it rejects cluster x: bad: run Envoy 1.40 or later, or roll back to the previous version of the mesh",
			"it rejects listener in|c1-eth0: no socket: recreate the pod shop/a-1; if this persists, run Envoy 1.40 or later, or roll back to the previous version of the mesh",
			"it rejects listener ingress|exports: in use: stop the process that uses its address, or choose another --ingress-address; if this persists, run Envoy 1.40 or later, or roll back to the previous version of the mesh",
		}}},
		"not chained": {func(f *NodeFacts) { f.Chain = errors.New("not in the chain") }, map[string][]string{"CNI chain": {"not in the chain"}}},
		"signer away": {func(f *NodeFacts) { f.Roots = "no roots" }, map[string][]string{"certificates": {"no roots"}}},
		"certificate expires": {func(f *NodeFacts) { f.Expiring = []string{"spiffe://td/a"} }, map[string][]string{"certificates": {
			"spiffe://td/a has no certificate, or one that expires soon and was not renewed: check the registrar's log",
		}}},
		"clock ahead": {func(f *NodeFacts) {
			f.Records = append(f.Records, model.Endpoint{Node: "node3", Since: now.Add(67 * time.Second)}, model.Endpoint{Node: "node1", Since: now.Add(time.Hour)})
		}, map[string][]string{"clocks": {"the clock of node3 is at least 1m0s ahead of this node's: synchronize both with NTP"}}},
		"services": {func(f *NodeFacts) {
			f.Status.Services[0].Conflicts, f.Contested = []model.Problem{{Cause: "port 8080 is http and tcp"}}, 1
		}, map[string][]string{"services": {
			"shop/a: port 8080 is http and tcp", "pods of several nodes claim 1 IP, and one pod per address receives no requests: delete the pods that are no longer running",
		}}},
		"pods": {func(f *NodeFacts) {
			f.Status.Attachments = []status.Attachment{{Namespace: "shop", Pod: "a-1", Problems: []status.Problem{{Reason: "NotListening", Message: model.Problem{Cause: "nothing listens"}}}}}
			f.Status.Outside = []status.OutsidePod{{Namespace: "shop", Pod: "b-1", Problems: []status.Problem{{Reason: "NotMeshed", Message: model.Problem{Cause: "no network"}}}}}
		}, map[string][]string{"pods": {"shop/a-1: nothing listens", "shop/b-1: no network"}}},
	} {
		t.Run(name, func(t *testing.T) {
			f := newHealthyFacts()
			tt.inject(&f)
			got := map[string][]string{}
			for _, c := range f.Check() {
				if len(c.Problems) > 0 {
					got[c.Name] = listMessages(c.Problems)
				}
			}
			if d := cmp.Diff(tt.want, got); d != "" {
				t.Errorf("-want +got:\n%s", d)
			}
		})
	}
}

func TestEnvoyWarnings(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		envoy status.Envoy
		want  []string
	}{
		{status.Envoy{Unused: model.MaxUnusedSubscriptions}, nil},
		{status.Envoy{Unused: model.MaxUnusedSubscriptions + 1, Other: true}, nil},
		{status.Envoy{Unused: model.MaxUnusedSubscriptions + 1}, []string{
			"it remembers 20001 deleted names, and the limit is 20000: calls keep working, but only a new Envoy frees that memory: " +
				"replace Envoy by deleting the data plane pod on node1",
		}},
		{status.Envoy{Release: "v1", Kept: 2}, nil},
		{status.Envoy{Release: "v2", Kept: 2, Draining: true}, nil},
		{status.Envoy{Release: "v2", Kept: 2}, []string{
			"it started during a rollout, and keeps 2 listeners of another release: calls work, but lack this release's changes: " +
				"replace Envoy by deleting the data plane pod on node1",
		}},
		{status.Envoy{Release: "v3", Waiting: "why"}, []string{"a new Envoy is not ready: why: let the registrar's rollout finish, or run both from the same image"}},
	} {
		got := checkEnvoy(NodeFacts{Status: status.Document{Node: "node1", Version: "v2", Envoy: []status.Envoy{tt.envoy}}})
		if d := cmp.Diff(tt.want, listMessages(got.Warnings)); d != "" || len(got.Problems) > 0 {
			t.Errorf("%+v has the problems %v, and the warnings -want +got:\n%s", tt.envoy, got.Problems, d)
		}
	}
}
