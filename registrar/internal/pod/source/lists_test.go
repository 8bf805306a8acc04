package source

import (
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/metadata"

	"github.com/portolan-mesh/portolan/api/annotation"
)

// The lists of labeled and protected pods are built again only for a namespace, and for a pod that has or had an entry.
func TestListsSkipOrdinaryPods(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, err := New(Config{Client: &kubernetes.Clientset{}, Namespaces: &metadata.Client{}, Node: "node1", Log: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		defer s.queue.ShutDown()
		builds, got := 0, []string(nil)
		go s.watchList(t.Context(), func() []string {
			builds++
			names := s.listProtected()
			for name, use := range s.listLabeled() {
				names = append(names, name+"="+string(use))
			}
			slices.Sort(names)
			return names
		}, func(names []string) { got = names })
		expect := func(when string, wantBuilds int, want ...string) {
			t.Helper()
			if synctest.Wait(); builds != wantBuilds || !slices.Equal(got, want) {
				t.Errorf("%s: %q after %d builds, want %q after %d", when, got, builds, want, wantBuilds)
			}
			builds = 0
		}
		set := func(name string, labels, annotations map[string]string) *corev1.Pod {
			p := &corev1.Pod{Namespace: "shop", Name: name, UID: types.UID(name), Labels: labels, Annotations: annotations}
			s.onPod(p)
			return p
		}
		remove := func(p *corev1.Pod) {
			s.onPodGone(p)
			synctest.Wait()
			builds = 0
			s.takeState(podKey{p.Namespace, p.Name, string(p.UID)})
		}
		expect("at the start", 1)
		shop := &metav1.PartialObjectMetadata{Name: "shop", Labels: map[string]string{annotation.KeyServices: "true"}}
		s.onNamespace(shop)
		expect("with the namespace", 1, "shop=services")
		web := set("web", nil, nil)
		expect("with an ordinary pod", 0, "shop=services")
		remove(web)
		expect("without it", 0, "shop=services")
		set("db", map[string]string{annotation.KeyServices: "false"}, nil)
		expect("with a pod that opts out", 1, "shop/db=", "shop=services")
		set("db", nil, nil)
		expect("without its label", 1, "shop=services")
		db := set("db", nil, map[string]string{annotation.KeyStrict: "true"})
		expect("with its rule", 1, "shop/db", "shop=services")
		remove(db)
		expect("without the pod", 1, "shop=services")
		s.onNamespaceGone(shop)
		expect("without the namespace", 1)
	})
}
