package source

import (
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	metadatafake "k8s.io/client-go/metadata/fake"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/client-go/util/workqueue"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// changingSource is a Source without watches. The API server has the pods a, b and c in shop, whose label app is their name.
type changingSource struct {
	*Source

	t   *testing.T
	api *metadatafake.FakeMetadataClient
}

func newChangingSource(t *testing.T) changingSource {
	t.Helper()
	scheme := metadatafake.NewTestScheme()
	if err := metav1.AddMetaToScheme(scheme); err != nil {
		t.Fatal(err)
	}
	var pods []runtime.Object
	for _, name := range []string{"a", "b", "c"} {
		pods = append(pods, &metav1.PartialObjectMetadata{
			APIVersion: "v1", Kind: "Pod",
			Namespace: "shop", Name: name, Labels: map[string]string{"app": name},
		})
	}
	api := metadatafake.NewSimpleMetadataClient(scheme, pods...)
	s := &Source{
		cfg:   Config{Namespaces: api, Log: slog.New(slog.DiscardHandler)},
		queue: workqueue.NewTypedDelayingQueue[podKey](), known: map[podKey]pod{}, changed: make(chan struct{}),
		policies: newPolicies(),
	}
	t.Cleanup(s.queue.ShutDown)
	return changingSource{s, t, api}
}

func (s changingSource) set(spec string, isChange bool) {
	s.setPolicy("shop", readPolicy(parsePolicies(s.t, "["+spec+"]")[0]), isChange)
}

// ingressPolicy and egressPolicy deny everything to the pods with a label.
const (
	ingressPolicy = "{policyTypes: [Ingress], podSelector: {matchLabels: {app: %s}}}"
	egressPolicy  = "{policyTypes: [Egress], podSelector: {matchLabels: {app: %s}}}"
)

// setIngress changes the policy, and waits in fake time until its pods may be looked up.
func (s changingSource) setIngress(app string) {
	s.set(fmt.Sprintf(ingressPolicy, app), true)
	time.Sleep(model.MaxPolicyLookupDelay)
}

// wantServers checks which of the pods, with one letter each, count as changed, and the number of API requests so far.
func (s changingSource) wantServers(names, want string, requests int) {
	s.t.Helper()
	var pods []model.PodRef
	for _, name := range names {
		pods = append(pods, model.PodRef{Namespace: "shop", Name: string(name)})
	}
	s.ListPolicyChanges()
	changed, got := s.FindChangedServers(s.t.Context(), "shop", pods), ""
	for _, p := range pods {
		if changed[p] {
			got += p.Name
		}
	}
	if made := len(s.api.Actions()); got != want || made != requests {
		s.t.Fatalf("got %q after %d requests, want %q after %d", got, made, want, requests)
	}
}

// A change of an ingress policy concerns its namespace. An egress policy or a label affects only the local pods that it
// concerns. Each effect lasts for model.PolicyChangeTimeout after the last change.
func TestPolicyChanges(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newChangingSource(t)
		expect := func(after time.Duration, want string) {
			t.Helper()
			time.Sleep(after) // fake time
			if got := fmt.Sprint(s.ListPolicyChanges()); got != want {
				t.Fatalf("got %s, want %s", got, want)
			}
		}
		label := func(name, app string) {
			s.onPod(&corev1.Pod{Namespace: "shop", Name: name, Labels: map[string]string{"app": app}})
		}
		const none = "{[] []}"
		label("w", "a")
		label("w", "b")
		s.set(fmt.Sprintf(egressPolicy, "other"), true)
		expect(0, none)
		label("new", "other")
		expect(0, "{[] [{shop new }]}")
		expect(model.PolicyChangeTimeout, none)
		s.set(fmt.Sprintf(egressPolicy, "nothing"), true) // the previous version counts too
		expect(0, "{[] [{shop new }]}")
		expect(model.PolicyChangeTimeout, none)
		label("w", "c")
		expect(0, "{[shop] [{shop w }]}")
		s.wantServers("aw", "w", 0)
		expect(model.PolicyChangeTimeout, none)
		s.set("{}", false)
		label("w", "d") // no policy selects by this label anymore
		expect(0, none)
		s.set("{ingress: [{}]}", true)
		expect(model.PolicyChangeTimeout/2, "{[shop] []}")
		s.setPolicy("shop", policy{name: "a"}, true)
		expect(model.PolicyChangeTimeout-time.Second, "{[shop] []}")
		s.wantServers("ab", "ab", 0)
		expect(time.Second, none)
	})
}

// Only the pods that either version of a policy selects have changed. They are looked up again only for a new pod or change.
func TestChangedServers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newChangingSource(t)
		s.setIngress("c")
		s.wantServers("", "", 0)
		s.wantServers("ab", "", 1)
		s.wantServers("ab", "", 1)
		s.wantServers("abc", "c", 2)
		time.Sleep(model.PolicyChangeTimeout) // fake time
		s.wantServers("abc", "", 2)
		s.setIngress("a")
		s.wantServers("abc", "ac", 4)
	})
}

// A change during a lookup keeps the pods that it finds, and causes another lookup for the others.
func TestChangeDuringLookup(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newChangingSource(t)
		s.setIngress("a")
		change := sync.OnceFunc(func() { s.set(fmt.Sprintf(ingressPolicy, "a"), true) })
		s.api.PrependReactor("list", "pods", func(clienttesting.Action) (bool, runtime.Object, error) {
			change()
			return false, nil, nil
		})
		s.wantServers("ab", "a", 1)
		s.wantServers("ab", "a", 1)
		time.Sleep(model.MaxPolicyLookupDelay) // fake time
		s.wantServers("ab", "a", 2)
	})
}

// All pods count as changed if the API server fails, or if a namespace's policies keep changing. They then cost no requests.
func TestChangedServersInDoubt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newChangingSource(t)
		s.api.PrependReactor("list", "pods", func(clienttesting.Action) (bool, runtime.Object, error) { return true, nil, errors.New("down") })
		s.setIngress("nothing")
		s.wantServers("ab", "ab", 1)
		s.wantServers("ab", "ab", 1)

		s = newChangingSource(t)
		for i := range maxLookups {
			s.setIngress("nothing")
			s.wantServers("ab", "", i+1)
		}
		s.setIngress("nothing")
		s.wantServers("ab", "ab", maxLookups)

		s = newChangingSource(t)
		for i := range 100 {
			s.set(fmt.Sprintf(ingressPolicy, fmt.Sprint("app", i)), true)
		}
		s.wantServers("ab", "ab", 0)
		if kept := len(s.policies.changes.ingress["shop"].byText); kept > maxSelectors+1 {
			t.Errorf("%d selectors are stored", kept)
		}
	})
}
