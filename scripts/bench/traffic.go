package main

import (
	"context"
	"fmt"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/bench/internal/handwritten"
	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
	"github.com/portolan-mesh/portolan/scripts/bench/internal/traffic"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
)

// measureThroughput saturates the path from pod to pod on one node. Each request passes the same Envoy process twice,
// outbound and inbound; bench-kubernetes has two processes.
func measureThroughput(tb testing.TB, r *rig) []measure.Figure {
	tb.Helper()
	const workers = 2
	c := startCluster(tb, r, workers)
	addPods := func(namespace string) (client, server *node.Pod) {
		client, server = c.addPod(tb, namespace, "client", nil), c.addPod(tb, namespace, "web", nil)
		_, err := server.Start("fortio", append([]string{c.node.Binary("fortio")}, traffic.FortioServer()...)...)
		must(tb, err)
		return client, server
	}
	newWay := func(name string, client *node.Pod, url string, envoy int) *traffic.Way {
		awaitResponse(tb, client, url)
		return &traffic.Way{Name: name, URL: url, Envoys: []int{envoy}, Fortio: func(ctx context.Context, args ...string) (string, error) {
			return client.Exec(ctx, append([]string{c.node.Binary("fortio")}, args...)...)
		}}
	}
	client, server := addPods(unlabeled)
	envoy, err := startHandwrittenEnvoy(tb.Context(), r, workers, client, server)
	must(tb, err)
	tb.Cleanup(func() { must(tb, envoy.stop()) })
	written := newWay("hand-written Envoy", client, formatLoopbackURL(handwritten.HTTP1Port), envoy.cmd.Process.Pid)
	client, server = addPods(labeled)
	mesh := newWay("with the label", client, "http://"+c.createService(tb, "web", server).Address(80)+"/", c.node.Envoy.Pid())
	mesh.Baseline = written
	figures, err := traffic.Compare(tb.Context(), traffic.OpenConnections(), fmt.Sprintf("two passes of one Envoy with %d workers", workers), mesh, written)
	must(tb, err)
	return figures
}

// addFortioServer adds the only pod of a service, and waits until fortio serves its port 8080.
func addFortioServer(ctx context.Context, n *node.Node, name string, annotations map[string]string) (*node.Pod, error) {
	server, err := n.AddPod(ctx, node.PodSpec{Name: name, Annotations: annotations})
	if err != nil {
		return nil, err
	}
	if _, err := server.Start("fortio", append([]string{n.Binary("fortio")}, traffic.FortioServer()...)...); err != nil {
		return nil, err
	}
	return server, n.WaitHealthy(ctx, "default/"+name, 8080, 1)
}
