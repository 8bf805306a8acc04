package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
	"github.com/portolan-mesh/portolan/scripts/bench/internal/traffic"
	"github.com/portolan-mesh/portolan/scripts/harness/meshes"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
)

// federatedRounds is the number of measurements of each call.
const federatedRounds = 15

// callToOtherMesh compares requests to another mesh with requests inside one mesh. Inside one mesh, a request passes
// Envoy twice. A request to another mesh passes the caller's Envoy once and the other mesh's Envoy twice, at the
// ingress and at the pod. startRequestBench explains why Envoy has one worker.
func callToOtherMesh(ctx context.Context, r *rig) (_ []measure.Figure, err error) {
	if err := r.stopNode(ctx); err != nil {
		return nil, err
	}
	options := r.nodeOptions()
	options.Workers = 1
	pair, err := meshes.StartPair(ctx, options)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, pair.Close(context.WithoutCancel(ctx))) }()
	client, err := pair.Consumer.AddPod(ctx, node.PodSpec{Name: "client", Annotations: map[string]string{"endpoint.aether.io/ports": "none"}})
	if err != nil {
		return nil, err
	}
	var local *meshes.Pod
	for _, m := range []*meshes.Mesh{pair.Owner, pair.Consumer} {
		local, err = m.AddPod(ctx, node.PodSpec{
			Name: "web", Annotations: map[string]string{"endpoint.aether.io/ports": "8080"}, Servers: []node.Server{{Listen: []string{"http:8080"}}},
		})
		if err != nil {
			return nil, err
		}
		if err := m.WaitHealthy(ctx, "default/web", 8080, 1); err != nil {
			return nil, err
		}
	}
	imported := "web.default." + pair.Owner.Domain
	if err := pair.Export(ctx, federationv1alpha1.Export{Service: "web.default"}); err != nil {
		return nil, err
	}
	if err := meshes.WaitImported(ctx, client.Client, imported); err != nil {
		return nil, err
	}
	fortio := func(ctx context.Context, args ...string) (string, error) {
		out, err := client.Command(ctx, append([]string{filepath.Join(r.bin, "fortio")}, args...)...).Output()
		return string(out), err
	}
	variant := func(name, host string) measure.Variant[time.Duration] {
		return measure.Variant[time.Duration]{Name: name, Measure: func(ctx context.Context) (time.Duration, error) {
			return traffic.Latency(ctx, fortio, "http://"+host+"/")
		}}
	}
	got, err := measure.Interleave(ctx, federatedRounds,
		variant("direct", local.IP.String()+":8080"), variant("in one mesh", "web."+pair.Consumer.Domain), variant("to another mesh", imported))
	if err != nil {
		return nil, err
	}
	one, other := measure.P50(measure.Minus(got[1], got[0])), measure.P50(measure.Minus(got[2], got[0]))
	return []measure.Figure{{
		OK: measure.Ratio(other, one) <= 2, What: "latency that a call to another mesh adds, one connection, three passes of two Envoys, workers: 1",
		Measured: fmt.Sprintf("%.2fx (+%s to direct %s)", measure.Ratio(other, one), measure.Millis(other), measure.Millis(measure.P50(got[0]))),
		Compared: fmt.Sprintf("a call in one mesh, two passes of one Envoy (+%s)", measure.Millis(one)), Aim: "<= 2x",
	}}, nil
}
