package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
)

// reachRounds is the number of pods, each the first of its service.
const reachRounds = 100

// portOfOtherMesh measures the time from the moment when the first pod of an exported service listens to the first
// request from another mesh that reaches it. The hostname may also be new to that mesh.
func portOfOtherMesh(ctx context.Context, r *rig) (_ []measure.Figure, err error) {
	f, err := startFederation(ctx, r, 2)
	if err != nil {
		return nil, err
	}
	defer func() { err = f.close(ctx, err) }()
	exports := make([]federationv1alpha1.Export, reachRounds+1)
	for i := range exports {
		exports[i] = exportOf(fmt.Sprintf("reach-%d", i))
	}
	if err := f.Export(ctx, exports...); err != nil {
		return nil, err
	}
	call := newCaller(f.client.Netns(), false)
	var firsts, seconds []time.Duration
	for i := range exports {
		first, second, err := f.measureReach(ctx, call, fmt.Sprintf("reach-%d", i))
		if err != nil {
			return nil, err
		}
		if i > 0 { // in the first round the owner also loaded its new configuration
			firsts, seconds = append(firsts, first), append(seconds, second)
		}
	}
	return []measure.Figure{measure.CompareMedians(
		"first pod of an exported service ready (its port listens) -> first request from another mesh reaches it (tried every ms)",
		firsts, "the next request, with DNS and connection", seconds, 10,
	)}, nil
}

// measureReach adds a pod, starts listening on its port, and then deletes the pod. It returns the time until the first
// request succeeds, and the duration of the second.
func (f *federation) measureReach(ctx context.Context, call *caller, service string) (first, second time.Duration, err error) {
	pod, err := f.Owner.AddPod(ctx, node.PodSpec{Name: service, Annotations: map[string]string{"endpoint.aether.io/ports": "8080"}})
	if err != nil {
		return 0, 0, err
	}
	defer func() { err = errors.Join(err, pod.Delete(context.WithoutCancel(ctx))) }()
	begin := time.Now()
	server, err := serveInNamespace(ctx, pod.Netns(), 8080)
	if err != nil {
		return 0, 0, err
	}
	defer func() { err = errors.Join(err, server.Close()) }()
	url := "http://" + f.importedName(service) + "/"
	err = pollUntil(ctx, time.Millisecond, func(ctx context.Context) error {
		_, err := call.getOK(ctx, url)
		return err
	})
	if err != nil {
		return 0, 0, err
	}
	first = time.Since(begin)
	second, err = call.getOK(ctx, url)
	return first, second, err
}
