package source

import (
	"context"
	"errors"
	"fmt"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// RemotePod is a pod of another node.
type RemotePod struct {
	model.Workload
	// Node is empty before the pod is scheduled.
	Node string
}

// Elsewhere asks the API server for the pods of a namespace that do not run on this node. It is meant for occasional
// queries. The Source itself watches only its own node.
func (s *Source) Elsewhere(ctx context.Context, namespace string) ([]RemotePod, error) {
	list, err := s.cfg.Client.CoreV1().Pods(namespace).List(ctx, metav1.ListOptions{
		FieldSelector: fields.OneTermNotEqualSelector("spec.nodeName", s.cfg.Node).String(),
	})
	if err != nil {
		return nil, fmt.Errorf("list the pods of namespace %s: %w", namespace, err)
	}
	out := make([]RemotePod, 0, len(list.Items))
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range list.Items {
		w, _ := s.applyNamespace(podOf(&list.Items[i]))
		out = append(out, RemotePod{Workload: w, Node: list.Items[i].Spec.NodeName})
	}
	return out, nil
}

// ListPods returns the pods of a namespace on all nodes. Like Elsewhere, it asks the API server.
func (s *Source) ListPods(ctx context.Context, namespace string) ([]model.Workload, error) {
	local, synced := s.Pods()
	if !synced {
		return nil, errors.New("the node's pods have not been listed yet")
	}
	pods := slices.DeleteFunc(local, func(w model.Workload) bool { return w.Namespace != namespace })
	remote, err := s.Elsewhere(ctx, namespace)
	for _, p := range remote {
		pods = append(pods, p.Workload)
	}
	return pods, err
}
