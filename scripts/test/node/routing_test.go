package node

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/scripts/harness/answer"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// Every authority on a mesh connection reaches exactly its port or is refused immediately, on the first request and on
// the next: 503 for mesh names that no pod serves, 404 for all others.
func TestAuthorities(t *testing.T) {
	n := startNode(t, node.Options{})
	addPod(t, n, multiPort("payments-1"))
	client := addClient(t, n, "client")
	waitHealthy(t, n, 8080, 1)
	waitHealthy(t, n, 9090, 1)
	waitRoutes(t, n)

	const port8080, port9090 = "200 payments-1:8080", "200 payments-1:9090"
	tests := []struct{ authority, want string }{
		{"payments.aether.internal", port8080},
		{"payments.aether.internal:8080", port8080},
		{"payments.aether.internal:9090", port9090},
		{"payments.default.aether.internal", port8080},
		{"payments.default.aether.internal:8080", port8080},
		{"payments.default.aether.internal:9090", port9090},
		{"PAYMENTS.aether.internal", port8080},
		{"Payments.Aether.Internal:9090", port9090},
		{"payments.aether.internal.", port8080},
		{"payments.aether.internal.:9090", port9090},
		{"payments.aether.internal:5432", "503"},
		{"payments.aether.internal:7777", "503"},
		{"ghost.aether.internal", "503"},
		{"ghost.aether.internal:9090", "503"},
		{"ghost.default.aether.internal", "503"},
		{"payments.ghost.aether.internal:8080", "503"},
		{"evil.com", "404"},
		{"evil.com:9090", "404"},
		{"payments.aether.internal:0", "404"},
		{"payments.aether.internal:08080", "404"},
		{"payments.aether.internal:65536", "404"},
		{"payments.aether.internal:", "404"},
		{"payments.aether.internal:http", "404"},
		{"pay_ments.aether.internal", "404"},
		{"-payments.aether.internal", "404"},
		{"user@payments.aether.internal", "404"},
		{"a.payments.default.aether.internal", "404"},
		{"aether.internal", "404"},
		{"[::1]:8080", "404"},
		{"10.88.0.2:8080", "404"},
	}
	for _, tt := range tests {
		t.Run(tt.authority, func(t *testing.T) {
			for _, which := range []string{"first", "second"} {
				got, err := client.Curl(t.Context(), "-H", "Host: "+tt.authority, "http://payments.aether.internal/")
				if err != nil {
					t.Fatal(err)
				}
				if got.String() != tt.want {
					t.Errorf("%s request: %s, want %s", which, got, tt.want)
				}
			}
		})
	}
	if got := timeoutCounters(t, n); len(got) > 0 {
		t.Errorf("Envoy waited before it answered: %v", got)
	}
	noDefaultPortCluster(t, n)
}

// A reverse proxy calls a service with the Host header that it received. If the proxy's pod has the annotation for
// it, the request goes to the service and port that the proxy dialed. Otherwise it gets a 404. An HTTP/1.0 request
// without a Host goes there from any pod.
func TestReverseProxy(t *testing.T) {
	n := startNode(t, node.Options{})
	addPod(t, n, multiPort("payments-1"))
	client := addClient(t, n, "client")
	proxy := addPod(t, n, node.PodSpec{Name: "proxy", Annotations: map[string]string{
		"endpoint.aether.io/ports": "none", "config.aether.io/host-routing": "destination",
	}})
	waitHealthy(t, n, 8080, 1)
	waitHealthy(t, n, 9090, 1)
	foreign, none := []string{"-H", "Host: shop.example.com"}, []string{"--http1.0", "-H", "Host:"}
	for _, tt := range []struct {
		from *node.Pod
		args []string
		url  string
		want string
	}{
		{proxy, foreign, "http://payments.aether.internal/", "200 payments-1:8080"},
		{proxy, foreign, "http://payments.aether.internal:8080/", "200 payments-1:8080"},
		{proxy, foreign, "http://payments.aether.internal:9090/", "200 payments-1:9090"},
		{proxy, foreign, "http://payments.aether.internal:7777/", "503"},
		{client, foreign, "http://payments.aether.internal:9090/", "404"},
		{client, none, "http://payments.aether.internal:9090/", "200 payments-1:9090"},
	} {
		for _, which := range []string{"first", "second"} {
			got, err := tt.from.Curl(t.Context(), append(slices.Clone(tt.args), tt.url)...)
			if err != nil {
				t.Fatal(err)
			}
			if got.String() != tt.want {
				t.Errorf("%s request, %q to %s: %s, want %s", which, tt.args, tt.url, got, tt.want)
			}
		}
	}
}

