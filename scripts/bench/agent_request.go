package main

import (
	"context"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
)

// StartRequests prepares TakeTurn. Like measureInTurns, it pins Envoy and this process to one core, which is the same
// for all agents.
func (a *Agent) StartRequests(_ None, _ *None) error {
	return a.runStep(func(tb testing.TB) {
		tb.Helper()
		client, server := a.startPod(tb), a.startPod(tb)
		url := "http://" + a.exposePods(tb, client, server).Address(httpPort) + "/"
		a.path = &requestPath{client: newCaller(client.Netns, true), url: url, proxy: a.node.Envoy.Pid()}
		_, err := measure.PinToOneCore(a.path.proxy)
		must(tb, err)
	})
}

// TakeTurn sends a few HTTP requests through a Service, and returns Envoy's CPU time for one.
func (a *Agent) TakeTurn(_ None, cpu *time.Duration) error {
	cost, err := a.path.takeTurn(context.Background(), requestsPerTurn)
	*cpu = cost.cpu
	return err
}
