package applications

import (
	"fmt"
	"path/filepath"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/answer"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// The ports of the reverse proxies, by how they are configured.
const (
	nginxPlain    = 8080 // the default: HTTP/1.0 to the server, with the server's name as Host
	nginxHost     = 8081 // forwards the visitor's Host, and upgrades
	nginxGRPC     = 8082
	nginxUpstream = 8085 // keeps connections; Host is the name of its upstream block
	haproxyPlain  = 8083 // forwards the visitor's Host, HAProxy's default
	haproxyChecks = 8084 // checks the server's health with HTTP/1.0 without a Host
)

// startProxies starts nginx and HAProxy in the pod as proxies for the service web, and waits
// until HAProxy has checked its health.
func startProxies(t *testing.T, p *node.Pod) {
	t.Helper()
	startNginx(t, p, fmt.Sprintf(`
map $http_upgrade $connection_upgrade { default upgrade; '' ''; }
server { listen %d; location / { proxy_pass http://web.aether.internal:8081; } }
server {
	listen %d;
	location / {
		proxy_pass http://web.aether.internal:8081;
		proxy_http_version 1.1;
		proxy_set_header Host $host;
		proxy_set_header Upgrade $http_upgrade;
		proxy_set_header Connection $connection_upgrade;
	}
}
server { listen %d http2; location / { grpc_pass grpc://web.aether.internal:9090; } }
upstream backend { server web.aether.internal:8081; keepalive 4; }
server {
	listen %d;
	location / { proxy_pass http://backend; proxy_http_version 1.1; proxy_set_header Connection ""; }
}
`, nginxPlain, nginxHost, nginxGRPC, nginxUpstream))
	haproxy := startProgram(t, p, "haproxy", "-db", "-f", createFile(t, p, "haproxy.cfg", fmt.Sprintf(`
defaults
	mode http
	log stdout format raw local0
	option log-health-checks
	timeout connect 5s
	timeout check 1m
	timeout client 1m
	timeout server 1m
listen plain
	bind :%d
	server web web.aether.internal:8081
listen checks
	bind :%d
	option httpchk
	server web web.aether.internal:8081 check inter 5s
`, haproxyPlain, haproxyChecks)))
	wait.Output(t, readyTimeout, haproxy.Log, "Health check for server checks/web")
}

// upgradeCommand returns a command that runs testdata/upgrade.py for this address: it requests an upgrade to the
// protocol with the Host shop.example.com, sends a line, and prints the response's status and the line that it
// receives.
func upgradeCommand(t *testing.T, host string, port int, protocol string) []string {
	t.Helper()
	script, err := filepath.Abs("testdata/upgrade.py")
	if err != nil {
		t.Fatal(err)
	}
	return []string{"python3", script, host, fmt.Sprint(port), protocol}
}

// Reverse proxies in a pod forward requests from outside the mesh to a service of the
// mesh, some with the visitor's Host.
func TestReverseProxy(t *testing.T) {
	n := nodetest.Start(t, node.Options{})
	web := addPod(t, n, "web", "8081,9090=h2")
	if _, err := web.Serve(t.Context(), node.Server{Container: "app", Listen: []string{"http:8081", "h2:9090"}}); err != nil {
		t.Fatal(err)
	}
	waitHealthy(t, n, "web", 8081, 9090)
	edge := addPod(t, n, "edge", fmt.Sprint(nginxHost, ",", haproxyPlain), "config.aether.io/host-routing", "destination")
	startProxies(t, edge)
	visitor := addPod(t, n, "visitor", "none", "aether.io/managed", "false")
	ip := edge.IP().String()

	for port, want := range map[int]string{nginxPlain: "web.aether.internal:8081", nginxHost: "shop.example.com", nginxUpstream: "backend", haproxyPlain: "shop.example.com", haproxyChecks: "shop.example.com"} {
		t.Run(fmt.Sprint(port), func(t *testing.T) {
			got, err := visitor.Curl(t.Context(), "-H", "Host: shop.example.com", fmt.Sprintf("http://%s:%d/", ip, port))
			if err != nil || got.String() != "200 web:8081" {
				t.Fatalf("%s (%v), want an answer of web", got, err)
			}
			if got.Echo.Authority != want {
				t.Errorf("the application sees the Host %q, want %q", got.Echo.Authority, want)
			}
		})
	}
	// For callers in the mesh, the Host that the proxy forwards is the proxy's own name.
	client := addPod(t, n, "client", "none")
	waitHealthy(t, n, "edge", nginxHost, haproxyPlain)
	for port, want := range map[int]string{nginxHost: "edge.aether.internal", haproxyPlain: "edge.aether.internal:8083"} {
		t.Run(fmt.Sprint(port, " from the mesh"), func(t *testing.T) {
			got, err := client.Curl(t.Context(), fmt.Sprintf("http://edge.aether.internal:%d/", port))
			if err != nil || got.String() != "200 web:8081" || got.Echo.Authority != want {
				t.Errorf("%s with the Host %q (%v), want an answer of web with %q", got, got.Echo.Authority, err, want)
			}
		})
	}
	t.Run("gRPC", func(t *testing.T) {
		got, err := visitor.GRPC(t.Context(), fmt.Sprintf("%s:%d", ip, nginxGRPC))
		if want := (answer.Origin{Pod: "web", Container: "app", Port: 9090}); err != nil || got.Code != "OK" || got.Origin != want {
			t.Errorf("%+v (%v), want an answer of %v", got, err, want)
		}
	})
	for port, proxy := range map[int]string{nginxHost: "nginx", haproxyPlain: "HAProxy"} {
		for _, protocol := range []string{"websocket", "tcp"} {
			t.Run(fmt.Sprintf("upgrade to %s by %s", protocol, proxy), func(t *testing.T) {
				if got := runProgram(t, visitor, upgradeCommand(t, ip, port, protocol)...); got != "101 hello" {
					t.Errorf("%q", got)
				}
			})
		}
	}
}
