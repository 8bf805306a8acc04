package source_test

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/rest"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	podsource "github.com/portolan-mesh/portolan/registrar/internal/pod/source"
	"github.com/portolan-mesh/portolan/scripts/harness/apiservertest"
)

const testTimeout = time.Minute

var shared apiservertest.Shared

func TestMain(m *testing.M) {
	defer shared.Close()
	m.Run()
}

// cluster is an API server with a running Source, whose node belongs to one test.
type cluster struct {
	t      *testing.T
	server *apiservertest.Server
	client kubernetes.Interface
	source *podsource.Source
	node   string

	mu       sync.Mutex
	received []model.Workload
	fresh    chan struct{}
}

// newCluster starts a Source. edits modify the configuration of its client.
func newCluster(t *testing.T, server *apiservertest.Server, edits ...func(*rest.Config)) *cluster {
	t.Helper()
	c := &cluster{t: t, server: server, client: kubernetes.NewForConfigOrDie(server.Admin()), fresh: make(chan struct{}, 1)}
	c.node = server.UniqueName("node")
	config := server.Admin()
	for _, edit := range edits {
		edit(config)
	}
	var err error
	c.source, err = podsource.New(podsource.Config{
		Client: kubernetes.NewForConfigOrDie(config), Namespaces: metadata.NewForConfigOrDie(server.Admin()),
		Node: c.node, Log: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- c.source.Run(ctx, c.receiveState) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Errorf("Run: %v", err)
		}
	})
	return c
}

func (c *cluster) receiveState(_ context.Context, w model.Workload) {
	c.mu.Lock()
	c.received = append(c.received, w)
	c.mu.Unlock()
	select {
	case c.fresh <- struct{}{}:
	default:
	}
}

// awaitState waits until the sink has received a matching state.
func (c *cluster) awaitState(what string, fits func(model.Workload) bool) model.Workload {
	c.t.Helper()
	deadline := time.After(testTimeout)
	for {
		c.mu.Lock()
		for _, w := range c.received {
			if fits(w) {
				c.mu.Unlock()
				return w
			}
		}
		received := c.received
		c.mu.Unlock()
		select {
		case <-c.fresh:
		case <-deadline:
			c.t.Fatalf("%s was not received; received: %+v", what, received)
		}
	}
}

// createNamespace creates a namespace with the account till and returns its unique name.
func (c *cluster) createNamespace(prefix string, labels map[string]string) string {
	c.t.Helper()
	name := c.server.UniqueName(prefix)
	must(c.t)(c.client.CoreV1().Namespaces().Create(c.t.Context(), &corev1.Namespace{Name: name, Labels: labels}, metav1.CreateOptions{}))
	must(c.t)(c.client.CoreV1().ServiceAccounts(name).Create(c.t.Context(), &corev1.ServiceAccount{Name: "till"}, metav1.CreateOptions{}))
	return name
}

// must returns a function that fails the test after an error of an API call.
func must(t *testing.T) func(any, error) {
	t.Helper()
	return func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
}

// createPod creates a pod with the account till. edit may modify it first.
func (c *cluster) createPod(namespace, name, onNode string, edit func(*corev1.Pod)) *corev1.Pod {
	c.t.Helper()
	p := &corev1.Pod{
		Namespace: namespace, Name: name,
		Spec: corev1.PodSpec{NodeName: onNode, ServiceAccountName: "till", Containers: []corev1.Container{{Name: "app", Image: "app"}}},
	}
	if edit != nil {
		edit(p)
	}
	made, err := c.client.CoreV1().Pods(namespace).Create(c.t.Context(), p, metav1.CreateOptions{})
	if err != nil {
		c.t.Fatal(err)
	}
	return made
}

func (c *cluster) setStatus(p *corev1.Pod, status corev1.PodStatus) {
	c.t.Helper()
	p = p.DeepCopy()
	p.Status, p.ResourceVersion = status, ""
	must(c.t)(c.client.CoreV1().Pods(p.Namespace).UpdateStatus(c.t.Context(), p, metav1.UpdateOptions{}))
}

// isReady returns a pod's status as the kubelet writes it, with a reason if the pod is not Ready.
func isReady(value corev1.ConditionStatus) corev1.PodStatus {
	condition := corev1.PodCondition{Type: corev1.PodReady, Status: value}
	if value == corev1.ConditionFalse {
		condition.Reason = "ContainersNotReady"
	}
	return corev1.PodStatus{Phase: corev1.PodRunning, Conditions: []corev1.PodCondition{{Type: corev1.PodInitialized, Status: corev1.ConditionTrue}, condition}}
}

