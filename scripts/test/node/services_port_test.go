package node

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"

	endpointv1alpha1 "github.com/portolan-mesh/portolan/api/endpoint/v1alpha1"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// portModeKey is the key in a record's metadata that states the node's value of services.port.
const portModeKey = "aether.io/services-port"

// After a change of services.port in either direction, running pods are called at the new port, and keep their open
// connections. The value survives a restart without the flag, and check names a node with another value.
func TestServicesPort(t *testing.T) {
	c := startAccessCluster(t, shop)
	client := c.addNamed(t, shop, servingPod("client"))
	var servers []guarded
	var held []*heldStream
	addServer := func(name string) {
		g := c.expose(t, c.addNamed(t, shop, guardedPod(name, nil)), client)
		nodetest.AwaitCaptured(t, client, g.Pod)
		awaitOutcomes(t, g.listMeshAttempts(client), allowAll)
		servers = append(servers, g)
		held = append(held, holdTCP(t, client, g.service.Address(5433)), holdTCP(t, client, podAddress(g.Pod, 5432)))
	}
	restart := func(flag, want string) {
		must(t, c.node.Registrar.Stop(t.Context()))
		c.node.Registrar.SetFlag("--services-port", flag)
		must(t, c.node.StartRegistrar(t.Context()))
		must(t, c.node.WaitReady(t.Context()))
		c.awaitPortMode(t, want)
		for _, g := range servers {
			checkDialedPort(t, client, g, want)
		}
		wantAlive(t, held...)
	}

	addServer("first")
	restart("15009", "15009")
	addServer("second")
	restart("", "15009")
	c.awaitPortFinding(t, "set services.port=15009")
	restart("target", "target")

	// A v0.6.0 registrar can state both. Envoy calls such a pod like any other pod in the mesh.
	for _, value := range []endpointv1alpha1.MetadataValue{"both", "15009"} {
		remote := c.addOutsider(t, "at-"+string(value))
		c.createRemoteRecord(t, client, remote, true, func(r *endpointv1alpha1.ServiceEndpoint) { r.Spec.Metadata[portModeKey] = value })
		nodetest.AwaitCaptured(t, client, remote)
	}
	c.awaitPortFinding(t, "15009 on node2, but target on ")
}

// awaitPortMode waits until all records state a value of services.port.
func (c *cluster) awaitPortMode(t *testing.T, want string) {
	t.Helper()
	wait.Within(t, readyTimeout, func() string {
		got := c.Kubectl(t, "-n", shop, "get", "serviceendpoints", "-o", `jsonpath={range .items[*]}{.spec.metadata.aether\.io/services-port},{end}`)
		if got == "" || strings.ReplaceAll(got, want+",", "") != "" {
			return fmt.Sprintf("the records state %q, want %s in each", got, want)
		}
		return ""
	})
}

// awaitPortFinding waits until check has a problem or a warning with the text.
func (c *cluster) awaitPortFinding(t *testing.T, text string) {
	t.Helper()
	wait.Within(t, readyTimeout, func() string {
		got := fmt.Sprint(nodetest.QueryRegistrar[[]struct{ Problems, Warnings []string }](t, c.node, "check"))
		if !strings.Contains(got, text) {
			return fmt.Sprintf("check reports %s, want %q", got, text)
		}
		return ""
	})
}

// checkDialedPort checks that all calls succeed behind a firewall that blocks the ports of the other value, and that port
// 15009 refuses connections with target.
func checkDialedPort(t *testing.T, client *node.Pod, g guarded, value string) {
	t.Helper()
	blocked := fmt.Sprintf("tcp dport != { %d, %d }", port.MeshInbound, port.ServicesInbound)
	if value == "target" {
		blocked = fmt.Sprint("tcp dport ", port.ServicesInbound)
		wait.Until(t, "port 15009 of "+g.Spec.Name+" refuses connections", func() bool {
			conn, err := node.Dial(t.Context(), "/proc/self/ns/net", "tcp", podAddress(g.Pod, port.ServicesInbound))
			if err == nil {
				_ = conn.Close()
			}
			return errors.Is(err, syscall.ECONNREFUSED)
		})
	}
	firewall := blockConnections(t, g.Pod, blocked, "reject with tcp reset")
	defer firewall.remove(t)
	nodetest.CountArrivals(t, g.Pod)
	awaitOutcomes(t, slices.DeleteFunc(g.listMeshAttempts(client), func(a attempt) bool { return a.name != "" }), allowAll)
	if got := nodetest.ReadArrivals(t, g.Pod); got.Mesh == 0 || got.Plaintext > 0 {
		t.Errorf("with %s, %s got the connections %+v, want only mutual TLS", value, g.Spec.Name, got)
	}
}
