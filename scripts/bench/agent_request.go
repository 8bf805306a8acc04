package main

import (
	"context"
	"fmt"
	"net"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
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
		a.grpcCalls = &requestPath{call: a.serveGRPC(tb, client, server), proxy: a.node.Envoy.Pid()}
		_, err := measure.PinToOneCore(a.requests.proxy)
		must(tb, err)
	})
}

// serveGRPC starts a gRPC server behind a Service, and returns a function that makes a unary call to it.
func (a *Agent) serveGRPC(tb testing.TB, client, server *node.Pod) func(context.Context) error {
	tb.Helper()
	const number = 9090
	listener, err := inNamespace(server.Netns, func() (net.Listener, error) {
		return new(net.ListenConfig).Listen(tb.Context(), "tcp4", fmt.Sprint(":", number))
	})
	must(tb, err)
	app := grpc.NewServer()
	healthpb.RegisterHealthServer(app, health.NewServer())
	go func() { _ = app.Serve(listener) }() // the agent exits with it
	service := a.CreateService(tb, labeled, "grpc", corev1.ServiceSpec{
		IPFamilyPolicy: new(corev1.IPFamilyPolicySingleStack), Ports: []corev1.ServicePort{controlplane.Port("grpc", number, number)},
	})
	service.SetEndpoints(tb, server)
	conn, err := grpc.NewClient("passthrough:///"+service.Address(number), grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
			ctx, cancel := context.WithTimeout(ctx, time.Second) // nothing responds until the node knows the Service
			defer cancel()
			return node.Dial(ctx, client.Netns, "tcp4", address)
		}))
	must(tb, err)
	call := func(ctx context.Context) error {
		_, err := healthpb.NewHealthClient(conn).Check(ctx, new(healthpb.HealthCheckRequest))
		return err
	}
	wait.Until(tb, "the gRPC server responds", func() bool { return call(tb.Context()) == nil })
	return call
}

// SendGRPCCalls is like SendRequests, for unary gRPC calls.
func (a *Agent) SendGRPCCalls(_ None, cpu *time.Duration) error {
	return a.grpcCalls.measureCPU(requestsPerTurn, cpu)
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
