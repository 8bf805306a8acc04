package cluster

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/scripts/harness/answer"
	"github.com/portolan-mesh/portolan/scripts/harness/load"
)

// kubectlCommand returns a kubectl command that runs as administrator.
func (c *cluster) kubectlCommand(ctx context.Context, args ...string) *exec.Cmd {
	return c.lab.Command(ctx, append([]string{
		filepath.Join(c.lab.Root, "bin/lab/hyperkube"), "kubectl", "--kubeconfig", filepath.Join(c.lab.Dir, "kubeconfig"),
	}, args...)...)
}

// nodeCommand returns a command that runs in a node.
func (c *cluster) nodeCommand(ctx context.Context, node string, args ...string) *exec.Cmd {
	return c.lab.Command(ctx, append([]string{c.lab.Script(), "node", strings.TrimPrefix(node, "node")}, args...)...)
}

// inNode runs a command in a node and returns its output.
func (c *cluster) inNode(t *testing.T, node string, args ...string) string {
	t.Helper()
	out, err := c.nodeCommand(t.Context(), node, args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %s: %v: %s", node, strings.Join(args, " "), err, out)
	}
	return string(out)
}

// inPod returns a podserver command that runs in a pod.
func (c *cluster) inPod(ctx context.Context, pod *corev1.Pod, args ...string) *exec.Cmd {
	return c.podCommand(ctx, pod, append([]string{"/usr/local/bin/podserver"}, args...)...)
}

// podCommand returns a command that runs in a pod's first container.
func (c *cluster) podCommand(ctx context.Context, pod *corev1.Pod, args ...string) *exec.Cmd {
	return c.kubectlCommand(ctx, append([]string{"-n", pod.Namespace, "exec", "-i", pod.Name, "-c", pod.Spec.Containers[0].Name, "--"}, args...)...)
}

// runPodserver runs a podserver command in a pod and decodes its output into the value into.
func (c *cluster) runPodserver(t *testing.T, pod *corev1.Pod, into any, args ...string) {
	t.Helper()
	if err := c.tryPodserver(t.Context(), pod, into, args...); err != nil {
		t.Fatal(err)
	}
}

// tryPodserver is like runPodserver, but returns an error if the command prints no result.
func (c *cluster) tryPodserver(ctx context.Context, pod *corev1.Pod, into any, args ...string) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	var stdout, stderr bytes.Buffer
	cmd := c.inPod(ctx, pod, args...)
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	err := cmd.Run()
	if decoding := json.Unmarshal(stdout.Bytes(), into); decoding != nil {
		return fmt.Errorf("podserver %s in %s: %w: %s%s", strings.Join(args, " "), pod.Name, errors.Join(err, decoding), stdout.String(), stderr.String())
	}
	return nil
}

// sendRequests runs `podserver get` in a pod.
func (c *cluster) sendRequests(t *testing.T, pod *corev1.Pod, args ...string) answer.Tally {
	t.Helper()
	var tally answer.Tally
	c.runPodserver(t, pod, &tally, append([]string{"get"}, args...)...)
	return tally
}

// scaleRate returns a fifth of the rate in the short form, for loads that run long enough to use much CPU time.
func scaleRate(full int) int {
	if testing.Short() {
		return full / 5
	}
	return full
}

// labPod runs loads in a pod with kubectl exec.
type labPod struct {
	cluster *cluster
	pod     *corev1.Pod
}

func (p labPod) PodName() string { return p.pod.Name + " on " + p.pod.Spec.NodeName }

func (p labPod) PodserverCommand(ctx context.Context, args ...string) *exec.Cmd {
	return p.cluster.inPod(ctx, p.pod, args...)
}

// enterPod returns a pod as the source of a load.
func (c *cluster) enterPod(pod *corev1.Pod) load.Pod { return labPod{c, pod} }

// startLoad makes a pod send requests to the URLs in turn, at rate requests per second.
func (c *cluster) startLoad(t *testing.T, pod *corev1.Pod, rate int, urls ...string) *load.Load {
	t.Helper()
	return load.Get(t, c.enterPod(pod), append([]string{"-c", "20", "-rate", fmt.Sprint(rate)}, urls...)...)
}

// failedResponses returns the responses other than a pod's 200, and how many requests got them.
func failedResponses(tally answer.Tally) (count int, answers []string) {
	for got, n := range tally.Answers {
		if !strings.HasPrefix(got, "200 ") {
			count += n
			answers = append(answers, fmt.Sprintf("%d x %s", n, got))
		}
	}
	return count, answers
}
