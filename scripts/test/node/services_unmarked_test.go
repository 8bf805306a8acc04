package node

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// The tools print the same command for the ports that carry HTTP. It works, and no call fails while marks are applied or undone.
func TestUnmarkedPorts(t *testing.T) {
	c := startServicesCluster(t)
	n, client, server := c.node, c.addBuyer(t), c.addServer(t, "web-1")
	nodetest.AwaitCaptured(t, client, server)
	udp, marked := controlplane.Port("quic", 80, 8080), controlplane.Port("marked", 83, 8080)
	udp.Protocol, marked.AppProtocol = corev1.ProtocolUDP, new("tcp")
	web := c.CreateService(t, shop, "web", corev1.ServiceSpec{Ports: []corev1.ServicePort{
		udp, controlplane.Port("ui", 80, 8080), controlplane.Port("db", 81, 5432), controlplane.Port("rpc", 82, 8080),
		marked, controlplane.Port("tcp-ui", 84, 8080),
	}})
	web.SetEndpoints(t, server)
	awaitService(t, client, web, server)
	awaitHTTP := func(t *testing.T, want bool, ports ...uint16) {
		t.Helper()
		for _, number := range ports {
			awaitIdentity(t, client, web.Address(number), want)
		}
	}
	awaitHTTP(t, false, 83, 84)
	console := startConsole(t, n) + "service?name=shop/web"
	load := []*heldStream{
		route{client, web.Address(80), probeHTTP}.repeat(t), holdHTTP(t, client, web.Address(80)),
		holdTCP(t, client, web.Address(81)), holdGRPC(t, client, web.Address(82)),
	}
	wantAlive(t, load...)

	const command = "kubectl annotate namespace shop config.aether.io/http-ports=web:80,web:82,web:84"
	t.Run("check", func(t *testing.T) {
		awaitProtocolFindings(t, n, `shop: web:80, web:82 and web:84 carry HTTP as raw TCP, .* run `+command)
	})
	t.Run("explain", func(t *testing.T) {
		awaitVerdict(t, n, "shop/client web:80", 0, "connected; the mesh cannot see errors inside raw TCP$")
		answer := nodetest.QueryRegistrar[struct{ Steps []struct{ Notes []string } }](t, n, "explain", "shop/client", "web:80")
		if !strings.Contains(fmt.Sprint(answer), command) {
			t.Errorf("explain lacks the command: %q", answer)
		}
	})
	t.Run("console", func(t *testing.T) {
		awaitPage(t, console, `80→8080 tcp carries HTTP 1/1 .*?/s - - - `, `83→8080 tcp 1/1`)
		awaitPage(t, console, regexp.QuoteMeta(command))
	})

	c.AnnotateNamespace(t, shop, map[string]string{annotation.KeyHTTPPorts: "web:80, *:rpc, 83, 8080, web:99999"})
	awaitHTTP(t, true, 80, 82)
	awaitHTTP(t, false, 83, 84)
	const stillRaw = `shop: ports that are now HTTP still have raw TCP connections.*`
	awaitProtocolFindings(t, n, `.*"web:99999" is not a Service or a port.*`, `shop: "83" .* is marked as raw TCP.*`, `shop: "8080" .* matches no Service port.*`,
		stillRaw, `shop: web:84 carries HTTP .* --overwrite config.aether.io/http-ports='web:80,\*:rpc,83,8080,web:99999,web:84'`)
	wait.Until(t, "the invalid entry has an event", func() bool {
		return strings.Contains(c.Kubectl(t, "get", "events", "-A", "--field-selector=reason=InvalidAnnotation"), "web:99999")
	})
	load = append(load, holdHTTP(t, client, web.Address(80)), holdGRPC(t, client, web.Address(82)))
	wantAlive(t, load...)

	c.Server.Stop(t)
	must(t, n.Registrar.Stop(t.Context()))
	must(t, n.StartRegistrar(t.Context()))
	// Envoy has no cluster for the second ClusterIP, so this call waits until the registrar serves what it stored.
	route{client, web.Addresses(80)[1], probeHTTP}.await(t, server)
	nodetest.AwaitMetric(t, 1, "portolan_destinations")
	awaitHTTP(t, true, 80, 82)
	c.Server.Restart(t)

	c.Kubectl(t, "annotate", "namespace", shop, annotation.KeyHTTPPorts+"-")
	awaitHTTP(t, false, 80, 82)
	wantAlive(t, load...)

	c.runPrinted(t, command)
	awaitHTTP(t, true, 80, 82, 84)
	awaitProtocolFindings(t, n, stillRaw)
	wantAlive(t, load...)
}

