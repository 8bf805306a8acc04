package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"
	"sigs.k8s.io/yaml"

	"github.com/portolan-mesh/portolan/scripts/cmd/soak/internal/client"
	"github.com/portolan-mesh/portolan/scripts/cmd/soak/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
	"github.com/portolan-mesh/portolan/scripts/lab"
)

const (
	// waitTimeout limits every wait for Kubernetes. A passing run never reaches it. An old data plane can stay for two streams in a
	// row, because it closes a connection only after its next response.
	waitTimeout  = 2*maxLongHold + time.Minute
	pollInterval = 250 * time.Millisecond
	// nameserver is the address of the lab's CoreDNS.
	nameserver = "10.202.0.10:53"
)

// cluster is an administrator's access to the lab.
type cluster struct {
	lab     lab.Lab
	client  kubernetes.Interface
	objects dynamic.Interface
}

func newCluster(l lab.Lab) (c cluster, err error) {
	config, err := clientcmd.BuildConfigFromFlags("", filepath.Join(l.Dir, "kubeconfig"))
	if err != nil {
		return c, err
	}
	config.QPS, c.lab = -1, l
	if c.client, err = kubernetes.NewForConfig(config); err != nil {
		return c, err
	}
	c.objects, err = dynamic.NewForConfig(config)
	return c, err
}

// apply applies YAML documents in order. It removes the fields that an earlier call has set and that they omit.
func (c cluster) apply(ctx context.Context, manifests string) error {
	return c.forEachObject(manifests, func(resource dynamic.ResourceInterface, object *unstructured.Unstructured) error {
		_, err := resource.Apply(ctx, object.GetName(), object, metav1.ApplyOptions{FieldManager: "soak", Force: true})
		return err
	})
}

// delete deletes the objects of YAML documents, and their dependents in the background.
func (c cluster) delete(ctx context.Context, manifests string) error {
	return c.forEachObject(manifests, func(resource dynamic.ResourceInterface, object *unstructured.Unstructured) error {
		err := resource.Delete(ctx, object.GetName(), metav1.DeleteOptions{PropagationPolicy: new(metav1.DeletePropagationBackground)})
		if apierrors.IsNotFound(err) {
			return nil
		}
		return err
	})
}

func (c cluster) forEachObject(manifests string, do func(dynamic.ResourceInterface, *unstructured.Unstructured) error) error {
	for document := range strings.SplitSeq(manifests, "\n---\n") {
		if strings.TrimSpace(document) == "" {
			continue
		}
		object := &unstructured.Unstructured{}
		if err := yaml.Unmarshal([]byte(document), object); err != nil {
			return fmt.Errorf("%w in:\n%s", err, document)
		}
		resource, _ := meta.UnsafeGuessKindToResource(object.GroupVersionKind())
		if err := do(c.objects.Resource(resource).Namespace(object.GetNamespace()), object); err != nil {
			return fmt.Errorf("%s %s: %w", object.GetKind(), object.GetName(), err)
		}
	}
	return nil
}

// await polls until check returns nil.
func await(ctx context.Context, check func() error) error {
	for deadline := time.Now().Add(waitTimeout); ; {
		err := check()
		switch {
		case err == nil:
			return nil
		case time.Now().After(deadline):
			return fmt.Errorf("after %v: %w", waitTimeout, err)
		case !wait.Sleep(ctx, pollInterval):
			return ctx.Err()
		}
	}
}

// awaitPods waits until a selector matches exactly this number of pods, and all of them are Ready.
func (c cluster) awaitPods(ctx context.Context, namespace string, selector metav1.ListOptions, want int) (pods []corev1.Pod, err error) {
	err = await(ctx, func() error {
		list, err := c.client.CoreV1().Pods(namespace).List(ctx, selector)
		if err != nil {
			return err
		}
		pods = list.Items
		for i := range pods {
			if !isReady(&pods[i]) || pods[i].DeletionTimestamp != nil {
				return fmt.Errorf("the pod %s/%s is not Ready, or still terminates", namespace, pods[i].Name)
			}
		}
		if len(pods) != want {
			return fmt.Errorf("%s has %d pods with %s, want %d", namespace, len(pods), selector.LabelSelector, want)
		}
		return nil
	})
	return pods, err
}

func selectLabel(selector string) metav1.ListOptions {
	return metav1.ListOptions{LabelSelector: selector}
}

// isReady reports whether a pod has the condition Ready. A terminating pod can keep it, and even get it.
func isReady(pod *corev1.Pod) bool {
	for _, condition := range pod.Status.Conditions {
		if condition.Type == corev1.PodReady {
			return condition.Status == corev1.ConditionTrue
		}
	}
	return false
}

// findProcess returns the directory in /proc of one of a pod's containers.
func (c cluster) findProcess(pod *corev1.Pod, container int) (string, error) {
	node, err := strconv.Atoi(strings.TrimPrefix(pod.Spec.NodeName, "node"))
	if err != nil || len(pod.Status.ContainerStatuses) <= container {
		return "", errors.Join(fmt.Errorf("the pod %s has no container", pod.Name), err)
	}
	root, err := c.lab.File(node, "")
	if err != nil {
		return "", err
	}
	id := strings.TrimPrefix(pod.Status.ContainerStatuses[container].ContainerID, "containerd://")
	pid, err := os.ReadFile(filepath.Join(root, "run/containerd/io.containerd.runtime.v2.task/k8s.io", id, "init.pid"))
	return filepath.Join(root, "proc", string(pid)), err
}

// signalContainers sends a signal to the first process of each of a running pod's containers.
func (c cluster) signalContainers(pod *corev1.Pod, signal unix.Signal) error {
	for i := range pod.Status.ContainerStatuses {
		path, err := c.findProcess(pod, i)
		if err != nil {
			return err
		}
		// The directory identifies the process, whose ID is valid only in its node.
		process, err := os.Open(path)
		if err != nil {
			return err
		}
		if err := errors.Join(unix.PidfdSendSignal(int(process.Fd()), signal, nil, 0), process.Close()); err != nil {
			return fmt.Errorf("signal a container of %s: %w", pod.Name, err)
		}
	}
	return nil
}

func describeCaller(pod *corev1.Pod) model.Caller {
	return model.Caller{Namespace: pod.Namespace, Pod: pod.Name, Account: pod.Spec.ServiceAccountName, Node: pod.Spec.NodeName}
}

// newClient returns a client that makes its calls from a running pod.
func (c cluster) newClient(pod *corev1.Pod) (client.Client, error) {
	process, err := c.findProcess(pod, 0)
	return client.Client{Caller: describeCaller(pod), Netns: filepath.Join(process, "ns/net"), IP: pod.Status.PodIP, Nameserver: nameserver}, err
}
