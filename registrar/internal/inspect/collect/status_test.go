package collect

import (
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/registrar/internal/dns"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/handover"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/attach"
	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
)

// nodePods contains an attached pod and a pod outside the mesh, each with a problem.
type nodePods struct{}

func (nodePods) Status() []attach.Status {
	return []attach.Status{{Pod: newPod("c1", "10.1.0.2"), Problems: []model.Problem{{Reason: "NotListening", Cause: "not listening"}}}}
}

func (nodePods) UnmeshedPods() []attach.UnmeshedPod {
	return []attach.UnmeshedPod{{Namespace: "shop", Name: "till-1", Problems: []model.Problem{{Reason: "NotMeshed", Cause: "no network"}}}}
}

// The JSON of `registrar status` includes the problems of attached and unattached pods.
func TestStatusOfProblems(t *testing.T) {
	var doc status.Document
	pod := dns.PodStatus{Key: nodePods{}.Status()[0].Pod.Key, Err: "port 15053 is in use"}
	served := dns.PodStatus{Key: model.AttachmentKey{ContainerID: "c2", IfName: "eth0"}, Serving: true}
	addPods(&doc, nodePods{}, findUnserved(dns.ClientStatus{Connected: true, States: []dns.PodStatus{pod, served}}), describeNoRule)
	unnamed := model.Problem{Cause: "mesh DNS cannot serve the pod, so it cannot resolve mesh hostnames", Detail: "port 15053 is in use", Fix: "recreate the pod if this persists"}
	if len(doc.Attachments) != 1 || !slices.Equal(doc.Attachments[0].Problems, []status.Problem{{Reason: "NotListening", Message: model.Problem{Reason: "NotListening", Cause: "not listening"}}, {Reason: "NoMeshDNS", Message: unnamed}}) {
		t.Errorf("attached: %+v", doc.Attachments)
	}
	if d := cmp.Diff([]status.OutsidePod{{Namespace: "shop", Pod: "till-1", Problems: []status.Problem{{Reason: "NotMeshed", Message: model.Problem{Reason: "NotMeshed", Cause: "no network"}}}}}, doc.Outside); d != "" {
		t.Errorf("outside (-want +got):\n%s", d)
	}
}

// podIn is one attached pod with this network namespace.
type podIn struct{ netns string }

func (p podIn) Status() []attach.Status { return []attach.Status{{Pod: model.Pod{Netns: p.netns}}} }

func (podIn) UnmeshedPods() []attach.UnmeshedPod { return nil }

// If a pod's loopback interface is down, the pod cannot reach the mesh, and its status
// reports that.
func TestStatusOfLoopback(t *testing.T) {
	pod := netnstest.New(t)
	problems := func(netns string) []status.Problem {
		var doc status.Document
		addPods(&doc, podIn{netns}, nil, describeNoRule)
		return doc.Attachments[0].Problems
	}
	if got := problems(pod.Path); len(got) > 0 {
		t.Errorf("lo is up: %v", got)
	}
	pod.Exec(t, "ip", "link", "set", "lo", "down")
	if got := problems(pod.Path); len(got) != 1 || got[0].Reason != "LoopbackDown" || !strings.Contains(got[0].Message.String(), "ip link set lo up") {
		t.Errorf("lo is down: %v", got)
	}
	if got := problems("/run/netns/gone"); len(got) > 0 {
		t.Errorf("no namespace: %v", got)
	}
}

func describeNoRule(model.Pod) status.Access { return status.Access{} }

// A replaced Envoy is about to free its subscriptions, so check must not ask for another replacement.
func TestStatusOfUnusedSubscriptions(t *testing.T) {
	t.Parallel()
	types := []cache.TypeStatus{{Kind: cache.OnDemandCluster, Named: 10, Sent: 3}}
	streams := []cache.StreamStatus{
		{Service: cache.OnDemand, Admin: "old", Types: types},
		{Service: cache.OnDemand, Admin: "new", Types: types},
		{Service: cache.ADS, Admin: "new", Types: []cache.TypeStatus{{Kind: cache.Secret, Named: 1}}},
	}
	var doc status.Document
	addEnvoy(&doc, cache.Status{Streams: streams}, map[string]handover.Progress{"old": {}})
	for i, want := range []int{0, 7, 0} {
		if got := doc.Envoy[i].Unused; got != want {
			t.Errorf("stream %d has %d unused subscriptions, want %d", i, got, want)
		}
	}
}
