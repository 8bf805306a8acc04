package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/portolan-mesh/portolan/scripts/bench/internal/handwritten"
	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
	"github.com/portolan-mesh/portolan/scripts/bench/internal/traffic"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
)

// measureThroughput saturates the path from pod to pod on one node. Each request passes the same Envoy process twice,
// outbound and inbound; bench-kubernetes has two processes.
func measureThroughput(ctx context.Context, r *rig) (_ []measure.Figure, err error) {
	const workers = 2
	if err := r.stopNode(ctx); err != nil {
		return nil, err
	}
	options := r.nodeOptions()
	options.Workers = workers
	n, err := node.Start(ctx, options)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, closeNode(ctx, n)) }()
	server, err := addFortioServer(ctx, n, "traffic", map[string]string{"endpoint.aether.io/ports": "8080"})
	if err != nil {
		return nil, err
	}
	client, err := n.AddPod(ctx, node.PodSpec{Name: "traffic-client", Annotations: map[string]string{"endpoint.aether.io/ports": "none"}})
	if err != nil {
		return nil, err
	}
	written, err := startHandwrittenEnvoy(ctx, r, workers, client, server)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, written.stop()) }()

	ours, theirs := []int{n.Envoy.Pid()}, []int{written.cmd.Process.Pid}
	return traffic.Comparison{
		Hops:   fmt.Sprintf("two passes of one Envoy, workers: %d", workers),
		Direct: traffic.Way{URL: fmt.Sprintf("http://%s:8080/", server.IP())},
		Mesh:   traffic.Way{URL: "http://traffic.aether.internal/", Envoys: ours},
		HTTP1:  traffic.Way{URL: formatLoopbackURL(handwritten.HTTP1Port), Envoys: theirs},
		HTTP2:  traffic.Way{URL: formatLoopbackURL(handwritten.HTTP2Port), Envoys: theirs},
		Fortio: func(ctx context.Context, args ...string) (string, error) {
			return client.Exec(ctx, append([]string{n.Binary("fortio")}, args...)...)
		},
	}.Throughput(ctx)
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
