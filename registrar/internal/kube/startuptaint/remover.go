// Package startuptaint removes the taint with which a node registers, so that no pod
// is scheduled to it before the mesh is ready.
//
// The kubelet's option --register-with-taints or the cloud's node pool sets the
// taint. Adding it later would be too late, because pods may already run; so this
// package only removes it.
package startuptaint

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"
	typedv1 "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/portolan-mesh/portolan/registrar/internal/sleep"
)

const (
	// Key of the taint, whatever its effect.
	Key = "portolan.aether.io/not-ready"
	// StartupKey is an alternative key for the same taint. Its prefix tells the Cluster Autoscaler that the taint
	// is temporary. For Key, the autoscaler needs an option that cannot be set on GKE.
	StartupKey = "startup-taint.cluster-autoscaler.kubernetes.io/portolan"
	// removedKey is the annotation that records when a node's taint was removed. It tells a later registrar that
	// the node had the taint.
	removedKey = "portolan.aether.io/taint-removed"
)

// Config configures a Remover.
type Config struct {
	// Client may get and patch the node.
	Client typedv1.NodesGetter
	// Node is this node's name.
	Node string
	// Ready reports whether a pod could be added now. It is called every Interval.
	Ready func() bool
	// Interval is also the initial delay after an error.
	Interval time.Duration
	Now      func() time.Time
	Log      *slog.Logger
	// Metrics may be nil.
	Metrics prometheus.Registerer
}

// Remover removes the startup taint of one node.
type Remover struct {
	cfg          Config
	neverTainted prometheus.Gauge
	errors       prometheus.Counter
	// warned is true once the missing taint has been logged.
	warned bool
}

// New returns a Remover; Run changes the node.
func New(cfg Config) (*Remover, error) {
	if cfg.Interval <= 0 {
		return nil, fmt.Errorf("interval %s: must be positive", cfg.Interval)
	}
	r := &Remover{
		cfg: cfg,
		neverTainted: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "portolan_node_not_born_tainted",
			Help: "1 if the node never had the taint " + Key + ": pods may have started before the mesh was ready.",
		}),
		errors: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "portolan_node_taint_errors_total", Help: "Failed attempts to remove the node's startup taint.",
		}),
	}
	if cfg.Metrics == nil {
		return r, nil
	}
	return r, errors.Join(cfg.Metrics.Register(r.neverTainted), cfg.Metrics.Register(r.errors))
}

// recheckInterval is the shortest time between the checks of a node.
const recheckInterval = time.Minute

// Run removes the taint once the registrar is ready, and rechecks the node periodically until ctx is canceled. If
// the Node is deleted while this process is running, the kubelet registers a new Node with the taint.
func (r *Remover) Run(ctx context.Context) error {
	for {
		r.removeWhenReady(ctx)
		if !sleep.For(ctx, wait.Jitter(recheckInterval, 1)) {
			return nil
		}
	}
}

// removeWhenReady waits until the registrar is ready, and removes the taint. It retries API errors with backoff,
// because all new nodes of a cluster may be waiting for the API server. It also returns if ctx is canceled.
func (r *Remover) removeWhenReady(ctx context.Context) {
	retry := wait.Backoff{Duration: r.cfg.Interval, Factor: 2, Jitter: 1, Steps: 3}
	for {
		pause := r.cfg.Interval
		if r.cfg.Ready() {
			err := r.removeTaint(ctx)
			if err == nil {
				return
			}
			if ctx.Err() == nil {
				r.errors.Inc()
				r.cfg.Log.Warn("cannot check or remove the startup taint", "node", r.cfg.Node, "error", err)
			}
			pause = retry.Step()
		}
		if !sleep.For(ctx, pause) {
			return
		}
	}
}

// removeTaint reads the node and removes the taint if the node has it.
func (r *Remover) removeTaint(ctx context.Context) error {
	node, err := r.cfg.Client.Nodes().Get(ctx, r.cfg.Node, metav1.GetOptions{})
	if err != nil {
		return fmt.Errorf("get node: %w", err)
	}
	keep := slices.DeleteFunc(slices.Clone(node.Spec.Taints), func(t corev1.Taint) bool { return t.Key == Key || t.Key == StartupKey })
	if len(keep) == len(node.Spec.Taints) {
		if _, ok := node.Annotations[removedKey]; !ok && !r.warned {
			r.warned = true
			r.neverTainted.Set(1)
			r.cfg.Log.Warn("node registered without the startup taint", "node", r.cfg.Node, "taint", Key,
				"hint", "pods may have started before the mesh was ready; configure the kubelet to register with the taint")
		}
		return nil
	}
	// With resourceVersion the API server refuses the patch if the node's taints
	// have changed since.
	patch, err := json.Marshal(map[string]any{
		"metadata": map[string]any{
			"resourceVersion": node.ResourceVersion,
			"annotations":     map[string]string{removedKey: r.cfg.Now().UTC().Format(time.RFC3339)},
		},
		"spec": map[string]any{"taints": keep},
	})
	if err != nil {
		return err
	}
	_, err = r.cfg.Client.Nodes().Patch(ctx, r.cfg.Node, types.MergePatchType, patch, metav1.PatchOptions{FieldManager: "portolan-registrar"})
	if apierrors.IsConflict(err) {
		return fmt.Errorf("the node was modified concurrently: %w", err)
	}
	if err != nil {
		return fmt.Errorf("patch node: %w", err)
	}
	r.cfg.Log.Info("startup taint removed", "node", r.cfg.Node, "taint", Key)
	return nil
}
