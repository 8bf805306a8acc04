package daemonset

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/kubernetes"
)

// deletePollInterval is how often Delete checks whether the pods have terminated.
const deletePollInterval = time.Second

// helmAnnotation is on every object that Helm has installed.
const helmAnnotation = "meta.helm.sh/release-name"

// ErrNotInstalledByHelm means that Delete has left the DaemonSets alone, because Helm does not own all of them. That
// happens if Helm has failed to take over a running mesh, and then rolls the installation back.
var ErrNotInstalledByHelm = errors.New("the DaemonSets were not installed by Helm")

// Delete deletes the named DaemonSets, and waits until their pods have terminated. It retries until ctx is done, and
// then returns what was left. The pods must have their DaemonSet's name in the label app.kubernetes.io/name.
func Delete(ctx context.Context, client kubernetes.Interface, namespace string, names ...string) error {
	var last error
	if wait.PollUntilContextCancel(ctx, deletePollInterval, true, func(ctx context.Context) (bool, error) {
		err := deleteOnce(ctx, client, namespace, names)
		if err == nil || ctx.Err() == nil { // an interrupted request says less than the attempt before it
			last = err
		}
		return err == nil || errors.Is(err, ErrNotInstalledByHelm), nil
	}) != nil {
		return errors.Join(last, context.Cause(ctx))
	}
	return last
}

// deleteOnce returns an error until the DaemonSets are deleted and have no pods.
func deleteOnce(ctx context.Context, client kubernetes.Interface, namespace string, names []string) error {
	sets := client.AppsV1().DaemonSets(namespace)
	for _, name := range names {
		ds, err := sets.Get(ctx, name, metav1.GetOptions{})
		if err != nil && !apierrors.IsNotFound(err) {
			return fmt.Errorf("read DaemonSet %s/%s: %w", namespace, name, err)
		}
		if err == nil && ds.Annotations[helmAnnotation] == "" {
			return ErrNotInstalledByHelm
		}
	}
	for _, name := range names {
		err := sets.Delete(ctx, name, metav1.DeleteOptions{PropagationPolicy: new(metav1.DeletePropagationForeground)})
		if err != nil && !apierrors.IsNotFound(err) {
			return fmt.Errorf("delete DaemonSet %s/%s: %w", namespace, name, err)
		}
	}
	pods, err := client.CoreV1().Pods(namespace).List(ctx, metav1.ListOptions{
		LabelSelector: "app.kubernetes.io/name in (" + strings.Join(names, ",") + ")",
	})
	if err != nil {
		return fmt.Errorf("list the pods in %s: %w", namespace, err)
	}
	var nodes []string
	for i := range pods.Items {
		nodes = append(nodes, pods.Items[i].Spec.NodeName)
	}
	if len(nodes) == 0 {
		return nil
	}
	slices.Sort(nodes)
	return fmt.Errorf("the mesh's pods have not terminated on %s", strings.Join(slices.Compact(nodes), ", "))
}
