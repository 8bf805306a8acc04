package cluster

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/scripts/harness/answer"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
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

// load is a stream of requests from a pod, from startLoad to stop.
type load struct {
	name   string
	cmd    *exec.Cmd
	stdin  io.Closer
	stdout bytes.Buffer
	stderr bytes.Buffer
	lines  lineCounter
}

// lineCounter counts the lines that are written to it.
type lineCounter struct{ atomic.Int64 }

func (l *lineCounter) Write(p []byte) (int, error) {
	l.Add(int64(bytes.Count(p, []byte("\n"))))
	return len(p), nil
}

// scaleRate returns a fifth of the rate in the short form, for loads that run long enough to use much CPU time.
func scaleRate(full int) int {
	if testing.Short() {
		return full / 5
	}
	return full
}

// startLoad makes a pod send requests to the URLs in turn, at rate requests per second, until stop is called.
func (c *cluster) startLoad(t *testing.T, pod *corev1.Pod, rate int, urls ...string) *load {
	t.Helper()
	return c.startPodserver(t, pod, append([]string{"get", "-until-eof", "-c", "20", "-rate", fmt.Sprint(rate)}, urls...)...)
}

// startPodserver starts a podserver command in a pod. The command exits when its standard input is closed.
func (c *cluster) startPodserver(t *testing.T, pod *corev1.Pod, args ...string) *load {
	t.Helper()
	l := &load{name: pod.Name, cmd: c.inPod(t.Context(), pod, args...)}
	l.cmd.Stdout, l.cmd.Stderr = io.MultiWriter(&l.stdout, &l.lines), &l.stderr
	var err error
	if l.stdin, err = l.cmd.StdinPipe(); err != nil {
		t.Fatal(err)
	}
	if err := l.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.stdin.Close() })
	return l
}

// stop stops the load after the requests in flight have completed, and returns the responses.
func (l *load) stop(t *testing.T) answer.Tally {
	t.Helper()
	l.terminate(t)
	var tally answer.Tally
	if err := json.Unmarshal(l.stdout.Bytes(), &tally); err != nil {
		t.Fatalf("load of %s: %v: %s", l.name, err, l.stdout.String())
	}
	if tally.Requests == 0 {
		t.Errorf("load of %s sent nothing", l.name)
	}
	return tally
}

// awaitCalls waits until a `podserver call` has reported this many more calls.
func (l *load) awaitCalls(t *testing.T, more int) {
	t.Helper()
	want := l.lines.Load() + int64(more)
	wait.Until(t, "calls of "+l.name, func() bool { return l.lines.Load() >= want })
}

// stopCalls stops a `podserver call` gracefully and returns its calls.
func (l *load) stopCalls(t *testing.T) []answer.Call {
	t.Helper()
	l.terminate(t)
	var calls []answer.Call
	for decoder := json.NewDecoder(&l.stdout); decoder.More(); {
		var call answer.Call
		if err := decoder.Decode(&call); err != nil {
			t.Fatalf("calls of %s: %v", l.name, err)
		}
		calls = append(calls, call)
	}
	return calls
}

// terminate stops the command and waits for it to exit.
func (l *load) terminate(t *testing.T) {
	t.Helper()
	timer := time.AfterFunc(waitTimeout, func() { _ = l.cmd.Process.Kill() })
	defer timer.Stop()
	_ = l.stdin.Close()
	if err := l.cmd.Wait(); err != nil {
		t.Fatalf("load of %s: %v: %s", l.name, err, l.stderr.String())
	}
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
