package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/portolan-mesh/portolan/scripts/cmd/soak/internal/model"
)

// isolatedGate is a readiness gate of the pods that a NetworkPolicy may select. Kubernetes requires a network to isolate a
// pod before it starts, but the lab's kube-router does so seconds later. The gate keeps calls away from the pod until then.
const isolatedGate = "soak.test/isolated"

// openGate sets a new pod's isolatedGate. If a policy denies one of its callers, it first waits until the network has isolated the pod.
func openGate(ctx context.Context, c cluster, history *model.History, pod *corev1.Pod) error {
	pods := c.client.CoreV1().Pods(pod.Namespace)
	return await(ctx, func() error {
		if _, err := pods.Get(ctx, pod.Name, metav1.GetOptions{}); apierrors.IsNotFound(err) {
			return nil
		}
		if history.ReadState(time.Now()).Get(model.Policy, pod.Labels["app"]) == model.OnlyWeb {
			rules, err := c.lab.Command(ctx, c.lab.Script(), "node", strings.TrimPrefix(pod.Spec.NodeName, "node"), "iptables", "-S", "KUBE-ROUTER-FORWARD").Output()
			if err != nil {
				return err
			}
			if !strings.Contains(string(rules), "name:"+pod.Name+" ") {
				return fmt.Errorf("kube-router has no rules for %s", pod.Name)
			}
		}
		const patch = `{"status": {"conditions": [{"type": "` + isolatedGate + `", "status": "True"}]}}`
		_, err := pods.Patch(ctx, pod.Name, types.StrategicMergePatchType, []byte(patch), metav1.PatchOptions{}, "status")
		return err
	})
}
