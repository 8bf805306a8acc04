package main

import (
	"context"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
)

// StartRequests prepares the other methods of this file. Like measureInTurns, it pins Envoy and this process to one core, which is the same
// for all agents.
func (a *Agent) StartRequests(_ None, _ *None) error {
	return a.runStep(func(tb testing.TB) {
		tb.Helper()
		client, server := a.startPod(tb), a.startPod(tb)
		service := a.exposePods(tb, client, server)
		newPath := func(port uint16, keepAlive bool) *requestPath {
			return &requestPath{client: newCaller(client.Netns, keepAlive), url: "http://" + service.Address(port) + "/", proxy: a.node.Envoy.Pid()}
		}
		a.requests, a.tcpRequests = newPath(httpPort, true), newPath(tcpPort, true)
		a.httpConnections, a.tcpConnections = newPath(httpPort, false), newPath(tcpPort, false)
		_, err := measure.PinToOneCore(a.requests.proxy)
		must(tb, err)
	})
}

// SendRequests sends a few HTTP requests through a Service, and returns Envoy's CPU time for one.
func (a *Agent) SendRequests(_ None, cpu *time.Duration) error {
	return a.requests.measureCPU(requestsPerTurn, cpu)
}

// SendTCPRequests is like SendRequests, for a raw TCP port.
func (a *Agent) SendTCPRequests(_ None, cpu *time.Duration) error {
	return a.tcpRequests.measureCPU(requestsPerTurn, cpu)
}

// OpenHTTPConnections is like SendRequests, but the client opens a connection for each request.
func (a *Agent) OpenHTTPConnections(_ None, cpu *time.Duration) error {
	return a.httpConnections.measureCPU(requestsPerTurn/2, cpu)
}

// OpenTCPConnections is like OpenHTTPConnections, for a raw TCP port.
func (a *Agent) OpenTCPConnections(_ None, cpu *time.Duration) error {
	return a.tcpConnections.measureCPU(connectionsPerTurn, cpu)
}

func (p *requestPath) measureCPU(requests int, cpu *time.Duration) error {
	cost, err := p.takeTurn(context.Background(), requests)
	*cpu = cost.cpu
	return err
}