// waitRoutes waits until Envoy has routes to payments. A request that comes earlier may
// create a cluster with the default port's explicit name.
func waitRoutes(t *testing.T, n *node.Node) {
	t.Helper()
	wait.Within(t, readyTimeout, func() string {
		routes, err := n.EnvoyAdmin(t.Context(), "/config_dump?resource=dynamic_route_configs")
		if err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(routes, `"payments.aether.internal:8080"`) {
			return "Envoy has no route to payments"
		}
		return ""
	})
}

// noDefaultPortCluster fails the test if Envoy has a cluster with the default port's explicit
// name.
func noDefaultPortCluster(t *testing.T, n *node.Node) {
	t.Helper()
	clusters, err := n.EnvoyAdmin(t.Context(), "/clusters")
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(clusters, "payments.aether.internal::") {
		t.Errorf("Envoy has no cluster of payments:\n%s", clusters)
	}
	if strings.Contains(clusters, "payments.aether.internal:8080::") {
		t.Errorf("Envoy has a cluster with the default port's explicit name:\n%s", clusters)
	}
}

// Only pods that advertise a port get its requests: of two pods of a service, the one without
// 9090 gets no request for 9090, and both get requests for the default port.
func TestPodWithoutThePort(t *testing.T) {
	n := startNode(t, node.Options{})
	addPod(t, n, multiPort("payments-1"))
	// This pod listens on 9090 but does not advertise it.
	addPod(t, n, paymentsPod("payments-2", "8080", "http:8080", "h2:9090"))
	client := addClient(t, n, "client")
	waitHealthy(t, n, 8080, 2)
	waitHealthy(t, n, 9090, 1)
	tests := []struct {
		url  string
		want []string
	}{
		{"http://payments.aether.internal/", []string{"200 payments-1:8080", "200 payments-2:8080"}},
		{"http://payments.aether.internal:8080/", []string{"200 payments-1:8080", "200 payments-2:8080"}},
		{"http://payments.aether.internal:9090/", []string{"200 payments-1:9090"}},
	}
	for _, tt := range tests {
		got, err := client.Get(t.Context(), "-h2", "-n", "200", "-c", "4", "-keepalive=false", tt.url)
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(tt.want, slices.Sorted(maps.Keys(got.Answers))); diff != "" {
			t.Errorf("%s: answers (-want +got):\n%s", tt.url, diff)
		}
	}
}

// A gRPC client that dials service:port reaches that port, and the server receives the client's authority unchanged.
// On a port that no pod serves the client gets Unavailable immediately.
func TestGRPC(t *testing.T) {
	n := startNode(t, node.Options{})
	addPod(t, n, multiPort("payments-1"))
	client := addClient(t, n, "client")
	waitHealthy(t, n, 9090, 1)
	got, err := client.GRPC(t.Context(), "payments.aether.internal:9090")
	if err != nil {
		t.Fatal(err)
	}
	want := answer.GRPC{
		Code: "OK", Health: "SERVING", Pod: "payments-1", Container: "app", Port: 9090,
		Authority: "payments.aether.internal:9090", XFCC: got.XFCC,
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("answer (-want +got):\n%s", diff)
	}
	got, err = client.GRPC(t.Context(), "payments.aether.internal:7777")
	if err != nil {
		t.Fatal(err)
	}
	if got.Code != "Unavailable" {
		t.Errorf("on an unserved port: %+v, want Unavailable", got)
	}
}