func (c *cluster) deletePod(p *corev1.Pod, grace int64) {
	c.t.Helper()
	if err := c.client.CoreV1().Pods(p.Namespace).Delete(c.t.Context(), p.Name, metav1.DeleteOptions{GracePeriodSeconds: &grace}); err != nil {
		c.t.Fatal(err)
	}
}

// The sink and Lookup follow one pod from its creation to its deletion.
func TestLifeOfAPod(t *testing.T) {
	t.Parallel()
	c := newCluster(t, shared.Server(t))
	shop := c.createNamespace("shop", nil)
	elsewhere := c.createPod(shop, "elsewhere", c.server.UniqueName("node"), nil)
	made := c.createPod(shop, "payments-1", c.node, func(p *corev1.Pod) {
		p.Annotations = map[string]string{annotation.KeyPorts: "8080,9090", "example.com/note": "not ours"}
		p.Labels = map[string]string{"app": "payments"}
	})
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	got, err := c.source.Lookup(ctx, shop, "payments-1", string(made.UID))
	if err != nil {
		t.Fatal(err)
	}
	want := model.Workload{
		Namespace: shop, Name: "payments-1", UID: string(made.UID), ObjectUID: string(made.UID),
		Account: "till", Owner: "the pods of the app payments", AppNames: []string{"payments"}, Annotations: map[string]string{annotation.KeyPorts: "8080,9090"},
		Created: made.CreationTimestamp.Time, Started: made.CreationTimestamp.Time,
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("a new pod (-want +got):\n%s", diff)
	}
	if byName, err := c.source.Lookup(ctx, shop, "payments-1", ""); err != nil || byName.UID != want.UID {
		t.Errorf("Lookup without a UID = %+v, %v", byName, err)
	}
	mine := func(fits func(model.Workload) bool) func(model.Workload) bool {
		return func(w model.Workload) bool { return w.UID == want.UID && fits(w) }
	}
	c.setStatus(made, isReady(corev1.ConditionTrue))
	c.awaitState("Ready", mine(func(w model.Workload) bool { return w.Running && w.Ready && w.Ending == model.Living }))
	c.setStatus(made, isReady(corev1.ConditionFalse))
	c.awaitState("not Ready any more", func(w model.Workload) bool { return w.UID == want.UID && !w.Ready })
	c.deletePod(made, 30)
	c.awaitState("its deletion time", mine(func(w model.Workload) bool { return w.Ending == model.Terminating }))
	c.deletePod(made, 0)
	c.awaitState("its end", mine(func(w model.Workload) bool { return w.Ending == model.Finished && !w.Ready }))

	short, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	for _, gone := range []*corev1.Pod{made, elsewhere} {
		if w, err := c.source.Lookup(short, shop, gone.Name, string(gone.UID)); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Lookup of %s = %+v, %v; want that it is not among the node's pods", gone.Name, w, err)
		}
	}
	if pods, ok := c.source.Pods(); !ok || len(pods) != 0 {
		t.Errorf("pods left: %+v, %v", pods, ok)
	}
}

// A pod whose containers have terminated permanently is finished, although its object and address remain.
func TestFinishedPod(t *testing.T) {
	t.Parallel()
	c := newCluster(t, shared.Server(t))
	shop := c.createNamespace("shop", nil)
	job := c.createPod(shop, "job", c.node, nil)
	c.setStatus(job, corev1.PodStatus{Phase: corev1.PodSucceeded})
	c.awaitState("the end of a pod that succeeded", func(w model.Workload) bool { return w.Name == "job" && w.Ending == model.Finished })
	evicted := c.createPod(shop, "evicted", c.node, nil)
	c.setStatus(evicted, corev1.PodStatus{Phase: corev1.PodFailed})
	c.awaitState("the end of a pod that failed", func(w model.Workload) bool { return w.Name == "evicted" && w.Ending == model.Finished })
}

// The pod's own label takes precedence over its namespace's, and a change of the
// namespace's label affects the pods without one.
func TestOptInLabels(t *testing.T) {
	t.Parallel()
	c := newCluster(t, shared.Server(t))
	shop := c.createNamespace("shop", map[string]string{annotation.KeyManaged: "true"})
	c.createPod(shop, "plain", c.node, nil)
	c.createPod(shop, "out", c.node, func(p *corev1.Pod) { p.Labels = map[string]string{annotation.KeyManaged: "false"} })
	c.createPod(shop, "odd", c.node, func(p *corev1.Pod) { p.Labels = map[string]string{annotation.KeyManaged: "maybe"} })
	optIn := func(name string, m annotation.Managed) func(model.Workload) bool {
		return func(w model.Workload) bool { return w.Name == name && w.OptIn == m }
	}
	c.awaitState("the namespace's label", optIn("plain", annotation.Joined))
	c.awaitState("the pod's own label", optIn("out", annotation.Out))
	odd := c.awaitState("a bad label", optIn("odd", annotation.Unset))
	if odd.OptInProblem.IsZero() {
		t.Error("a bad label is not reported")
	}
	ops := c.createNamespace("ops", nil)
	c.createPod(ops, "later", c.node, nil)
	c.awaitState("a namespace without a label", optIn("later", annotation.Unset))
	must(t)(c.client.CoreV1().Namespaces().Patch(t.Context(), ops, types.MergePatchType, []byte(`{"metadata":{"labels":{"aether.io/managed":"true"}}}`), metav1.PatchOptions{}))
	c.awaitState("the namespace's new label", optIn("later", annotation.Joined))
}

