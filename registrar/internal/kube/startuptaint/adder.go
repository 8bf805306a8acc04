package startuptaint

import (
	"context"
	"log/slog"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/util/version"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
	"k8s.io/klog/v2"

	"github.com/portolan-mesh/portolan/registrar/internal/kube/watch"
	"github.com/portolan-mesh/portolan/registrar/internal/sleep"
)

// AdderConfig configures an Adder.
type AdderConfig struct {
	// REST may list, watch and patch all nodes, and list and watch the DaemonSet.
	REST *rest.Config
	// Namespace and DaemonSet name the registrar's DaemonSet.
	Namespace, DaemonSet string
	// OnlyRemoves adds no taint, but still removes those that exist.
	OnlyRemoves bool
	Log         *slog.Logger
}

// Adder gives each new node a temporary taint, and removes it if the registrar does not. Several may run concurrently.
type Adder struct {
	cfg        AdderConfig
	reconciler *reconciler
	sets       cache.Store
	informer   cache.Controller
}

// NewAdder returns an Adder, which does nothing until Run is called.
func NewAdder(cfg AdderConfig) (*Adder, error) {
	nodes, err := newReconciler(cfg.REST, fields.Everything(), cfg.Log)
	if err != nil {
		return nil, err
	}
	a := &Adder{cfg: cfg, reconciler: nodes}
	nodes.chooseTaints = a.chooseTaints
	a.sets, a.informer = cache.NewInformerWithOptions(cache.InformerOptions{
		ListerWatcher: watch.Selected(nodes.client.AppsV1().RESTClient(), "daemonsets", cfg.Namespace, fields.OneTermEqualSelector("metadata.name", cfg.DaemonSet)),
		ObjectType:    &appsv1.DaemonSet{}, Handler: cache.ResourceEventHandlerFuncs{},
	})
	return a, nil
}

// Run adds taints until ctx is canceled. It returns only when the taints of that moment are gone, which takes up to two minutes.
// The drain of an old node pool may evict the last controller, and a broken mesh may be unable to start another.
func (a *Adder) Run(ctx context.Context) {
	watching, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	go a.informer.RunWithContext(watching)
	go a.reconciler.informer.RunWithContext(watching)
	a.reconciler.reconcileUntil(ctx, func() bool { return false }, func() {})

	a.cfg.OnlyRemoves = true
	sleep.For(watching, reconcileInterval) // the watch has yet to deliver the latest patches
	remaining := a.listTainted()
	if len(remaining) > 0 {
		a.cfg.Log.Info("waiting for startup taints before exiting", "nodes", len(remaining))
	}
	finishing, cancel := context.WithTimeout(watching, a.reconciler.timeout+2*patchTimeout)
	defer cancel()
	a.reconciler.reconcileUntil(finishing, func() bool {
		return !slices.ContainsFunc(a.listTainted(), func(name string) bool { return slices.Contains(remaining, name) })
	}, func() {})
}

func (a *Adder) listTainted() (names []string) {
	for _, node := range a.reconciler.listNodes() {
		if hasTemporary(node) {
			names = append(names, node.Name)
		}
	}
	return names
}

func (a *Adder) chooseTaints(node *corev1.Node, isExpired bool) []corev1.Taint {
	if isExpired {
		return omitTaints(node, isTemporary)
	}
	if !a.informer.HasSynced() {
		return node.Spec.Taints
	}
	taint, isKnown := newTaint(node)
	if !a.awaitsRegistrar(node, taint) {
		return omitTaints(node, isTemporary)
	}
	_, wasAdded := node.Annotations[addedAnnotation]
	if wasAdded || !isKnown || a.cfg.OnlyRemoves || slices.ContainsFunc(node.Spec.Taints, isStartup) {
		return node.Spec.Taints
	}
	return append(slices.Clone(node.Spec.Taints), taint)
}

// newTaint returns the temporary taint for a node, and whether the node's autoscaler knows its key.
//
// Karpenter knows its prefix since 1.13. A node does not show Karpenter's version, but Kubernetes 1.36 requires that one.
func newTaint(node *corev1.Node) (taint corev1.Taint, isKnown bool) {
	taint = corev1.Taint{Key: autoscalerKey, Value: temporaryValue, Effect: corev1.TaintEffectNoSchedule}
	_, hasPool := node.Labels["karpenter.sh/nodepool"]
	if !hasPool && !slices.ContainsFunc(node.Spec.Taints, func(t corev1.Taint) bool { return t.Key == "karpenter.sh/unregistered" }) {
		return taint, true
	}
	taint.Key = karpenterKey
	kubelet, err := version.ParseGeneric(node.Status.NodeInfo.KubeletVersion)
	return taint, err == nil && kubelet.AtLeast(version.MajorMinor(1, 36))
}

// awaitsRegistrar reports whether a node is newer than the mesh, and will get a registrar although it has the taint. That excludes
// Windows nodes and virtual nodes.
func (a *Adder) awaitsRegistrar(node *corev1.Node, startup corev1.Taint) bool {
	object, _, _ := a.sets.GetByKey(a.cfg.Namespace + "/" + a.cfg.DaemonSet) // a store cannot fail
	set, ok := object.(*appsv1.DaemonSet)
	if !ok || set.DeletionTimestamp != nil || node.CreationTimestamp.Before(&set.CreationTimestamp) {
		return false
	}
	pod := &corev1.Pod{Spec: set.Spec.Template.Spec}
	if isSelected, err := nodeaffinity.GetRequiredNodeAffinity(pod).Match(node); err != nil || !isSelected {
		return false
	}
	return !slices.ContainsFunc(append(slices.Clone(node.Spec.Taints), startup), func(t corev1.Taint) bool { return excludesPod(t, pod) })
}

// excludesPod reports whether a taint keeps a DaemonSet's pod off a node for good. The taints of Kubernetes and Karpenter are
// transient, or are tolerated by every DaemonSet.
func excludesPod(taint corev1.Taint, pod *corev1.Pod) bool {
	domain, _, _ := strings.Cut(taint.Key, "/")
	if taint.Effect == corev1.TaintEffectPreferNoSchedule || slices.Contains([]string{"node.kubernetes.io", "node.cloudprovider.kubernetes.io", "karpenter.sh"}, domain) {
		return false
	}
	return !slices.ContainsFunc(pod.Spec.Tolerations, func(t corev1.Toleration) bool { return t.ToleratesTaint(klog.Background(), &taint, true) })
}