// A server receives the protocol of its port: on an http port the client's choice of HTTP/1.1
// or h2c, on an h2 port HTTP/2 whatever the client uses. HTTP upgrades work.
func TestProtocols(t *testing.T) {
	n := startNode(t, node.Options{})
	addPod(t, n, multiPort("payments-1"))
	client := addClient(t, n, "client")
	waitHealthy(t, n, 8080, 1)
	waitHealthy(t, n, 9090, 1)
	tests := []struct {
		name string
		args []string
		want string
	}{
		{name: "http/1.1 to http", args: []string{"http://payments.aether.internal/"}, want: "HTTP/1.1"},
		{name: "h2c to http", args: []string{"--http2-prior-knowledge", "http://payments.aether.internal/"}, want: "HTTP/2.0"},
		{name: "http/1.1 to h2", args: []string{"http://payments.aether.internal:9090/"}, want: "HTTP/2.0"},
		{name: "h2c to h2", args: []string{"--http2-prior-knowledge", "http://payments.aether.internal:9090/"}, want: "HTTP/2.0"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			got, err := client.Curl(t.Context(), tt.args...)
			if err != nil {
				t.Fatal(err)
			}
			if got.Status != 200 || got.Echo.Protocol != tt.want {
				t.Errorf("%s over %s, want 200 over %s", got, got.Echo.Protocol, tt.want)
			}
		})
	}
	t.Run("upgrade", func(t *testing.T) {
		out, err := client.Exec(t.Context(), "timeout", "60", "bash", "-c", `exec 3<>/dev/tcp/payments.aether.internal/80
			printf 'GET / HTTP/1.1\r\nHost: payments.aether.internal\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n' >&3
			while IFS= read -r line <&3; do echo "$line"; [ "$line" = $'\r' ] && break; done
			echo ping >&3; read -r line <&3; echo "$line"`)
		if !strings.HasPrefix(out, "HTTP/1.1 101 ") || !strings.HasSuffix(out, "ping\n") {
			t.Errorf("got %q (%v), want 101 and the echo", out, err)
		}
	})
}

// While a rollout changes a port between http and h2, a pod that declares http never gets HTTP/2 from an HTTP/1.1
// client, even if most pods declare h2. Its application may support only HTTP/1.1.
func TestMixedProtocols(t *testing.T) {
	n := startNode(t, node.Options{})
	addPod(t, n, paymentsPod("payments-1", "8080", "http:8080"))
	addPod(t, n, paymentsPod("payments-2", "8080=h2", "h2:8080"))
	addPod(t, n, paymentsPod("payments-3", "8080=h2", "h2:8080"))
	client := addClient(t, n, "client")
	waitHealthy(t, n, 8080, 3)
	got := map[string]string{}
	wait.For(t, func() string {
		response, err := client.Curl(t.Context(), "http://payments.aether.internal:8080/")
		if err != nil || response.Status != 200 {
			t.Fatalf("%s (%v), want 200", response, err)
		}
		if got[response.Echo.Pod] = response.Echo.Protocol; len(got) < 3 {
			return fmt.Sprintf("not every pod has responded: %v", got)
		}
		return ""
	})
	if diff := cmp.Diff(map[string]string{"payments-1": "HTTP/1.1", "payments-2": "HTTP/2.0", "payments-3": "HTTP/2.0"}, got); diff != "" {
		t.Errorf("protocols (-want +got):\n%s", diff)
	}
}

// Two containers of one pod serve a port each, and requests reach the port's container.
func TestTwoContainers(t *testing.T) {
	n := startNode(t, node.Options{})
	spec := paymentsPod("payments-1", "8080,9090", "http:8080")
	spec.Servers = append(spec.Servers, node.Server{Container: "sidecar", Listen: []string{"http:9090"}})
	addPod(t, n, spec)
	client := addClient(t, n, "client")
	waitHealthy(t, n, 8080, 1)
	waitHealthy(t, n, 9090, 1)
	for port, want := range map[int]string{8080: "app", 9090: "sidecar"} {
		got, err := client.Curl(t.Context(), fmt.Sprintf("http://payments.aether.internal:%d/", port))
		if err != nil {
			t.Fatal(err)
		}
		if got.Echo.Container != want {
			t.Errorf("port %d: %s by container %q, want %q", port, got, got.Echo.Container, want)
		}
	}
}
