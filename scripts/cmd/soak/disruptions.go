package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/prometheus/common/expfmt"
	prometheus "github.com/prometheus/common/model"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/portolan-mesh/portolan/scripts/cmd/soak/internal/model"
	"github.com/portolan-mesh/portolan/scripts/cmd/soak/internal/plan"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
	"github.com/portolan-mesh/portolan/scripts/lab"
)

// apiServerDowntime is how long the API server stays stopped. Its start takes several seconds more.
const apiServerDowntime = 3 * time.Second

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

// replacePod deletes a DaemonSet's pod on the disrupted node, and waits until only a Ready replacement is left.
func (d disruptor) replacePod(ctx context.Context, daemonSet string) error {
	selector := metav1.ListOptions{LabelSelector: "app.kubernetes.io/name=" + daemonSet, FieldSelector: "spec.nodeName=" + formatNodeName(disruptedNode)}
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
