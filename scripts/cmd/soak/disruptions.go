package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/common/expfmt"
	prometheus "github.com/prometheus/common/model"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/portolan-mesh/portolan/scripts/cmd/soak/internal/model"
	"github.com/portolan-mesh/portolan/scripts/cmd/soak/internal/plan"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
	"github.com/portolan-mesh/portolan/scripts/lab"
)

const (
	// apiServerDowntime is how long the API server stays stopped. Its start takes several seconds more.
	apiServerDowntime = 3 * time.Second
	// downtime is how long a killed component stays down. The CNI plugin waits for less, and the kubelet for longer.
	downtime = 7 * time.Second
	// nameLabel begins the selector of a component's pods.
	nameLabel = "app.kubernetes.io/name="
)

// disruptor disrupts the components of the mesh and of Kubernetes.
type disruptor struct {
	cluster cluster
	history *model.History
	plugin  plugin
}

// beginDisruption returns as soon as settings can be changed. The disruption is over when finish returns.
func (d disruptor) beginDisruption(ctx context.Context, disruption plan.Disruption) (finish func() error, err error) {
	switch disruption {
	case plan.RestartRegistrar:
		finishOutage := d.history.BeginOutage(time.Now())
		return func() error {
			defer func() { finishOutage(time.Now()) }()
			return d.replacePod(ctx, "portolan-registrar")
		}, nil
	case plan.ReplaceDataPlane:
		return func() error { return d.replacePod(ctx, "portolan-dataplane") }, nil
	case plan.KillRegistrar:
		return d.killPod(ctx, "portolan-registrar", d.history.BeginOutage(time.Now()))
	case plan.KillDataPlane:
		return d.killPod(ctx, "portolan-dataplane", d.history.BeginCrash(formatNodeName(disruptedNode), time.Now()))
	case plan.StopSigner:
		return d.stopSigner(ctx)
	case plan.StopAPIServer:
		return d.restartAPIServer(ctx)
	case plan.RotateCA:
		return func() error {
			if out, status := d.plugin.run(ctx, "ca", "rotate", "--timeout", waitTimeout.String()); status != 0 {
				return fmt.Errorf("ca rotate exits with %d:\n%s", status, out)
			}
			return nil
		}, nil
	default:
		return func() error { return nil }, nil
	}
}

// selectDisrupted selects a DaemonSet's pod on the disrupted node.
func selectDisrupted(daemonSet string) metav1.ListOptions {
	return metav1.ListOptions{LabelSelector: nameLabel + daemonSet, FieldSelector: "spec.nodeName=" + formatNodeName(disruptedNode)}
}

// killPod kills a DaemonSet's containers on the disrupted node twice, because the kubelet delays only the second restart. finish
// ends that delay as the manual says, by deleting the pod.
func (d disruptor) killPod(ctx context.Context, daemonSet string, finishOutage func(time.Time)) (finish func() error, err error) {
	for restarts := range int32(2) {
		err := await(ctx, func() error {
			pods, err := d.cluster.awaitPods(ctx, lab.MeshNamespace, selectDisrupted(daemonSet), 1)
			if err != nil {
				return err
			}
			if slices.ContainsFunc(pods[0].Status.ContainerStatuses, func(c corev1.ContainerStatus) bool { return c.RestartCount != restarts || !c.Ready }) {
				return fmt.Errorf("the containers of %s are not Ready after exactly %d restarts", pods[0].Name, restarts)
			}
			return d.cluster.signalContainers(&pods[0], unix.SIGKILL)
		})
		if err != nil {
			return nil, err
		}
	}
	return func() error {
		defer func() { finishOutage(time.Now()) }()
		wait.Sleep(ctx, downtime)
		return d.replacePod(ctx, daemonSet)
	}, nil
}

