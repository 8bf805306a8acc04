package kubectlplugin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os/signal"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/app/report"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
	"github.com/portolan-mesh/portolan/registrar/internal/record"
	"github.com/portolan-mesh/portolan/registrar/internal/record/tap"
	"github.com/portolan-mesh/portolan/registrar/internal/sleep"
)

const (
	// openTimeout is how long a pod's port may stay closed after it is due. It covers the registrar's polling, and the
	// rounding of a pod's timestamps.
	openTimeout = 5 * time.Second
	// retryInterval is how often the port of a new pod is tried.
	retryInterval = time.Second
	// silenceInterval is how often a stream is checked for missing heartbeats.
	silenceInterval = 2 * tap.HeartbeatInterval
	// maxReport limits the quoted part of kubectl's standard error.
	maxReport = 600
)

// The reasons why a pod cannot be tapped.
var (
	errPortClosed = errors.New("nothing listens on port 15006, so the pod is not in the mesh, or its node's registrar is down or starting: " +
		"see the pod's events, and the label aether.io/services of the pod and its namespace")
	errPortTaken = errors.New("the pod's application uses port 15006, which tap needs: move it to another port, or run `registrar tap` on the pod's node")
)

func describeTap() podCommand { return podCommand{"tap", "create on pods/portforward"} }

func newTapCommand(s process.Streams, c *kubectl.Cluster) *cobra.Command {
	var o report.TapOptions
	var selector string
	cmd := &cobra.Command{
		Use: "tap (WORKLOAD | -l SELECTOR)", Short: report.TapSummary, Args: cobra.MaximumNArgs(1),
		Long: report.TapHelp + "\n\n" + workloadHelp + "\n\nThe command watches up to 20 of the pods that run when it starts. It needs permission only in their namespace:\n" +
			"to get the workload, to get and list pods, and to create pods/portforward.",
		Example: "  kubectl portolan tap -n shop deploy/payments --failed\n  kubectl portolan tap -n shop svc/payments --slower-than 500ms\n" +
			"  kubectl portolan tap -n shop -l app=web --path /orders -o json",
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := o.Complete(); err != nil {
				return err
			}
			// By default these signals would exit without stopping kubectl.
			ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGHUP, syscall.SIGQUIT)
			defer stop()
			signal.Ignore(syscall.SIGPIPE)
			selection, err := describeTap().selectPods(ctx, c, o.Namespace, args, selector)
			if err != nil {
				return err
			}
			pods, err := selection.listRunning()
			if err != nil {
				return err
			}
			if len(pods) > report.MaxTapPods {
				fmt.Fprintf(s.Err, "watching only the first %d of %d pods: select others by name, or with -l\n", report.MaxTapPods, len(pods))
				pods = pods[:report.MaxTapPods]
			}
			t := podTapper{cluster: c, filter: o.Filter, notices: s.Err, pods: map[tap.Pod]*corev1.Pod{}}
			var names []tap.Pod
			for i := range pods {
				name := tap.Pod{Namespace: pods[i].Namespace, Name: pods[i].Name}
				t.pods[name], names = &pods[i], append(names, name)
			}
			return o.Print(ctx, s, names, t.watchPod)
		},
	}
	o.AddFlags(cmd, "the context's namespace")
	cmd.Flags().StringVarP(&selector, "selector", "l", "", "label selector of the pods, such as app=web")
	return cmd
}

// podTapper watches pods through `kubectl port-forward`.
type podTapper struct {
	cluster *kubectl.Cluster
	filter  tap.Filter
	notices io.Writer
	pods    map[tap.Pod]*corev1.Pod
}

