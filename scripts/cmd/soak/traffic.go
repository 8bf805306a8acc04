package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/portolan-mesh/portolan/scripts/cmd/soak/internal/client"
	"github.com/portolan-mesh/portolan/scripts/cmd/soak/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const (
	maxBurst = 6
	// Most pauses between bursts are short. The long ones exceed the mesh's idle timeout between pods.
	maxShortPause, maxLongPause = 3 * time.Second, 25 * time.Second
	// maxShortHold limits most streams and idle sessions. It exceeds the time within which a rule must revoke them.
	maxShortHold = 30 * time.Second
	// maxLongHold exceeds Envoy's drain time of 30 seconds, so that a stream breaks if a change replaces its filter chain.
	maxLongHold = 2 * time.Minute
	// maxStreamSize limits the bytes of a session and of a Job's upload. It exceeds what the buffers on the way hold.
	maxStreamSize = 20_000_000
)

func newServiceTarget(namespace, name, app string) model.Target {
	return model.Target{Namespace: namespace, Service: app, Via: model.ViaService, Host: name + "." + namespace + ".svc.cluster.local"}
}

func newHostnameTarget(namespace, name string) model.Target {
	return model.Target{Namespace: namespace, Service: name, Via: model.ViaHostname, Host: name + "." + namespace + ".aether.internal"}
}

func newPodTarget(namespace string, pod model.Pod) model.Target {
	return model.Target{Namespace: namespace, Service: pod.Service, Via: model.ViaPodIP, Host: pod.IP, DialedPod: pod.Name}
}

// listTargets returns what the callers of a namespace call all the time.
func listTargets(namespace string) []model.Target {
	switch namespace {
	case model.Front:
		return []model.Target{newServiceTarget(model.Shop, model.API, model.API), newServiceTarget(model.Shop, model.Canary, model.Canary)}
	case hostnameNamespace:
		return []model.Target{newHostnameTarget(namespace, model.Stock)}
	default:
		return []model.Target{newServiceTarget(bystanderNamespace, bystanderService, bystanderService)}
	}
}

// caller calls its targets from one pod in all the ways that clients do. Its timing is not seeded.
type caller struct {
	client  client.Client
	targets []model.Target
	history *model.History
	record  func(model.Call)
}

// startCalls makes calls until stop is called, which waits for them to finish.
func startCalls(ctx context.Context, callers []caller) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var group sync.WaitGroup
	for _, c := range callers {
		group.Go(func() { c.sendBursts(ctx) })
		for _, makeCall := range []func(context.Context){c.post, c.postAndClose, c.callPodIP, c.holdStream, c.holdSession} {
			group.Go(func() {
				for wait.Sleep(ctx, chooseDuration(2*time.Second)) {
					makeCall(ctx)
				}
			})
		}
	}
	return func() {
		cancel()
		group.Wait()
	}
}

func chooseNumber(limit int) int { return rand.IntN(limit) } //nolint:gosec // no secret

func chooseDuration(limit time.Duration) time.Duration {
	return time.Duration(chooseNumber(int(limit)))
}

func chooseHold() time.Duration {
	return chooseDuration(chooseElement([]time.Duration{maxShortHold, maxShortHold, maxLongHold}))
}

// chooseSessionSize returns mostly small sizes, so that the sessions do not saturate two cores.
func chooseSessionSize() int {
	if chooseNumber(20) == 0 {
		return chooseNumber(maxStreamSize)
	}
	return chooseNumber(1 << chooseNumber(20))
}

func chooseElement[T any](from []T) T { return from[chooseNumber(len(from))] }

func (c caller) chooseRequest(port uint16) model.Request {
	r := model.Request{Target: chooseElement(c.targets), Port: port}
	if port == model.HTTPPort {
		r.Path = chooseElement([]string{"/", model.AdminPath, model.OrdersPath})
		r.ForCanary, r.User = chooseNumber(2) == 0, fmt.Sprint("user-", chooseNumber(10))
	}
	return r
}

// sendBursts sends concurrent requests over the idle connections of Go's default transport, and pauses.
func (c caller) sendBursts(ctx context.Context) {
	transport := c.client.NewTransport()
	defer transport.CloseIdleConnections()
	for {
		var burst sync.WaitGroup
		for range 1 + chooseNumber(maxBurst) {
			burst.Go(func() { c.record(c.client.Get(ctx, transport, c.chooseRequest(model.HTTPPort))) })
		}
		burst.Wait()
		pause := maxShortPause
		if chooseNumber(10) == 0 {
			pause = maxLongPause
		}
		if !wait.Sleep(ctx, chooseDuration(pause)) {
			return
		}
	}
}

func (c caller) post(ctx context.Context) {
	c.record(c.client.Post(ctx, c.chooseRequest(model.HTTPPort)))
}

// postAndClose calls only the Service that never changes. Elsewhere, too many refusals could explain a lost request.
func (c caller) postAndClose(ctx context.Context) {
	if r := c.chooseRequest(model.HTTPPort); r.Namespace == bystanderNamespace {
		c.record(c.client.PostAndClose(ctx, r))
	}
}

func (c caller) callPodIP(ctx context.Context) {
	r := c.chooseRequest(model.HTTPPort)
	if pods := c.history.ListReadyPods(r.Service, time.Now()); r.Via == model.ViaService && len(pods) > 0 {
		r.Target = newPodTarget(r.Namespace, chooseElement(pods))
		c.record(c.client.Post(ctx, r))
	}
}

func (c caller) holdStream(ctx context.Context) {
	c.record(c.client.HoldStream(ctx, c.chooseRequest(model.GRPCPort), chooseHold()))
}

func (c caller) holdSession(ctx context.Context) {
	idle := time.Duration(0)
	if chooseNumber(5) == 0 {
		idle = chooseHold()
	}
	c.record(c.client.HoldSession(ctx, c.chooseRequest(model.TCPPort), idle, chooseSessionSize()))
}
