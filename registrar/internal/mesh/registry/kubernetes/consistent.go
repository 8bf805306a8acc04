package kubernetes

import (
	"context"
	"fmt"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/selection"

	"github.com/portolan-mesh/portolan/api/endpoint/v1alpha1"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// A watch can lag by minutes without any sign of it. The two methods in this file together prove that a pod is not in the mesh:
// a mesh pod starts only after AwaitStored, so ListCurrent finds its record by the time an EndpointSlice lists the pod.

// AwaitStored waits until the API server has the published state of one of this node's records.
func (b *Backend) AwaitStored(ctx context.Context, uid string) error {
	for {
		b.mu.Lock()
		o, written := b.own[b.keys[uid]], b.written
		isStored := o != nil && o.want != nil && !b.needsSync(o)
		isHopeless := o == nil || o.refused
		problem := model.Problem{Cause: "the API server has not stored the pod's ServiceEndpoint", Fix: "check the API server and the registrar's log"}
		if o != nil && o.writeErr != nil {
			problem.Detail = o.writeErr.Error()
		}
		b.mu.Unlock()
		switch {
		case isStored:
			return nil
		case isHopeless || ctx.Err() != nil:
			return problem
		}
		select {
		case <-written:
		case <-ctx.Done():
		}
	}
}

// signalWritten wakes AwaitStored. The caller holds mu.
func (b *Backend) signalWritten() {
	close(b.written)
	b.written = make(chan struct{})
}

// maxSelectedNodes limits the length of ListCurrent's request.
const maxSelectedNodes = 50

// ListCurrent returns the records of a namespace with a consistent read. It may omit the records of other nodes than these. An
// empty name stands for an unknown node.
func (b *Backend) ListCurrent(ctx context.Context, namespace string, nodes []string) ([]model.Endpoint, error) {
	var options metav1.ListOptions
	// A name that is not a label value is an error, and such a node's objects lack the label.
	onNodes, err := labels.NewRequirement(v1alpha1.LabelNode, selection.In, nodes)
	if err == nil && len(nodes) <= maxSelectedNodes && !slices.Contains(nodes, "") {
		options.LabelSelector = onNodes.String()
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	list, err := b.client.list(ctx, namespace, options)
	if err != nil {
		return nil, fmt.Errorf("list the ServiceEndpoints of namespace %s: %w", namespace, withHint(err))
	}
	var records []model.Endpoint
	for i := range list.Items {
		if ep, _, err := recordOf(&list.Items[i]); err == nil { // the watch reports an unusable object
			records = append(records, ep)
		}
	}
	return records, nil
}
