package source

import (
	"fmt"
	"net/netip"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/util/workqueue"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// newLabeledSource returns a Source without watches. It has the namespaces shop and ops, each with the local pod w.
func newLabeledSource(t *testing.T) *Source {
	t.Helper()
	s := &Source{
		queue: workqueue.NewTypedDelayingQueue[podKey](), known: map[podKey]pod{}, changed: make(chan struct{}), policies: newPolicies(),
		namespaceSettings: map[string]namespaceSettings{}, serviceNamespaces: map[string]bool{}, namespaceKeys: map[string]model.NamespaceKeys{},
	}
	t.Cleanup(s.queue.ShutDown)
	s.policies.listed = true
	for _, name := range []string{"shop", "ops"} {
		s.onNamespace(&metav1.PartialObjectMetadata{Name: name, Labels: map[string]string{annotation.KeyServices: "true"}})
		s.labelPod(name, nil)
	}
	return s
}

func (s *Source) labelPod(namespace string, labels map[string]string) model.Workload {
	s.onPod(&corev1.Pod{Namespace: namespace, Name: "w", Labels: labels})
	w, _ := s.Known(namespace, "w", "")
	return w
}

// A policy that the mesh does not interpret concerns all pods of its namespace and no others, unless it is cluster-wide.
func TestPluginPolicies(t *testing.T) {
	t.Parallel()
	s := newLabeledSource(t)
	s.SetPluginPolicies(model.PluginPolicies{Namespace: "ops", Names: []string{"old"}})
	if ops, shop := s.labelPod("ops", nil), s.labelPod("shop", nil); ops.Isolation.Plugin != "old" || shop.Isolation.Plugin != "" || s.HadPolicies("shop") {
		t.Errorf("ops has %+v, and shop %+v", ops.Isolation, shop.Isolation)
	}
	s.SetPluginPolicies(model.PluginPolicies{Names: []string{"global"}})
	if w := s.labelPod("shop", nil); w.Isolation.Plugin != "global" || !s.HadPolicies("shop") {
		t.Errorf("got %+v", w.Isolation)
	}
}

// An ipBlock is reported if it decides differently about a ClusterIP and its endpoint, and no other rule makes up for that.
func TestServiceBlocks(t *testing.T) {
	t.Parallel()
	paths := []model.ServicePath{{ClusterIP: netip.MustParseAddrPort("172.20.0.9:80"), Target: netip.MustParseAddrPort("10.1.0.2:8080")}}
	const services = "{to: [{ipBlock: {cidr: 172.20.0.0/16}}]}"
	for rules, want := range map[string]string{
		services: "egress rule 1 of NetworkPolicy a false",
		"{ports: [{port: 53}]}, {to: [{ipBlock: {cidr: 172.20.0.9/32}}], ports: [{port: 80}]}": "egress rule 2 of NetworkPolicy a false",
		"{to: [{ipBlock: {cidr: 0.0.0.0/0, except: [10.0.0.0/8]}}]}":                           "egress rule 1 of NetworkPolicy a false",
		"{to: [{ipBlock: {cidr: 0.0.0.0/0, except: [172.20.0.0/16]}}]}":                        "egress rule 1 of NetworkPolicy a true",
		"{to: [{ipBlock: {cidr: 0.0.0.0/0, except: [10.0.0.0/8, 172.16.0.0/12]}}]}":            "",
		"{to: [{ipBlock: {cidr: 0.0.0.0/0}}]}":                                                 "",
		"{to: [{ipBlock: {cidr: 10.0.0.0/8}}]}":                                                "",
		"{to: [{ipBlock: {cidr: 172.20.0.1/32}}]}":                                             "",
		"{to: [{ipBlock: {cidr: 172.20.0.0/16}}], ports: [{port: 53}]}":                        "",
		services + ", {to: [{ipBlock: {cidr: 10.1.0.0/16}}]}":                                  "",
		services + ", {to: [{namespaceSelector: {}}]}":                                         "",
	} {
		s, got := newLabeledSource(t), ""
		s.setPolicy("shop", readPolicy(parsePolicies(t, "[{egress: ["+rules+"]}]")[0]))
		for _, b := range s.FindServiceBlocks(func() []model.ServicePath { return paths }) {
			got += fmt.Sprint(b.Rule, " ", b.IsExcepted)
		}
		if got != want {
			t.Errorf("%s: got %q, want %q", rules, got, want)
		}
		s.labelPod("shop", map[string]string{annotation.KeyServices: "false"})
		if found := s.FindServiceBlocks(func() []model.ServicePath { return paths }); found != nil {
			t.Errorf("%s: got %v for a pod outside the mesh", rules, found)
		}
	}
}