// One command marks the ports of all Services of a pod. `reconnect --outdated` then resets the raw connections to them, through a
// ClusterIP or a pod IP and from any namespace, and no others.
func TestMarkAndReconnect(t *testing.T) {
	c := startServicesCluster(t)
	c.CreateNamespace(t, "ops", annotation.KeyServices)
	c.AnnotateNamespace(t, shop, map[string]string{annotation.KeyHTTPPorts: "db:5432"})
	n, client, server := c.node, c.addBuyer(t), c.add(t, "db-0", "http:8080", "h2:9090", "tcp:5432", "http:8081", "http:8082")
	foreign := c.addNamed(t, "ops", servingPod("monitor"))
	nodetest.AwaitCaptured(t, client, server)
	nodetest.AwaitCaptured(t, foreign, server)
	declared := controlplane.Port("raw", 81, 8081)
	declared.AppProtocol = new("tcp")
	c.CreateService(t, shop, "peers", corev1.ServiceSpec{ClusterIP: corev1.ClusterIPNone, Ports: []corev1.ServicePort{
		controlplane.Port("tcp-api", 8080, 8080), controlplane.Port("rpc", 9090, 9090), controlplane.Port("sql", 5432, 5432),
		controlplane.Port("shared", 8081, 8081), controlplane.Port("mixed", 8082, 8082),
	}}).SetEndpoints(t, server)
	api := c.CreateService(t, shop, "api", corev1.ServiceSpec{Ports: []corev1.ServicePort{controlplane.Port("tcp-api", 80, 8080), declared}})
	api.SetEndpoints(t, server)
	route{client, api.Address(80), probeHTTP}.await(t, server)
	route{foreign, api.Address(80), probeHTTP}.await(t, server)
	atPod := func(number uint16) string { return netip.AddrPortFrom(server.IP(), number).String() }
	raw := []*heldStream{holdGRPC(t, client, atPod(9090)), holdGRPC(t, client, atPod(8080)), holdGRPC(t, foreign, api.Address(80))}
	others := []*heldStream{holdTCP(t, client, atPod(5432)), holdGRPC(t, client, atPod(8081)), holdGRPC(t, client, atPod(8082)), holdWebSocket(t, client, atPod(8082), "db")}

	command := awaitProtocolFindings(t, n, `shop: "db:5432" .* matches no Service port.*`,
		`shop: .* run (kubectl annotate namespace shop --overwrite config.aether.io/http-ports=db:5432,api:80,peers:8080,peers:9090)`)[0]
	if answer := nodetest.QueryRegistrar[struct{ Steps []struct{ Notes []string } }](t, n, "explain", "shop/client", atPod(9090)); !strings.Contains(fmt.Sprint(answer), command) {
		t.Errorf("explain lacks the command: %q", answer)
	}
	awaitRegistrarOutput(t, n, "reconnect --outdated -n shop", 0, "^reset 0 outdated")
	c.runPrinted(t, strings.Replace(command, "db:5432,", "", 1))
	awaitProtocolFindings(t, n, `shop: ports that are now HTTP still have raw TCP connections.* reconnect --outdated -n shop`)
	awaitRegistrarOutput(t, n, "reconnect --outdated -n shop --dry-run", 0, "would reset 3 outdated")
	wantAlive(t, slices.Concat(raw, others)...)

	// A connection that sends something else enters the listener for HTTP, and passes.
	other := dialFrom(t, client, atPod(8080))
	_, err := other.Write([]byte{0})
	must(t, err)
	others = append(others, holdGRPC(t, client, atPod(9090)))
	awaitRegistrarOutput(t, n, "reconnect --outdated -n ops --dry-run", 0, "would reset 1 outdated")
	awaitRegistrarOutput(t, n, "reconnect --outdated --only-raw -n shop", 0,
		"ops/monitor - raw TCP to shop/api:80 1 ", "shop/client - raw TCP to pod shop/db-0:9090 1 ", "reset 3 outdated")
	awaitClosed(t, raw...)
	awaitRegistrarOutput(t, n, "reconnect --outdated -A", 0, "^reset 0 outdated")
	wantAlive(t, others...)
	_, err = io.WriteString(other, "\r\n\r\n")
	must(t, err)
	if line, err := bufio.NewReader(other).ReadString('\n'); !strings.Contains(line, "400") {
		t.Errorf("the connection with another protocol got %q (%v), want the server's own response", line, err)
	}
	awaitIdentity(t, client, atPod(8080), true)
	awaitIdentity(t, foreign, api.Address(80), true)
	awaitProtocolFindings(t, n)
}

