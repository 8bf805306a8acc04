package source

import (
	"fmt"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// newLabeledSource is newChangingSource with the namespaces shop and ops, each of which has the local pod w.
func newLabeledSource(t *testing.T) changingSource {
	t.Helper()
	s := newChangingSource(t)
	s.policies.listed = true
	s.namespaceSettings, s.serviceNamespaces, s.namespaceKeys = map[string]namespaceSettings{}, map[string]bool{}, map[string]model.NamespaceKeys{}
	for _, name := range []string{"shop", "ops"} {
		s.onNamespace(newNamespace(name, nil))
		s.labelPod(name, nil)
	}
	return s
}

func newNamespace(name string, labels map[string]string) *metav1.PartialObjectMetadata {
	o := &metav1.PartialObjectMetadata{Name: name, Labels: labels}
	metav1.SetMetaDataLabel(&o.ObjectMeta, annotation.KeyServices, "true")
	_, _ = trimObject(o) // it modifies o, and never fails
	return o
}

func (s changingSource) labelPod(namespace string, labels map[string]string) model.Workload {
	s.onPod(&corev1.Pod{Namespace: namespace, Name: "w", Labels: labels})
	w, _ := s.Known(namespace, "w", "")
	return w
}

// wantChanges checks the recent changes, and lets them expire.
func (s changingSource) wantChanges(want string) {
	s.t.Helper()
	if got := fmt.Sprint(s.ListPolicyChanges()); got != want {
		s.t.Fatalf("got %s, want %s", got, want)
	}
	time.Sleep(model.PolicyChangeTimeout) // fake time
}

// A policy that the mesh does not interpret concerns all pods of its namespace and no others, unless it is cluster-wide.
func TestPluginPolicies(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newLabeledSource(t)
		s.SetPluginPolicies(model.PluginPolicies{Namespace: "ops", Names: []string{"old"}})
		s.wantChanges("{[] []}")
		if ops, shop := s.labelPod("ops", nil), s.labelPod("shop", nil); ops.Isolation.Plugin != "old" || shop.Isolation.Plugin != "" || s.HadPolicies("shop") {
			t.Errorf("ops has %+v, and shop %+v", ops.Isolation, shop.Isolation)
		}
		s.SetPluginPolicies(model.PluginPolicies{Namespace: "ops", IsChange: true})
		s.wantServers("ab", "", 0)
		s.wantChanges("{[ops] [{ops w }]}")
		s.SetPluginPolicies(model.PluginPolicies{Names: []string{"global"}, IsChange: true})
		s.wantServers("ab", "ab", 0)
		s.wantChanges("{[ops shop] []}")
		s.wantChanges("{[] []}")
		if w := s.labelPod("shop", map[string]string{"any": "label"}); w.Isolation.Plugin != "global" || w.Relabeled.IsZero() || !s.HadPolicies("shop") {
			t.Errorf("got %+v, relabeled at %v", w.Isolation, w.Relabeled)
		}
	})
}

// An added or removed label counts only if a policy selects pods or namespaces by its key.
func TestRelabeling(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newLabeledSource(t)
		s.set("{ingress: [{from: [{namespaceSelector: {matchLabels: {team: a}}, podSelector: {matchExpressions: [{key: bad, operator: DoesNotExist}]}}]}]}", false)
		if w := s.labelPod("ops", map[string]string{"team": "a"}); !w.Relabeled.IsZero() {
			t.Error("a namespace's key counts on a pod")
		}
		s.onNamespaceChanged(newNamespace("ops", nil), newNamespace("ops", map[string]string{"bad": "true"}))
		s.wantChanges("{[] []}")
		s.onNamespaceChanged(newNamespace("ops", map[string]string{"team": "a"}), newNamespace("ops", nil))
		s.wantChanges("{[ops] [{ops w }]}")
		for _, labels := range []map[string]string{{"bad": "true"}, nil} {
			at := time.Now()
			s.labelPod("ops", labels)
			s.wantChanges("{[ops] [{ops w }]}")
			if w := s.labelPod("ops", labels); !w.Relabeled.Equal(at) {
				t.Errorf("%v: relabeled at %v, want %v", labels, w.Relabeled, at)
			}
		}
	})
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
		s.set("{egress: ["+rules+"]}", false)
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
