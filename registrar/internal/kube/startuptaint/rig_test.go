package startuptaint

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	typedv1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"

	"github.com/portolan-mesh/portolan/scripts/harness/apiservertest"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const namespace = "portolan-system"

// rig is an API server with the manifests' permissions, policy and DaemonSet.
type rig struct {
	server *apiservertest.Server
	nodes  typedv1.NodeInterface
	// controller has the controller's account. Its node has no label, so it gets no taint.
	controller *rest.Config
}

// The subtests run one after another, because an Adder changes every node.
func TestNewNodes(t *testing.T) {
	t.Parallel()
	server := apiservertest.Start(t)
	r := rig{server, kubernetes.NewForConfigOrDie(server.Admin()).CoreV1().Nodes(), server.PodAccount(t, namespace, "portolan-controller", "control")}
	older := r.register(t, newLinuxNode("older"))
	for _, name := range []string{"rbac/controller.yaml", "rbac/registrar.yaml", "nodepolicy.yaml"} {
		server.Apply(t, readManifest(t, name))
	}
	wait.Until(t, "the policy is in force", func() bool {
		return strings.Contains(fmt.Sprint(tryPatch(t, r.controller, "older", `{"op": "remove", "path": "/metadata/labels"}`)), "only the taints")
	})
	wait.Until(t, "a creation time is later", func() bool { return time.Since(older.CreationTimestamp.Time) > time.Second })
	server.Apply(t, readDaemonSet(t))

	t.Run("which nodes", r.testWhichNodes)
	t.Run("expiry", r.testExpiry)
	t.Run("exit", r.testExit)
	t.Run("remover", r.testRemover)
	t.Run("policy", r.testPolicy)
	t.Run("uninstallation", r.testUninstallation)
}

func readManifest(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(repo.Path("registrar/deploy/" + name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// readDaemonSet returns the registrar's DaemonSet, changed so that it tolerates only the startup taints.
func readDaemonSet(t *testing.T) string {
	t.Helper()
	return strings.NewReplacer(
		"\n  name: portolan-registrar\n", "\n  name: portolan-registrar\n  namespace: "+namespace+"\n",
		"- {operator: Exists}", "- {key: "+autoscalerKey+", operator: Exists}\n      - {key: "+karpenterKey+", operator: Exists}",
	).Replace(readManifest(t, "registrar.yaml"))
}

func newLinuxNode(name string, taints ...corev1.Taint) *corev1.Node {
	return &corev1.Node{Name: name, Labels: map[string]string{corev1.LabelOSStable: "linux"}, Spec: corev1.NodeSpec{Taints: taints}}
}

func newNoSchedule(key, value string) corev1.Taint {
	return corev1.Taint{Key: key, Value: value, Effect: corev1.TaintEffectNoSchedule}
}

func (r rig) register(t *testing.T, node *corev1.Node) *corev1.Node {
	t.Helper()
	created, err := r.nodes.Create(t.Context(), node, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return created
}

func (r rig) patch(t *testing.T, node, patch string) {
	t.Helper()
	if _, err := r.nodes.Patch(t.Context(), node, types.MergePatchType, []byte(patch), metav1.PatchOptions{}); err != nil {
		t.Fatal(err)
	}
}

func tryPatch(t *testing.T, as *rest.Config, node, operations string) error {
	t.Helper()
	_, err := kubernetes.NewForConfigOrDie(as).CoreV1().Nodes().
		Patch(t.Context(), node, types.JSONPatchType, []byte("["+operations+"]"), metav1.PatchOptions{DryRun: []string{metav1.DryRunAll}})
	if err != nil && !apierrors.IsForbidden(err) {
		t.Fatal(err)
	}
	return err
}

// compareTaints ignores the taint that the API server gives every new node.
func (r rig) compareTaints(t *testing.T, name string, want ...corev1.Taint) string {
	t.Helper()
	node, err := r.nodes.Get(t.Context(), name, metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if got := omitTaints(node, func(t corev1.Taint) bool { return t.Key == corev1.TaintNodeNotReady }); !slices.Equal(got, want) {
		return fmt.Sprintf("the node %s has the taints %v, want %v", name, got, want)
	}
	return ""
}

func (r rig) awaitTaints(t *testing.T, name string, want ...corev1.Taint) {
	t.Helper()
	wait.For(t, func() string { return r.compareTaints(t, name, want...) })
}

func newLogger(t *testing.T) *slog.Logger {
	t.Helper()
	return slog.New(slog.NewTextHandler(t.Output(), nil))
}

// start calls run until stop is called or the test ends. stopped is closed when run has returned.
func start(t *testing.T, run func(context.Context)) (stop func(), stopped <-chan struct{}) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	t.Cleanup(func() { <-done })
	go func() {
		defer close(done)
		run(ctx)
	}()
	return cancel, done
}

// runUntilKilled is like Adder.Run in a process that gets no time to finish.
func (a *Adder) runUntilKilled(ctx context.Context) {
	var wg sync.WaitGroup
	wg.Go(func() { a.informer.RunWithContext(ctx) })
	wg.Go(func() { a.reconciler.informer.RunWithContext(ctx) })
	a.reconciler.reconcileUntil(ctx, func() bool { return false }, func() {})
	wg.Wait()
}

// shiftedClock changes the time in the API server's responses.
type shiftedClock struct {
	next  http.RoundTripper
	shift time.Duration
}

// RoundTrip implements http.RoundTripper.
func (c shiftedClock) RoundTrip(request *http.Request) (*http.Response, error) {
	response, err := c.next.RoundTrip(request)
	if err == nil {
		response.Header.Set("Date", time.Now().Add(c.shift).UTC().Format(http.TimeFormat))
	}
	return response, err
}

func shiftClock(config *rest.Config, shift time.Duration) *rest.Config {
	config = rest.CopyConfig(config)
	config.Wrap(func(next http.RoundTripper) http.RoundTripper { return shiftedClock{next, shift} })
	return config
}
