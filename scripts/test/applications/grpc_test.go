package applications

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// grpcProgram is the command of a gRPC library's server and client. `serve PORT` allows four streams on a connection.
// `call TARGET REQUEST COUNT` opens concurrent streams on one channel, never closes their side, reads slowly, and prints each
// result. The request selects the response:
//
//	early  20 messages of 10 KB
//	slow   one message after 100 ms
//	hang   one message and no end; the client prints "started"
type grpcProgram []string

func listGRPCPrograms(t *testing.T, p *node.Pod) map[string]grpcProgram {
	t.Helper()
	copyScript := func(name string) string {
		script, err := os.ReadFile(filepath.Join("testdata", name))
		if err != nil {
			t.Fatal(err)
		}
		return createFile(t, p, name, string(script))
	}
	return map[string]grpcProgram{
		"grpc-go": {filepath.Join(nodetest.Bin(t), "podserver"), "streams"},
		"grpcio":  {"python3", copyScript("streams.py")},
		"grpc-js": {"env", "NODE_PATH=" + filepath.Join(nodetest.Bin(t), "grpc-js/node_modules"), "node", copyScript("streams.js")},
	}
}

func (g grpcProgram) with(args ...string) []string { return slices.Concat(g, args) }

// checkCalls checks that each of the calls gets all its messages, and OK.
func (g grpcProgram) checkCalls(t *testing.T, client *node.Pod, target, request string, calls int) {
	t.Helper()
	want := fmt.Sprint("status 0 after ", map[string]int{"early": 20, "slow": 1}[request])
	if got := runProgram(t, client, g.with("call", target, request, fmt.Sprint(calls))...); strings.Count(got+"\n", want+"\n") != calls {
		t.Errorf("%d calls %q to %s: got\n%s\nwant only %q", calls, request, target, got, want)
	}
}

// grpcScene has a client, a server, and a server for mirrored calls.
type grpcScene struct {
	client, server, shadow *node.Pod
	// targets lead to the server's port 9090: its mesh hostname, a Service, and a Service with retries, a mirror and a timeout.
	targets []string
}

func startGRPCScene(t *testing.T) grpcScene {
	t.Helper()
	k := controlplane.Start(t, filepath.Join(nodetest.Bin(t), "registrar"), repo.Path("registrar/deploy"))
	k.Server.InstallGatewayAPI(t)
	k.LabelNamespace(t, "default", annotation.KeyServices, "true")
	n := nodetest.Start(t, node.Options{RegistrarFlags: k.NodeFlags(t)})
	add := func(name string) *node.Pod {
		spec := node.PodSpec{Name: name, Image: imageDir(t), Annotations: map[string]string{annotation.KeyPorts: "9090=h2"}}
		p := k.AddEditedPod(t, n, spec, func(object *corev1.Pod) { object.Spec.ServiceAccountName = name })
		k.SetReady(t, p)
		return p
	}
	s := grpcScene{client: add("client"), server: add("server"), shadow: add("shadow")}
	nodetest.AwaitCaptured(t, s.client, s.server, s.shadow)
	expose := func(name string, p *node.Pod) string {
		service := k.CreateService(t, "default", name, corev1.ServiceSpec{Ports: []corev1.ServicePort{controlplane.Port("grpc", 90, 9090)}})
		service.SetEndpoints(t, p)
		return service.Address(90)
	}
	// Only the route leads from its parent to the server.
	s.targets = []string{"server.default.aether.internal:9090", expose("plain", s.server), expose("routed", s.client)}
	expose("shadow", s.shadow)
	k.ApplyRoute(t, controlplane.Route{Namespace: "default", Name: "routed", Parent: controlplane.ServiceRef("routed", 90)},
		"timeouts: {request: 5m}, retry: {codes: [503], attempts: 2}, filters: [{type: RequestMirror, requestMirror: {backendRef: "+
			controlplane.ServiceRef("shadow", 90)+"}}], "+controlplane.Backends(controlplane.ServiceRef("plain", 90)))
	return s
}

func (s grpcScene) awaitServer(t *testing.T, g grpcProgram) {
	t.Helper()
	for _, target := range s.targets {
		awaitOutput(t, s.client, "status 0", g.with("call", target, "slow", "1")...)
	}
}

// With each library, a response that ends before its request is whole, a burst above the server's limit on streams succeeds, and
// a crash of the server is UNAVAILABLE.
func TestGRPCLibraries(t *testing.T) {
	s := startGRPCScene(t)
	programs := listGRPCPrograms(t, s.client)
	for name, g := range programs {
		t.Run(name, func(t *testing.T) {
			servers := []*node.Process{startProgram(t, s.server, g.with("serve", "9090")...), startProgram(t, s.shadow, g.with("serve", "9090")...)}
			s.awaitServer(t, g)
			var streams []*node.Process
			for _, target := range s.targets {
				g.checkCalls(t, s.client, target, "early", 3)
				g.checkCalls(t, s.client, target, "slow", 40)
				stream := startProgram(t, s.client, g.with("call", target, "hang", "1")...)
				wait.Until(t, "a stream to "+target+" has started", func() bool { return strings.Contains(stream.Log(), "started") })
				streams = append(streams, stream)
			}
			for _, server := range servers {
				if err := server.Kill(); err != nil {
					t.Fatal(err)
				}
			}
			for i, stream := range streams {
				wait.Until(t, "the stream has ended", func() bool { return !stream.Running() })
				if got := stream.Log(); !strings.Contains(got, "status 14 after 1") {
					t.Errorf("%s after the crash: got %q, want status 14", s.targets[i], got)
				}
			}
		})
	}
	t.Run("nginx", func(t *testing.T) {
		g := programs["grpc-go"]
		startProgram(t, s.server, g.with("serve", "9091")...)
		startNginx(t, s.server, "server { listen 9090 http2; location / { grpc_pass 127.0.0.1:9091; } }\n")
		s.awaitServer(t, g)
		for _, target := range s.targets {
			g.checkCalls(t, s.client, target, "slow", 300)
		}
	})
}
