package source

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/util/workqueue"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// A change of an ingress policy affects its namespace. An egress policy or a label affects the local clients only if a
// local pod is concerned. Each effect lasts for changeTimeout after the last change.
func TestPolicyChanges(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &Source{
			queue: workqueue.NewTypedDelayingQueue[podKey](), known: map[podKey]pod{}, changed: make(chan struct{}),
			policies: policies{byNamespace: map[string][]policy{}, changes: recentChanges{}},
		}
		defer s.queue.ShutDown()
		reported := make(chan model.PolicyChanges, 1)
		go s.WatchPolicyChanges(t.Context(), func(c model.PolicyChanges) { reported <- c })
		expect := func(after time.Duration, want string) {
			t.Helper()
			time.Sleep(after) // fake time
			synctest.Wait()
			got := "nothing"
			if len(reported) > 0 {
				got = fmt.Sprint(<-reported)
			}
			if got != want {
				t.Fatalf("got %s, want %s", got, want)
			}
		}
		label := func(app string) {
			s.onPod(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "web", Labels: map[string]string{"app": app}}})
		}
		set := func(spec string, isChange bool) {
			s.setPolicy("shop", readPolicy(parsePolicies(t, "["+spec+"]")[0]), isChange)
		}
		const none, clients, egress = "{[] false}", "{[] true}", "{policyTypes: [Egress], podSelector: {matchLabels: {app: %s}}}"
		expect(0, none)
		label("a")
		label("b")
		set(fmt.Sprintf(egress, "other"), true)
		expect(0, "nothing")
		set(fmt.Sprintf(egress, "b"), true)
		expect(0, clients)
		expect(changeTimeout, none)
		label("c")
		expect(0, clients)
		expect(changeTimeout, none)
		set("{}", false)
		label("d") // no policy selects by this label anymore
		expect(0, "nothing")
		set("{ingress: [{}]}", true)
		expect(changeTimeout/2, "{[shop] false}")
		s.setPolicy("shop", policy{name: "a"}, true)
		expect(changeTimeout-time.Second, "nothing")
		expect(time.Second, none)
	})
}