// stopSigner kills all replicas of the signer and the controller. The outage lasts until a new signer has taken over the Lease.
func (d disruptor) stopSigner(ctx context.Context) (finish func() error, err error) {
	const replicas = 2
	finishOutage := d.history.BeginOutage(time.Now())
	deployments := []string{"portolan-signer", "portolan-controller"}
	scale := func(name string, replicas int) error {
		patch := fmt.Appendf(nil, `{"spec": {"replicas": %d}}`, replicas)
		if _, err := d.cluster.client.AppsV1().Deployments(lab.MeshNamespace).Patch(ctx, name, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
			return err
		}
		_, err := d.cluster.awaitPods(ctx, lab.MeshNamespace, selectLabel(nameLabel+name), replicas)
		return err
	}
	for _, name := range deployments {
		pods, err := d.cluster.awaitPods(ctx, lab.MeshNamespace, selectLabel(nameLabel+name), replicas)
		for i := range pods {
			err = errors.Join(err, d.cluster.signalContainers(&pods[i], unix.SIGKILL))
		}
		if err := cmp.Or(err, scale(name, 0)); err != nil {
			return nil, err
		}
	}
	return func() error {
		defer func() { finishOutage(time.Now()) }()
		wait.Sleep(ctx, downtime)
		restarted := time.Now()
		if err := errors.Join(scale(deployments[0], replicas), scale(deployments[1], replicas)); err != nil {
			return err
		}
		return await(ctx, func() error {
			lease, err := d.cluster.client.CoordinationV1().Leases(lab.MeshNamespace).Get(ctx, deployments[0], metav1.GetOptions{})
			if err == nil && lease.Spec.AcquireTime.Time.Before(restarted) {
				return errors.New("no new signer holds the Lease")
			}
			return err
		})
	}, nil
}

// replacePod deletes a DaemonSet's pod on the disrupted node, and waits until only a Ready replacement is left.
func (d disruptor) replacePod(ctx context.Context, daemonSet string) error {
	selector := selectDisrupted(daemonSet)
	if err := d.cluster.client.CoreV1().Pods(lab.MeshNamespace).DeleteCollection(ctx, metav1.DeleteOptions{}, selector); err != nil {
		return err
	}
	_, err := d.cluster.awaitPods(ctx, lab.MeshNamespace, selector, 1)
	return err
}

// restartAPIServer kills the API server and starts it again. The outage lasts until its clients watch again, because each
// of them backs off for a random time.
func (d disruptor) restartAPIServer(ctx context.Context) (finish func() error, err error) {
	before, err := d.countWatches(ctx)
	if err != nil {
		return nil, err
	}
	finishOutage := d.history.BeginOutage(time.Now())
	l := d.cluster.lab
	if err := l.Run(ctx, l.Script(), "api-off"); err != nil {
		return nil, err
	}
	wait.Sleep(ctx, apiServerDowntime)
	if err := l.Run(ctx, l.Script(), "api-on"); err != nil {
		return nil, err
	}
	return func() error {
		defer func() { finishOutage(time.Now()) }()
		return await(ctx, func() error {
			wait.Sleep(ctx, 2*time.Second) // the page is large
			now, err := d.countWatches(ctx)
			for resource, count := range before {
				if err == nil && now[resource] < count {
					err = fmt.Errorf("%s have %v watches, and had %v before the API server stopped", resource, now[resource], count)
				}
			}
			return err
		})
	}, nil
}

// countWatches returns the number of cluster-wide watches of each resource on which calls depend.
func (d disruptor) countWatches(ctx context.Context) (map[string]float64, error) {
	const metric = "apiserver_longrunning_requests"
	page, err := d.cluster.client.CoreV1().RESTClient().Get().AbsPath("/metrics").DoRaw(ctx)
	if err != nil {
		return nil, err
	}
	var lines strings.Builder
	for line := range strings.Lines(string(page)) {
		if strings.HasPrefix(line, metric) && strings.Contains(line, `scope="cluster"`) {
			lines.WriteString(line)
		}
	}
	parser := expfmt.NewTextParser(prometheus.UTF8Validation)
	families, err := parser.TextToMetricFamilies(strings.NewReader(lines.String()))
	counts := map[string]float64{}
	for _, series := range families[metric].GetMetric() {
		for _, label := range series.GetLabel() {
			switch label.GetValue() {
			case "pods", "namespaces", "services", "endpointslices", "networkpolicies", "httproutes", "serviceendpoints",
				"deployments", "replicasets", "jobs", "certificatesigningrequests":
				counts[label.GetValue()] += series.GetUntyped().GetValue()
			}
		}
	}
	return counts, err
}
