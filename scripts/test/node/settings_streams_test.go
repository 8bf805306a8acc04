package node

import (
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// Streams stay open while the registrar restarts with other settings, and again with the previous ones.
func TestChangedSettingsKeepStreams(t *testing.T) {
	c := startAccessCluster(t, shop)
	client := c.addNamed(t, shop, servingPod("client"))
	server := c.expose(t, c.addNamed(t, shop, guardedPod("server", nil)), client)
	nodetest.AwaitCaptured(t, client, server.Pod)
	awaitOutcomes(t, server.listMeshAttempts(client), allowAll)
	outsider := c.addOutsider(t, "outsider")
	mixed := c.addService(t, "mixed", server.Pod, outsider)
	awaitService(t, client, mixed, server.Pod, outsider)
	relayed, reader := dialEndpoint(t, client, mixed.Addresses(81)[1], server.Pod)
	streams := map[string]*heldStream{
		"through a relay":       holdStream(t, "a raw TCP connection", echoExchange(relayed, reader)),
		"raw TCP to a hostname": holdTCP(t, client, server.virtualIP.String()+":5432"),
		"HTTP to a hostname":    holdWebSocket(t, client, server.virtualIP.String()+":8080", server.meshName),
		"HTTP to a Service":     holdWebSocket(t, client, server.service.Address(8081), "server"),
	}
	c.node.Registrar.AppendArgs("--allow-disruptive-change")
	for _, step := range []struct{ name, flatNamespaces, servicesPort, vipRange string }{
		{"changed", shop, "15009", "100.64.0.0/16"},
		{"restored", "default", "target", "198.18.0.0/15"},
	} {
		must(t, c.node.Registrar.Stop(t.Context()))
		c.node.Registrar.SetFlag("--flat-namespaces", step.flatNamespaces)
		c.node.Registrar.SetFlag("--services-port", step.servicesPort)
		c.node.Registrar.SetFlag("--vip-range", step.vipRange)
		must(t, c.node.StartRegistrar(t.Context()))
		must(t, c.node.WaitReady(t.Context()))
		c.awaitPortMode(t, step.servicesPort)
		// A call to the new VIP shows that Envoy has the new listeners.
		wait.Until(t, "raw TCP works in the range "+step.vipRange, func() bool {
			found, _ := client.Lookup(t.Context(), server.meshName)
			reply, err := client.TCP(t.Context(), server.meshName+":5432", "hello")
			return err == nil && reply.Echo == "hello" && len(found.Addresses) > 0 && strings.HasPrefix(found.Addresses[0], step.vipRange[:4])
		})
		wait.Until(t, "Envoy has closed the connections of the replaced listeners", func() bool {
			stats, err := c.node.EnvoyAdmin(t.Context(), "/stats?filter=^listener_manager.total_.*_(warming|draining)$")
			return err == nil && strings.Count(stats, ": 0\n") == 3
		})
		for name, s := range streams {
			if !t.Run(step.name+"/"+name, s.mustExchange) {
				delete(streams, name)
			}
		}
	}
}
