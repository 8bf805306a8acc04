package startuptaint

import (
	"context"
	"log/slog"
	"slices"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/client-go/rest"
)

// RemoverConfig configures a Remover. All fields are required.
type RemoverConfig struct {
	// REST may list, watch and patch the node.
	REST *rest.Config
	// Node is this node's name.
	Node string
	// IsChained reports whether the container runtime calls the plugin. The plugin then makes the mesh's pods wait for the other
	// components, so the temporary taint would only delay other pods.
	IsChained func() bool
	// IsReady reports whether a pod could join the mesh now.
	IsReady func() bool
	// IsUninstalling reports whether the mesh is being deleted.
	IsUninstalling func() bool
	Log            *slog.Logger
	Metrics        prometheus.Registerer
}

// Remover removes the startup taints of a registrar's node.
type Remover struct {
	cfg        RemoverConfig
	reconciler *reconciler
	errors     prometheus.Counter
}

// NewRemover returns a Remover, which does nothing until Run is called.
func NewRemover(cfg RemoverConfig) (*Remover, error) {
	nodes, err := newReconciler(cfg.REST, fields.OneTermEqualSelector("metadata.name", cfg.Node), cfg.Log)
	if err != nil {
		return nil, err
	}
	r := &Remover{cfg: cfg, reconciler: nodes, errors: prometheus.NewCounter(prometheus.CounterOpts{
		Name: "portolan_node_taint_errors_total", Help: "Failed attempts to remove the node's startup taint.",
	})}
	nodes.chooseTaints = r.chooseTaints
	return r, cfg.Metrics.Register(r.errors)
}

// Run removes the taints until ctx is canceled. They can return, because the kubelet registers a deleted Node again.
func (r *Remover) Run(ctx context.Context) {
	go r.reconciler.informer.RunWithContext(ctx)
	r.reconciler.reconcileUntil(ctx, func() bool { return false }, r.errors.Inc)
	if !r.cfg.IsUninstalling() {
		return
	}
	if err := r.reconciler.reconcile(context.WithoutCancel(ctx)); err != nil {
		r.cfg.Log.Warn("cannot remove the startup taint", "error", err, "hint", "remove it with kubectl taint")
	}
}

func (r *Remover) chooseTaints(node *corev1.Node, isExpired bool) []corev1.Taint {
	switch {
	case !slices.ContainsFunc(node.Spec.Taints, isStartup):
	case r.cfg.IsUninstalling() || r.cfg.IsReady():
		return omitTaints(node, isStartup)
	case isExpired || r.cfg.IsChained():
		return omitTaints(node, isTemporary)
	}
	return node.Spec.Taints
}
