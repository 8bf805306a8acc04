package node

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/plugins/netns"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// A caller's raw TCP connections to a Service are refused while none of its endpoints responds to that caller, and at no
// other time. All cases share one outage, because each takes seconds.
func TestUnreachableService(t *testing.T) {
	c := startServicesCluster(t)
	client, neighbor := c.addBuyer(t), c.add(t, "neighbor")
	first, second, live, outsider := c.addServer(t, "first"), c.addServer(t, "second"), c.addServer(t, "live"), c.addOutsider(t, "outsider")
	single, several, mixed := c.addService(t, "single", first), c.addService(t, "several", first, second), c.addService(t, "mixed", first, outsider)
	partial, web := c.addService(t, "partial", first, second, live), c.addService(t, "web", second)
	sticky := c.CreateService(t, shop, "sticky", corev1.ServiceSpec{Ports: webPorts(), SessionAffinity: corev1.ServiceAffinityClientIP})
	sticky.SetEndpoints(t, first)
	sticky.ProxyWithAffinity(t, first)
	busy, busyQueue := c.addBusyService(t, first)
	for s, pods := range map[*controlplane.Service][]*node.Pod{
		single: {first}, several: {first, second}, mixed: {first, outsider}, partial: {first, second, live}, sticky: {first}, web: {second},
	} {
		awaitService(t, client, s, pods...)
	}

	// Like a NetworkPolicy, the rules block one caller.
	var outages []packetRule
	for _, p := range []*node.Pod{first, second, outsider} {
		rule := fmt.Sprintf("ip saddr %s drop; ip6 saddr %s drop", client.IPs()[0], client.IPs()[1])
		outages = append(outages, addPacketRule(t, p, "outage", "prerouting priority -400", rule))
	}
	// These calls stall before the others do, so a wrong refusal would be there first.
	innocent := []string{partial.Address(81), busy.Address(81)}
	for range 3 {
		for _, address := range innocent {
			dialFrom(t, client, address)
		}
	}
	wait.Until(t, "the registrar probes the busy endpoint", func() bool { return busyQueue.countPackets(t) > 0 })
	var refused []route
	for _, s := range []*controlplane.Service{single, several, mixed, sticky} {
		for _, address := range s.Addresses(81) {
			dialFrom(t, client, address)
			refused = append(refused, route{client, address, probeTCP})
		}
	}
	// At an HTTP port, only raw TCP causes a refusal.
	for s, data := range map[*controlplane.Service]string{web: "GET / HTTP/1.1\r\nHost: web\r\n\r\n", single: "\x16\x03\x01 is not HTTP\r\n\r\n"} {
		_, err := dialFrom(t, client, s.Address(80)).Write([]byte(data))
		must(t, err)
	}
	for _, r := range append(refused, route{address: single.Address(80)}) {
		awaitRefused(t, client, r.address)
	}
	for _, address := range innocent {
		dialFrom(t, client, address)
	}
	awaitService(t, neighbor, single, first)
	checkUnreachableFindings(t, c.node)

	single.SetEndpoints(t, first, live)
	wait.Until(t, "a call reaches the new endpoint", func() bool {
		origin, err := probeTCP(t.Context(), client, single.Address(81))
		return err == nil && origin.Pod == live.Spec.Name
	})
	for _, outage := range outages {
		outage.remove(t)
	}
	for _, r := range refused {
		wait.Until(t, r.address+" works again", func() bool {
			_, err := r.probe(t.Context(), client, r.address)
			return err == nil
		})
	}
}

// addBusyService adds a Service with the given endpoint, and an endpoint outside the mesh whose accept queue is full. The rule
// counts the probes that arrive there.
func (c *cluster) addBusyService(t *testing.T, other *node.Pod) (*controlplane.Service, packetRule) {
	t.Helper()
	busy := c.addEdited(t, servingPod("busy"), func(p *corev1.Pod) { p.Labels = map[string]string{annotation.KeyManaged: "false"} })
	fd, err := netns.Open(busy.Netns, func() (int, error) { return unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0) })
	must(t, err)
	t.Cleanup(func() { _ = unix.Close(fd) })
	must(t, unix.Bind(fd, &unix.SockaddrInet4{Port: 5432}))
	must(t, unix.Listen(fd, 0))
	dialFrom(t, busy, "127.0.0.1:5432")
	return c.addService(t, "busy", other, busy), addPacketRule(t, busy, "probes", "prerouting priority -400", "iif != lo tcp dport 5432 tcp flags == ack counter")
}

func checkUnreachableFindings(t *testing.T, n *node.Node) {
	t.Helper()
	var refused []string
	for _, u := range nodetest.QueryRegistrar[struct {
		Unreachable []struct {
			Pod, Target string
			Port        uint16
		}
	}](t, n, "status").Unreachable {
		refused = append(refused, fmt.Sprintf("%s %s:%d", u.Pod, u.Target, u.Port))
	}
	slices.Sort(refused)
	const want = "shop/client shop/mixed:81, shop/client shop/several:81, shop/client shop/single:80, shop/client shop/single:81, shop/client shop/sticky:81"
	if got := strings.Join(slices.Compact(refused), ", "); got != want {
		t.Errorf("status lists the refusals %s, want %s", got, want)
	}
}