// The runtime identifies a static pod by the UID in its mirror annotation; the API object
// has another UID. Host network is reported.
func TestStaticPod(t *testing.T) {
	t.Parallel()
	c := newCluster(t, shared.Server(t))
	must(t)(c.client.CoreV1().Nodes().Create(t.Context(), &corev1.Node{Name: c.node}, metav1.CreateOptions{}))
	shop := c.createNamespace("shop", nil)
	mirror := c.createPod(shop, "static-node1", c.node, func(p *corev1.Pod) {
		p.Annotations = map[string]string{corev1.MirrorPodAnnotationKey: "0123456789abcdef"}
		p.Spec.ServiceAccountName, p.Spec.HostNetwork = "", true
	})
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	w, err := c.source.Lookup(ctx, shop, "static-node1", "0123456789abcdef")
	if err != nil {
		t.Fatal(err)
	}
	if w.ObjectUID != string(mirror.UID) || !w.HostNetwork || w.Account != "default" || len(w.Annotations) != 0 {
		t.Errorf("static pod: %+v", w)
	}
}

// Deleting a static pod's mirror with kubectl does not terminate the pod, and the next mirror that the kubelet creates
// belongs to the same pod.
func TestMirrorDeleted(t *testing.T) {
	t.Parallel()
	c := newCluster(t, shared.Server(t))
	must(t)(c.client.CoreV1().Nodes().Create(t.Context(), &corev1.Node{Name: c.node}, metav1.CreateOptions{}))
	shop := c.createNamespace("shop", nil)
	mirror := func() *corev1.Pod {
		return c.createPod(shop, "static-node1", c.node, func(p *corev1.Pod) {
			p.Annotations = map[string]string{corev1.MirrorPodAnnotationKey: "0123456789abcdef"}
			p.Spec.ServiceAccountName = ""
		})
	}
	first := mirror()
	c.setStatus(first, isReady(corev1.ConditionTrue))
	c.awaitState("Ready", func(w model.Workload) bool { return w.Ready })
	c.deletePod(first, 30)
	c.deletePod(first, 0)
	second := mirror()
	w := c.awaitState("the second mirror", func(w model.Workload) bool { return w.ObjectUID == string(second.UID) })
	if w.UID != "0123456789abcdef" || !w.Ready || !w.Running {
		t.Errorf("the second mirror: %+v", w)
	}
	c.setStatus(second, isReady(corev1.ConditionFalse))
	c.awaitState("the kubelet's status in the second mirror", func(w model.Workload) bool { return w.ObjectUID == string(second.UID) && !w.Ready })
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, w := range c.received {
		if w.Ending != model.Living {
			t.Errorf("received %+v", w)
		}
	}
}

// A Lookup that waits returns when the pod is created. While the API server is unavailable,
// the last known state stays; later changes arrive afterwards.
func TestLookupWaits(t *testing.T) {
	t.Parallel()
	c := newCluster(t, apiservertest.Start(t))
	shop := c.createNamespace("shop", nil)
	type answer struct {
		w   model.Workload
		err error
	}
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	waiting := make(chan answer, 1)
	go func() {
		w, err := c.source.Lookup(ctx, shop, "late", "")
		waiting <- answer{w, err}
	}()
	late := c.createPod(shop, "late", c.node, nil)
	if got := <-waiting; got.err != nil || got.w.UID != string(late.UID) {
		t.Fatalf("Lookup that began before the pod = %+v", got)
	}
	c.server.Stop(t)
	if w, err := c.source.Lookup(ctx, shop, "late", string(late.UID)); err != nil || w.Name != "late" {
		t.Errorf("Lookup without the API server = %+v, %v", w, err)
	}
	c.server.Restart(t)
	c.createPod(shop, "after", c.node, nil)
	c.awaitState("a pod made after the outage", func(w model.Workload) bool { return w.Name == "after" })
}