// watchPod is a report.WatchFunc. It waits for the port of a pod that has just started.
func (t podTapper) watchPod(ctx context.Context, name tap.Pod, handle func(tap.Event) error) error {
	pod := t.pods[name]
	if err := checkTappable(pod); err != nil {
		return err
	}
	deadline := predictPortOpen(pod, time.Now()).Add(openTimeout)
	for isFirst := true; ; isFirst = false {
		isLast := time.Now().After(deadline)
		if err := t.watchOnce(ctx, name, handle); isLast || !errors.Is(err, errPortClosed) {
			return err
		}
		if isFirst {
			fmt.Fprintf(t.notices, "%s: the pod has just started, waiting for its port %d\n", name, port.Tap)
		}
		if !sleep.For(ctx, retryInterval) {
			return ctx.Err()
		}
	}
}

func (t podTapper) watchOnce(ctx context.Context, pod tap.Pod, handle func(tap.Event) error) error {
	forward, err := t.cluster.ForwardPort(ctx, pod.Namespace, pod.Name, port.Tap)
	if err != nil {
		if denied := describeTap().explainForbidden(err, pod.Namespace); denied != nil {
			return report.Abort(denied)
		}
		return err
	}
	defer forward.Close()
	err = t.watchAddress(ctx, forward.Address, pod, handle)
	switch {
	case errors.Is(err, tap.ErrOtherServer):
		return errPortTaken
	case errors.Is(err, tap.ErrNoResponse):
		text := forward.ExplainFailure()
		if strings.Contains(strings.ToLower(text), "connection refused") {
			return errPortClosed
		}
		if text != "" {
			err = errors.New(text)
		}
		return fmt.Errorf("the registrar did not respond on port %d of the pod: %s", port.Tap, record.CleanText(strings.ReplaceAll(err.Error(), "\n", "; "), maxReport))
	}
	return err
}

// watchAddress is like tap.Client.Watch, but asks the API server about a pod whose stream has gone silent. A container runtime
// takes the pod's loopback down before it tells the registrar, whose last event then never arrives.
func (t podTapper) watchAddress(ctx context.Context, address string, pod tap.Pod, handle func(tap.Event) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	var checker sync.WaitGroup
	defer checker.Wait()
	defer cancel(nil)
	var isSilent atomic.Bool
	checker.Go(func() {
		for ticks := time.Tick(silenceInterval); ; {
			select {
			case <-ctx.Done():
				return
			case <-ticks:
				if isSilent.Swap(true) && t.hasTerminated(ctx, pod) {
					cancel(tap.PodRemoved)
				}
			}
		}
	})
	return tap.Client{Network: "tcp", Address: address}.Watch(ctx, pod, t.filter, func(e tap.Event) error {
		isSilent.Store(false)
		return handle(e)
	})
}

func (t podTapper) hasTerminated(ctx context.Context, name tap.Pod) bool {
	now, err := getObject[corev1.Pod](ctx, podFinder{t.cluster, name.Namespace}, "pod/"+name.Name)
	if err != nil {
		return isNotFound(err)
	}
	return now.UID != t.pods[name].UID || now.Status.Phase != corev1.PodRunning
}

// checkTappable returns an error for a pod whose port cannot belong to the registrar.
func checkTappable(pod *corev1.Pod) error {
	if pod.Spec.HostNetwork {
		return errors.New("the pod uses the host network, so it is not in the mesh")
	}
	for _, c := range slices.Concat(pod.Spec.Containers, pod.Spec.InitContainers) {
		if slices.ContainsFunc(c.Ports, func(p corev1.ContainerPort) bool {
			return p.ContainerPort == port.Tap && p.Protocol == corev1.ProtocolTCP
		}) {
			return errPortTaken
		}
	}
	return nil
}

// predictPortOpen returns when the registrar opens the port of a pod in the mesh. The result can be in the past.
func predictPortOpen(pod *corev1.Pod, now time.Time) time.Time {
	var times []time.Time
	if start := pod.Status.StartTime; start != nil {
		times = append(times, start.Add(tap.UnreadyDelay))
	}
	for _, c := range pod.Status.Conditions {
		if c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue {
			times = append(times, c.LastTransitionTime.Add(tap.ReadyDelay))
		}
	}
	return slices.MinFunc(append(times, now.Add(tap.UnreadyDelay)), time.Time.Compare) // the node's clock may be ahead
}
