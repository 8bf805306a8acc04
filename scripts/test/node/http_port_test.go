package node

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/netip"
	"regexp"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// HTTP ports pass any method and keep spare connections, and the tools report the calls that such a port rejects or holds.
func TestUnusualCallsToHTTPPorts(t *testing.T) {
	c := startControlPlane(t)
	c.Server.InstallGatewayAPI(t)
	c.CreateNamespace(t, shop, annotation.KeyServices)
	c.startNode(t)
	addNamed := func(name, ports string, listen ...string) *node.Pod {
		spec := servingPod(name, listen...)
		spec.Annotations = map[string]string{annotation.KeyService: name, annotation.KeyPorts: ports}
		return c.addEdited(t, spec, func(*corev1.Pod) {})
	}
	client, server := addNamed("client", "none"), addNamed("vault", "8080", "http:8080", "tcp:5432")
	nodetest.AwaitCaptured(t, client, server)
	db := c.CreateService(t, shop, "db", corev1.ServiceSpec{Ports: []corev1.ServicePort{controlplane.Port("http", 80, 5432)}})
	db.SetEndpoints(t, server)
	web := c.addService(t, "web", server)
	awaitService(t, client, web, server)
	const hostname = "vault.shop.aether.internal:8080"
	awaitVerdict(t, c.node, "shop/client "+hostname, 0, "reaches")
	awaitVerdict(t, c.node, "shop/client "+db.Address(80), 0, "reaches")
	podAddress := netip.AddrPortFrom(server.IP(), 8080).String()
	// These connections stay silent while the other subtests run, for as long as a client's pause between bursts of requests.
	old := addNamed("old", "8080", "http:8080")
	canary := c.addService(t, "canary", old)
	c.ApplyRoute(t, controlplane.Route{Namespace: shop, Name: "canary", Parent: controlplane.ServiceRef("canary", 80)},
		controlplane.Backends(controlplane.ServiceRef("web", 80)))
	routed := httpCall{from: client, address: canary.Address(80), path: "/"}
	wait.Until(t, "the route applies", func() bool { return routed.dialEach(t)() == "vault:8080" })
	spare, unused := routed.openOnce(t), dialAndWrite(t, client, routed.address, "")
	waiting, pause := dialAndWrite(t, client, db.Address(80), ""), time.NewTimer(18*time.Second)

	t.Run("custom method", func(t *testing.T) {
		for _, address := range []string{web.Address(80), hostname, podAddress} {
			if got, err := client.Curl(t.Context(), "-X", "LIST", "http://"+address+"/"); err != nil || got.Echo.XFCC == "" {
				t.Errorf("LIST to %s: %s, %v", address, got, err)
			}
		}
	})
	t.Run("latency buckets", func(t *testing.T) {
		for bound := range strings.FieldsSeq("0.0005 0.001 0.005 0.01 0.025 0.05 0.1 0.25 0.5 0.7 0.85 1 2.5 5 10 30 60 300 600 1800 3600") {
			wait.Until(t, "the bound "+bound, func() bool {
				return regexp.MustCompile(`"seconds": ?` + bound + ",").Match(nodetest.QueryRegistrar[json.RawMessage](t, c.node, "console", "--node"))
			})
		}
	})
	t.Run("CONNECT", func(t *testing.T) {
		const rejected = "the mesh rejected CONNECT or an unsupported upgrade"
		console := startConsole(t, c.node)
		awaitPage(t, console, "shop/web")
		connect := func(address string) {
			_, _ = client.Curl(t.Context(), "-X", "CONNECT", "--request-target", "example.test:443", "http://"+address)
		}
		for _, tc := range []struct{ address, fix string }{{web.Address(80), "set appProtocol: tcp"}, {hostname, "write 8080=tcp"}, {podAddress, "write 8080=tcp"}} {
			wait.Within(t, readyTimeout, func() string {
				connect(tc.address)
				return describeWrongVerdict(t, c.node, "shop/client "+tc.address, 2, rejected+": "+tc.fix)
			})
		}
		awaitFinding(t, c.node, "shop/web port 80: "+rejected)
		nodetest.AwaitMetric(t, 1, "portolan_failed_requests_total", `reporter="source"`, `destination_service="web"`, `port="80"`, `code="404"`)
		awaitPage(t, console, "→ shop/web:80 [^→]*"+rejected)
	})
	<-pause.C
	t.Run("spare connections", func(t *testing.T) {
		if got := spare(); got != "vault:8080" {
			t.Errorf("the first request of a spare connection got %q, want the route's backend", got)
		}
		must(t, unused.(*net.TCPConn).CloseWrite())
		must(t, unused.SetDeadline(time.Now().Add(readyTimeout)))
		_, err := io.ReadAll(unused)
		must(t, err)
	})
	t.Run("server sends first", func(t *testing.T) {
		must(t, waiting.Close())
		const delayed = "never reached the server, .* set appProtocol: tcp on the Service's port"
		awaitVerdict(t, c.node, "shop/client "+db.Address(80), 2, "the last call "+delayed)
		awaitFinding(t, c.node, "FAILED: shop/db port 80: calls "+delayed)
		nodetest.AwaitMetric(t, 1, "portolan_delayed_connections_total", `destination_service="db"`)
		// Envoy counted the unused spare connection earlier.
		for _, name := range []string{"delayed", "failed", "refused"} {
			if n := nodetest.SumMetric(t, "portolan_"+name+"_connections_total", `destination_service="canary"`); n != 0 {
				t.Errorf("%v spare connections count as %s", n, name)
			}
		}

		_, err := dialAndWrite(t, client, db.Address(80), "\x00not HTTP\n").Read(make([]byte, 1))
		must(t, err)
		awaitVerdict(t, c.node, "shop/client "+db.Address(80), 0, "the last call connected")

		db.Patch(t, `{"spec": {"ports": [{"name": "http", "port": 80, "targetPort": 5432, "appProtocol": "tcp"}]}}`)
		wait.Within(t, readyTimeout, func() string {
			if got, err := client.TCP(t.Context(), "-timeout", "1s", db.Address(80)); err != nil || got.Banner == "" {
				return fmt.Sprintf("with appProtocol: tcp, got %+v, %v", got, err)
			}
			return ""
		})
	})
}

// dialAndWrite opens a connection that is closed when the test ends, and sends the text.
func dialAndWrite(t *testing.T, from *node.Pod, address, text string) net.Conn {
	t.Helper()
	conn, err := node.Dial(t.Context(), from.Netns, "tcp", address)
	must(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	must(t, conn.SetDeadline(time.Now().Add(readyTimeout)))
	_, err = io.WriteString(conn, text)
	must(t, err)
	return conn
}
