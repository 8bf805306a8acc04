// Package nodefailure removes the ServiceEndpoints of nodes that have failed. The registrar of such
// a node cannot do it, and Kubernetes keeps the pods, and with them the ServiceEndpoints, for five
// minutes or as long as the Node exists.
package nodefailure

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/tools/cache"

	"github.com/portolan-mesh/portolan/api/endpoint/v1alpha1"
	kubewatch "github.com/portolan-mesh/portolan/registrar/internal/kube/watch"
)

// reconcileInterval is the time between two checks of the nodes.
const reconcileInterval = 5 * time.Second

// Config configures a Remover. All fields are required.
type Config struct {
	// Core may list and watch the cluster's nodes.
	Core cache.Getter
	// Objects may list and delete the ServiceEndpoints of all nodes, and list the Leases of kubelets.
	Objects metadata.Interface
	// Timeout is how long a node must be unreachable. After an outage of the API server, all
	// nodes can be unreachable until their kubelets have reported again.
	Timeout time.Duration
	Log     *slog.Logger
}

// Remover removes the ServiceEndpoints of unreachable nodes. Several may run concurrently.
type Remover struct {
	cfg   Config
	nodes failures
}

// New returns a Remover, which does nothing until Run is called.
func New(cfg Config) *Remover {
	return &Remover{cfg: cfg, nodes: failures{timeout: cfg.Timeout, known: map[string]*failure{}}}
}

// Run deletes the endpoints of unreachable nodes until ctx is canceled.
func (r *Remover) Run(ctx context.Context) {
	store, controller := cache.NewInformerWithOptions(cache.InformerOptions{
		ListerWatcher: kubewatch.Resource(kubewatch.PreferProtobuf(r.cfg.Core), "nodes", metav1.NamespaceAll),
		ObjectType:    &corev1.Node{}, Handler: cache.ResourceEventHandlerFuncs{}, Transform: trimNode,
	})
	go controller.RunWithContext(ctx)
	for tick := time.NewTicker(reconcileInterval); ; {
		if controller.HasSynced() {
			r.reconcile(ctx, store.List())
		}
		select {
		case <-ctx.Done():
			tick.Stop()
			return
		case <-tick.C:
		}
	}
}

// trimNode keeps only the fields that failures uses.
func trimNode(object any) (any, error) {
	node, ok := object.(*corev1.Node)
	if !ok {
		return object, nil
	}
	return &corev1.Node{
		Name: node.Name, ResourceVersion: node.ResourceVersion,
		Status: corev1.NodeStatus{Conditions: node.Status.Conditions},
	}, nil
}

// reconcile removes the ServiceEndpoints of nodes that have failed since the last call.
func (r *Remover) reconcile(ctx context.Context, objects []any) {
	nodes := make([]*corev1.Node, len(objects))
	for i, object := range objects {
		nodes[i], _ = object.(*corev1.Node) // the informer has no others
	}
	begin := time.Now()
	due := r.nodes.findDue(nodes, begin)
	if len(due) == 0 {
		return
	}
	reports, err := r.listHeartbeats(ctx, nodes)
	if err != nil {
		r.cfg.Log.Error("cannot remove the endpoints of unreachable nodes yet", "nodes", len(due), "error", err)
		return
	}
	failed, most := confirmFailures(due, reports, begin)
	if most {
		r.cfg.Log.Warn("more than half of the nodes are unreachable; keeping their endpoints", "hint", "check the network and the control plane")
	}
	for _, f := range failed {
		if time.Since(begin) > reconcileInterval {
			return // nodes may have recovered, so check again first
		}
		removed, err := r.removeEndpoints(ctx, f)
		if removed > 0 {
			r.cfg.Log.Warn("removed the endpoints of an unreachable node", "node", f.node, "since", f.since, "endpoints", removed)
		}
		if err != nil {
			r.cfg.Log.Error("cannot remove the endpoints of an unreachable node yet", "node", f.node, "error", err)
			continue
		}
		f.handled = true
	}
}

// listHeartbeats returns when each kubelet last renewed its Lease, by the API server's clock. Kubelets do it
// every ten seconds. Leases can outlive their Nodes; those are left out, or they would count as silent kubelets.
func (r *Remover) listHeartbeats(ctx context.Context, nodes []*corev1.Node) (map[string]time.Time, error) {
	leases := r.cfg.Objects.Resource(coordinationv1.SchemeGroupVersion.WithResource("leases")).Namespace(corev1.NamespaceNodeLease)
	list, err := leases.List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, fmt.Errorf("list the Leases of kubelets: %w", err)
	}
	exists := make(map[string]bool, len(nodes))
	for _, n := range nodes {
		exists[n.Name] = true
	}
	reports := make(map[string]time.Time, len(nodes))
	for i := range list.Items {
		if lease := &list.Items[i]; exists[lease.Name] {
			reports[lease.Name] = lastWriteTime(lease)
		}
	}
	return reports, nil
}

// removeEndpoints deletes the ServiceEndpoints of a node, except those that its registrar has created since
// the node became unreachable: then only the kubelet has failed, and the pods still serve.
func (r *Remover) removeEndpoints(ctx context.Context, f *failure) (removed int, err error) {
	endpoints := r.cfg.Objects.Resource(v1alpha1.GroupVersion().WithResource(v1alpha1.Resource))
	list, err := endpoints.List(ctx, metav1.ListOptions{FieldSelector: fields.OneTermEqualSelector("spec.nodeName", f.node).String()})
	if err != nil {
		return 0, fmt.Errorf("list its ServiceEndpoints: %w", err)
	}
	for _, e := range list.Items {
		if lastWriteTime(&e).After(f.last) {
			continue
		}
		deleteErr := endpoints.Namespace(e.Namespace).Delete(ctx, e.Name, metav1.DeleteOptions{
			Preconditions: &metav1.Preconditions{UID: &e.UID, ResourceVersion: &e.ResourceVersion},
		})
		switch {
		case deleteErr == nil:
			removed++
		case !apierrors.IsNotFound(deleteErr) && !apierrors.IsConflict(deleteErr): // another Remover, or its registrar, was faster
			err = errors.Join(err, deleteErr)
		}
	}
	return removed, err
}

// lastWriteTime returns when the object was last written. For an object without managedFields, such as a
// ServiceEndpoint that has been updated, it returns when the object was created.
func lastWriteTime(e *metav1.PartialObjectMetadata) time.Time {
	last := e.CreationTimestamp.Time
	for _, f := range e.ManagedFields {
		if f.Time != nil && f.Time.After(last) {
			last = f.Time.Time
		}
	}
	return last
}
