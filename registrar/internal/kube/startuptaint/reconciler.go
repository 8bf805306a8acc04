package startuptaint

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"

	"github.com/portolan-mesh/portolan/registrar/internal/kube/watch"
	"github.com/portolan-mesh/portolan/registrar/internal/sleep"
)

const (
	// reconcileInterval is the time between two passes over the cached nodes, unless a node changes.
	reconcileInterval = time.Second
	patchTimeout      = 5 * time.Second
	// maxPatches limits the concurrent requests, because an autoscaler can add hundreds of nodes together.
	maxPatches = 32
)

// reconciler watches nodes, and changes their taints.
type reconciler struct {
	client kubernetes.Interface
	clock  *serverClock
	log    *slog.Logger
	// timeout is taintTimeout, except in tests.
	timeout time.Duration
	// chooseTaints returns the taints that a node should have. It either adds taints or removes them.
	chooseTaints func(node *corev1.Node, isExpired bool) []corev1.Taint

	nodes    cache.Store
	informer cache.Controller
	changed  chan struct{}
	// deadlines are on the monotonic clock, so that no later step of a clock delays them. Only reconcile uses them.
	deadlines map[types.UID]time.Time
}

func newReconciler(config *rest.Config, selector fields.Selector, log *slog.Logger) (*reconciler, error) {
	r := &reconciler{clock: &serverClock{}, log: log, timeout: taintTimeout, changed: make(chan struct{}, 1)}
	config = rest.CopyConfig(config)
	config.Wrap(func(next http.RoundTripper) http.RoundTripper {
		r.clock.next = next
		return r.clock
	})
	var err error
	if r.client, err = kubernetes.NewForConfig(config); err != nil {
		return nil, fmt.Errorf("create a client for the startup taint: %w", err)
	}
	r.nodes, r.informer = cache.NewInformerWithOptions(cache.InformerOptions{
		ListerWatcher: watch.Selected(watch.PreferProtobuf(r.client.CoreV1().RESTClient()), "nodes", metav1.NamespaceAll, selector),
		ObjectType:    &corev1.Node{}, Transform: trimNode,
		Handler: cache.ResourceEventHandlerFuncs{AddFunc: r.noteChange, UpdateFunc: func(_, object any) { r.noteChange(object) }},
	})
	return r, nil
}

// trimNode keeps only the fields that this package uses.
func trimNode(object any) (any, error) {
	node, ok := object.(*corev1.Node)
	if !ok {
		return object, nil
	}
	trimmed := &corev1.Node{
		Name: node.Name, UID: node.UID, ResourceVersion: node.ResourceVersion, CreationTimestamp: node.CreationTimestamp, Labels: node.Labels,
	}
	if value, ok := node.Annotations[addedAnnotation]; ok {
		trimmed.Annotations = map[string]string{addedAnnotation: value}
	}
	trimmed.Spec.Taints = node.Spec.Taints
	trimmed.Status.NodeInfo.KubeletVersion = node.Status.NodeInfo.KubeletVersion
	return trimmed, nil
}

// noteChange starts a pass for a new node immediately, because the taint must arrive before the node is Ready.
func (r *reconciler) noteChange(object any) {
	if node, ok := object.(*corev1.Node); ok && r.clock.measureAge(node.CreationTimestamp.Time) < r.timeout {
		select {
		case r.changed <- struct{}{}:
		default:
		}
	}
}

func (r *reconciler) listNodes() (nodes []*corev1.Node) {
	for _, object := range r.nodes.List() {
		if node, ok := object.(*corev1.Node); ok {
			nodes = append(nodes, node)
		}
	}
	return nodes
}

// reconcileUntil makes passes until isDone returns true or ctx is canceled. It calls onError for each pass that fails.
func (r *reconciler) reconcileUntil(ctx context.Context, isDone func() bool, onError func()) {
	for ctx.Err() == nil && !isDone() {
		if err := r.reconcile(ctx); err != nil && ctx.Err() == nil {
			onError()
			r.log.Warn("cannot change a startup taint yet", "error", err)
			sleep.For(ctx, wait.Jitter(reconcileInterval, 1)) // all new nodes may be waiting for the API server
		}
		select {
		case <-ctx.Done():
		case <-r.changed:
		case <-time.After(reconcileInterval):
		}
	}
}

// reconcile makes one pass over the nodes, and returns the first error.
func (r *reconciler) reconcile(ctx context.Context) error {
	var g errgroup.Group
	g.SetLimit(maxPatches)
	deadlines := make(map[types.UID]time.Time, len(r.deadlines))
	for _, node := range r.listNodes() {
		deadline, ok := r.deadlines[node.UID]
		if !ok {
			deadline = time.Now().Add(r.timeout - r.clock.measureAge(node.CreationTimestamp.Time))
		}
		deadlines[node.UID] = deadline
		isExpired := time.Now().After(deadline)
		if taints := r.chooseTaints(node, isExpired); len(taints) != len(node.Spec.Taints) {
			g.Go(func() error { return r.patch(ctx, node, taints, isExpired) })
		}
	}
	r.deadlines = deadlines
	return g.Wait()
}

func (r *reconciler) patch(ctx context.Context, node *corev1.Node, taints []corev1.Taint, isExpired bool) error {
	ctx, cancel := context.WithTimeout(ctx, patchTimeout)
	defer cancel()
	switch err := replaceTaints(ctx, r.client.CoreV1().Nodes(), node, taints); {
	case apierrors.IsConflict(err), apierrors.IsNotFound(err): // the watch delivers the change
	case err != nil:
		return fmt.Errorf("patch node %s: %w", node.Name, err)
	case slices.ContainsFunc(taints, isTemporary):
		r.log.Info("startup taint added", "node", node.Name)
	case isExpired && hasTemporary(node):
		r.log.Warn("startup taint expired", "node", node.Name, "hint", "pods can start there before the mesh; run kubectl portolan check")
	default:
		r.log.Info("startup taint removed", "node", node.Name)
	}
	return nil
}
