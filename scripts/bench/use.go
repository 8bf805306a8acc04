package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
)

const (
	useRounds = 40
	cniSocket = "unix:///run/portolan/cni/cni.sock"
	useURL    = "http://use.aether.internal:9090/"
)

// endpointChangeToEnvoy measures the time until Envoy uses a change. For a removed
// endpoint, that is the time from the call of the registrar's Del to the first request
// that no longer reaches the endpoint. For a new endpoint, it is the time from the moment
// when its port listens to the first request that reaches it; this includes the wait
// until the registrar reads the kernel's listen table the next time.
func endpointChangeToEnvoy(ctx context.Context, r *rig) (_ []measure.Figure, err error) {
	n, err := r.sharedNode(ctx)
	if err != nil {
		return nil, err
	}
	ports := map[string]string{"endpoint.aether.io/service": "use", "endpoint.aether.io/ports": "8080,9090"}
	// This pod never listens. Because of it, the service's name and cluster always exist.
	keeper, err := n.AddPod(ctx, node.PodSpec{Name: "use-keeper", Annotations: ports})
	if err != nil {
		return nil, err
	}
	defer deletePods(ctx, &err, keeper)
	client, err := n.AddPod(ctx, node.PodSpec{Name: "use-client", Annotations: map[string]string{"endpoint.aether.io/ports": "none"}})
	if err != nil {
		return nil, err
	}
	defer deletePods(ctx, &err, client)
	pods, err := newNetwork(r.bin, portolanEntry())
	if err != nil {
		return nil, err
	}
	conn, err := grpc.NewClient(cniSocket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return nil, fmt.Errorf("call the registrar: %w", err)
	}
	defer func() { err = errors.Join(err, conn.Close()) }()
	u := use{network: pods, annotations: ports, caller: newCaller(client.Netns, true), registrar: cniv1.NewRegistrarServiceClient(conn)}
	if _, err := u.caller.awaitStatus(ctx, useURL, http.StatusServiceUnavailable); err != nil {
		return nil, err
	}
	var added, removed, requests []time.Duration
	for range useRounds {
		t, err := u.measureRound(ctx)
		if err != nil {
			return nil, err
		}
		added, removed, requests = append(added, t.added), append(removed, t.removed), append(requests, t.request)
	}
	const baseline = "a request over an open connection"
	return []measure.Figure{
		measure.CompareMedians("endpoint change in the registrar -> Envoy uses it", removed, baseline, requests, 10),
		measure.CompareMedians("port of a new pod listens -> first request reaches it", added, baseline, requests, 20),
	}, nil
}

// useTimes are the times until Envoy uses a new endpoint and stops using it, and the duration of a request in between.
type useTimes struct{ added, removed, request time.Duration }

type use struct {
	network     *network
	annotations map[string]string
	caller      *caller
	registrar   cniv1.RegistrarServiceClient
}

// measureRound adds and deletes one pod.
func (u use) measureRound(ctx context.Context) (t useTimes, err error) {
	a, err := newAttachment(u.network, "use", u.annotations)
	if err != nil {
		return t, err
	}
	defer func() {
		_, delErr := a.del(context.WithoutCancel(ctx))
		err = errors.Join(err, delErr, a.remove())
	}()
	if _, err := a.add(ctx); err != nil {
		return t, err
	}
	begin := time.Now()
	server, err := serveInNamespace(ctx, a.runtime.NetNS, 9090)
	if err != nil {
		return t, err
	}
	defer func() { err = errors.Join(err, server.Close()) }()
	at, err := u.caller.awaitStatus(ctx, useURL, http.StatusOK)
	if err != nil {
		return t, err
	}
	t.added = at.Sub(begin)
	if t.request, err = u.caller.getOK(ctx, useURL); err != nil {
		return t, err
	}

	deleted := make(chan error, 1)
	begin = time.Now()
	go func() {
		_, err := u.registrar.Del(ctx, &cniv1.DelRequest{
			Attachment: &cniv1.Attachment{ContainerId: a.runtime.ContainerID, Ifname: a.runtime.IfName}, Network: node.NetworkName,
		})
		deleted <- err
	}()
	at, err = u.caller.awaitStatus(ctx, useURL, http.StatusServiceUnavailable)
	t.removed = at.Sub(begin)
	return t, errors.Join(err, <-deleted)
}