// A Service that gets a ClusterIP while the registrar is down does not inherit what was observed there. Marking its port could
// break its server.
func TestObservationsOfFormerService(t *testing.T) {
	c := startServicesCluster(t)
	n, client, server := c.node, c.addBuyer(t), c.addServer(t, "server")
	nodetest.AwaitCaptured(t, client, server)
	create := func(name string, target int32, clusterIP string) *controlplane.Service {
		s := c.CreateService(t, shop, name, corev1.ServiceSpec{ClusterIP: clusterIP, Ports: []corev1.ServicePort{controlplane.Port("main", 80, target)}})
		s.SetEndpoints(t, server)
		return s
	}
	web, kept := create("web", 8080, ""), create("kept", 8080, "")
	route{client, web.Address(80), probeHTTP}.await(t, server)
	route{client, kept.Address(80), probeHTTP}.await(t, server)
	awaitProtocolFindings(t, n, `shop: kept:80 and web:80 carry HTTP .*`)

	must(t, n.Registrar.Stop(t.Context()))
	web.Delete(t)
	create("db", 5432, web.Object.Spec.ClusterIP)
	must(t, errors.Join(n.StartRegistrar(t.Context()), n.WaitReady(t.Context())))
	awaitProtocolFindings(t, n, `shop: kept:80 carries HTTP .*`)
}

// runPrinted runs a kubectl command that a tool has printed. A shell splits it, as it would for a user.
func (c *cluster) runPrinted(t *testing.T, command string) {
	t.Helper()
	args, err := exec.CommandContext(t.Context(), "sh", "-c", `printf '%s\n' `+command).Output()
	must(t, err)
	c.Kubectl(t, strings.Split(strings.TrimSpace(string(args)), "\n")[1:]...)
}

// awaitProtocolFindings waits until the check of protocols has exactly these lines, and returns the patterns' groups.
func awaitProtocolFindings(t *testing.T, n *node.Node, patterns ...string) []string {
	t.Helper()
	type result struct {
		Name               string
		Problems, Warnings []string
	}
	want := regexp.MustCompile("^" + strings.Join(patterns, "\n") + "$")
	var match []string
	wait.Within(t, readyTimeout, func() string {
		var lines []string
		for _, r := range nodetest.QueryRegistrar[[]result](t, n, "check") {
			if r.Name == "protocols" {
				lines = slices.Concat(r.Problems, r.Warnings)
			}
		}
		if match = want.FindStringSubmatch(strings.Join(lines, "\n")); match == nil {
			return fmt.Sprintf("check reports %q, want %q", lines, patterns)
		}
		return ""
	})
	return match[1:]
}
