package startuptaint

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	typedv1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/util/retry"
)

// The keys of the taint. An autoscaler that does not know a taint assumes that pending pods can never use the new node, and
// launches another. Each autoscaler knows one prefix. registrar/deploy/nodepolicy.yaml repeats the names in this file.
const (
	autoscalerKey = "startup-taint.cluster-autoscaler.kubernetes.io/portolan"
	karpenterKey  = "readiness.k8s.io/portolan"
	// manualKey is only for nodes that register with the taint.
	manualKey = "portolan.aether.io/not-ready"
)

const (
	// temporaryValue is the value of the taints that the controller adds.
	temporaryValue = "temporary"
	// addedAnnotation is on a node that has had a temporary taint, so that it never gets another.
	addedAnnotation = "portolan.aether.io/startup-taint-added"
	// taintTimeout is the age of a node at which its temporary taint expires. It leaves time for retries within two minutes.
	taintTimeout = 110 * time.Second
)

// ListKeys returns the keys that a pod must tolerate if the mesh needs it to start on a new node.
func ListKeys() []string { return []string{manualKey, autoscalerKey, karpenterKey} }

func isStartup(t corev1.Taint) bool { return slices.Contains(ListKeys(), t.Key) }

func isTemporary(t corev1.Taint) bool { return isStartup(t) && t.Value == temporaryValue }

func hasTemporary(node *corev1.Node) bool { return slices.ContainsFunc(node.Spec.Taints, isTemporary) }

// omitTaints returns a node's taints without those that match.
func omitTaints(node *corev1.Node, match func(corev1.Taint) bool) []corev1.Taint {
	return slices.DeleteFunc(slices.Clone(node.Spec.Taints), match)
}

// replaceTaints returns a conflict if the node has changed since it was read, because the patch replaces the whole list.
func replaceTaints(ctx context.Context, nodes typedv1.NodeInterface, node *corev1.Node, taints []corev1.Taint) error {
	var patch struct {
		Metadata metav1.ObjectMeta `json:"metadata"`
		Spec     struct {
			Taints []corev1.Taint `json:"taints"`
		} `json:"spec"`
	}
	patch.Metadata.ResourceVersion = node.ResourceVersion
	patch.Spec.Taints = taints
	if len(taints) > len(node.Spec.Taints) {
		patch.Metadata.Annotations = map[string]string{addedAnnotation: "true"}
	}
	data, err := json.Marshal(patch)
	if err == nil {
		_, err = nodes.Patch(ctx, node.Name, types.MergePatchType, data, metav1.PatchOptions{FieldManager: "portolan"})
	}
	return err
}

// RemoveTemporary removes the temporary taints of all nodes, for an uninstallation.
func RemoveTemporary(ctx context.Context, nodes typedv1.NodeInterface) error {
	err := retry.OnError(retry.DefaultBackoff, func(error) bool { return ctx.Err() == nil }, func() error {
		list, err := nodes.List(ctx, metav1.ListOptions{})
		if err != nil {
			return err
		}
		for i := range list.Items {
			if node := &list.Items[i]; hasTemporary(node) {
				err = errors.Join(err, replaceTaints(ctx, nodes, node, omitTaints(node, isTemporary)))
			}
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("remove the startup taints: %w", err)
	}
	return nil
}
