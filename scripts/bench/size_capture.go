package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/containernetworking/cni/libcni"
	"github.com/containernetworking/cni/pkg/invoke"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
)

// captureRounds is the number of ADDs of each kind of pod.
const captureRounds = 11

// pluginTimer runs CNI plugins, and records the CPU time of the last run of the mesh's plugin. No other child process
// may exit meanwhile.
type pluginTimer struct {
	invoke.Exec

	last time.Duration
}

// ExecPlugin implements invoke.Exec.
func (t *pluginTimer) ExecPlugin(ctx context.Context, path string, stdin []byte, environ []string) ([]byte, error) {
	var before, after unix.Rusage
	beforeErr := unix.Getrusage(unix.RUSAGE_CHILDREN, &before)
	out, err := t.Exec.ExecPlugin(ctx, path, stdin, environ)
	afterErr := unix.Getrusage(unix.RUSAGE_CHILDREN, &after)
	if filepath.Base(path) == "portolan" {
		t.last = time.Duration(after.Utime.Nano() + after.Stime.Nano() - before.Utime.Nano() - before.Stime.Nano())
	}
	return out, errors.Join(err, beforeErr, afterErr)
}

// measureCapture returns the plugin's CPU time for the ADD of a mesh pod, beyond its CPU time for a pod outside the
// mesh. The difference consists of receiving and programming the capture.
func (n *meshNode) measureCapture(tb testing.TB) time.Duration {
	tb.Helper()
	chain, err := newNetwork(n.bin, portolanEntry())
	must(tb, err)
	timer := &pluginTimer{Exec: &invoke.DefaultExec{RawExec: &invoke.RawExec{}}}
	chain.cni = libcni.NewCNIConfigWithCacheDir(chain.cni.Path, logDir, timer)
	timeAdd := func(annotations map[string]string) func(context.Context) (time.Duration, error) {
		return func(ctx context.Context) (time.Duration, error) {
			a, name := n.createAttachment(tb, chain, annotations)
			_, err := a.add(ctx)
			used := timer.last
			_, delErr := a.del(context.WithoutCancel(ctx))
			return used, errors.Join(err, delErr, a.remove(), n.Client.CoreV1().Pods(unlabeled).Delete(ctx, name, *metav1.NewDeleteOptions(0)))
		}
	}
	got, err := measure.Interleave(tb.Context(), captureRounds,
		measure.Variant[time.Duration]{Name: "in the mesh", Measure: timeAdd(localAnnotations(0))},
		measure.Variant[time.Duration]{Name: "outside the mesh", Measure: timeAdd(map[string]string{})},
	)
	must(tb, err)
	return measure.P50(measure.Minus(got[0], got[1]))
}

// createAttachment creates a Pod object and its network namespace, and returns the pod's name.
func (n *meshNode) createAttachment(tb testing.TB, chain *network, annotations map[string]string) (*attachment, string) {
	tb.Helper()
	n.added++
	spec := n.CreatePod(tb, node.PodSpec{Name: fmt.Sprintf("added-%d", n.added), Annotations: annotations}, func(p *corev1.Pod) { p.Namespace = unlabeled })
	a, err := newAttachment(chain, spec.Name, annotations)
	must(tb, err)
	uid := slices.IndexFunc(a.runtime.Args, func(arg [2]string) bool { return arg[0] == "K8S_POD_UID" })
	a.runtime.Args[uid][1] = spec.UID
	return a, spec.Name
}
