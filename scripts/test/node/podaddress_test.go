package node

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/miekg/dns"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// servingPod returns a pod without annotations that runs these servers.
func servingPod(name string, listen ...string) node.PodSpec {
	spec := node.PodSpec{Name: name}
	if len(listen) > 0 {
		spec.Servers = []node.Server{{Container: "app", Listen: listen}}
	}
	return spec
}

// addServicesPod adds a pod whose only annotation is aether.io/services.
func addServicesPod(t *testing.T, n *node.Node, name string, listen ...string) *node.Pod {
	t.Helper()
	spec := servingPod(name, listen...)
	spec.Annotations = map[string]string{annotation.KeyServices: "true"}
	return addPod(t, n, spec)
}

// A connection to a pod's address uses mutual TLS on any port and in both IP families, and the application sees the
// client's address. Neither a port on loopback nor a client without a certificate gets a connection to the application.
func TestPodAddress(t *testing.T) {
	n := startNode(t, node.Options{RegistrarFlags: []string{nodetest.MetricsFlag}})
	a, b := addServicesPod(t, n, "a"), addServicesPod(t, n, "b", "http:7001", "tcp:7002", "tcp:7003", "tcp:9000,bind=127.0.0.1")
	nodetest.AwaitCaptured(t, a, b)
	nodetest.CountArrivals(t, b)

	if got, err := probeTCP(t.Context(), a, podAddress(b, 9000)); err == nil {
		t.Errorf("a port on loopback responded: %+v", got)
	}
	wantCertificateRequired(t, addPod(t, n, servingPod("outsider")), netip.AddrPortFrom(b.IP(), 7003))

	for i, ip := range b.IPs() {
		echo, err := callHTTP(t.Context(), a, netip.AddrPortFrom(ip, 7001).String())
		must(t, err)
		wantRemote(t, echo, a.IPs()[i])
		if got, err := a.TCP(t.Context(), netip.AddrPortFrom(ip, 7002).String(), "hello"); err != nil || got.Echo != "hello" {
			t.Errorf("raw TCP to %s: %+v (%v)", ip, got, err)
		}
	}
	nodetest.WantOnlyMesh(t, b)
	for _, reporter := range []string{`reporter="source"`, `reporter="destination"`} {
		nodetest.AwaitMetric(t, 2, "portolan_connections_total", reporter, `source_service="a"`, `destination_service="b"`, `port="7002"`, `code="-"`)
	}
	for _, private := range []string{"port=9000", "port=7003"} {
		if log := b.Servers()[0].Log(); strings.Contains(log, "msg=connection "+private) {
			t.Errorf("the application got a connection at %s:\n%s", private, log)
		}
	}
	if got, err := a.Lookup(t.Context(), "b.default.aether.internal"); err != nil || len(got.Addresses) > 0 {
		t.Errorf("a pod with only this annotation has or resolves a mesh name: %+v (%v)", got, err)
	}
}

// Connections to a pod outside the mesh and to the node, and UDP, do not depend on Envoy. Connections to a pod that
// uses the mesh fail while Envoy is down, instead of falling back to plaintext, and work again after its restart.
func TestPodAddressWithoutEnvoy(t *testing.T) {
	n := startNode(t, node.Options{})
	a, b := addServicesPod(t, n, "a"), addServicesPod(t, n, "b", "tcp:7002")
	outside := addPod(t, n, servingPod("outside", "tcp:7002"))
	nodetest.AwaitCaptured(t, a, b)
	nodetest.CountArrivals(t, b)
	meshed := route{a, podAddress(b, 7002), probeTCP}
	captured := holdTCP(t, a, meshed.address)
	untouched := []*heldStream{
		holdTCP(t, a, podAddress(outside, 7002)), route{a, podAddress(outside, 7002), probeTCP}.repeat(t),
		holdHTTP(t, a, node.WebIP+":80"), holdQueries(t, a),
	}

	must(t, n.Envoy.Kill())
	awaitClosed(t, captured)
	wantAlive(t, untouched...)
	if got := meshed.count(t, 3); got[failed] != 3 {
		t.Errorf("calls without Envoy: %v", got)
	}

	must(t, n.StartEnvoy(t.Context()))
	meshed.await(t, b)
	wantAlive(t, untouched...)
	nodetest.WantOnlyMesh(t, b)
}

// holdQueries keeps sending DNS queries over one UDP socket.
func holdQueries(t *testing.T, from *node.Pod) *heldStream {
	t.Helper()
	conn, err := node.Dial(t.Context(), from.Netns, "udp", node.ResolverIP+":53")
	must(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	client := &dns.Client{Timeout: readyTimeout}
	return holdStream(t, "a series of UDP queries", func() error {
		_, _, err := client.ExchangeWithConn(new(dns.Msg).SetQuestion(node.OutsideName+".", dns.TypeA), &dns.Conn{Conn: conn})
		return err
	})
}

// DEL closes a pod's connections in both directions while its application still runs, even without a registrar, so
// that no peer waits for a pod that is gone.
func TestPodAddressDelete(t *testing.T) {
	n := startNode(t, node.Options{})
	client, others := addServicesPod(t, n, "client"), []*node.Pod{addServicesPod(t, n, "other-1"), addServicesPod(t, n, "other-2")}
	first, second := addServicesPod(t, n, "first", "tcp:7002"), addServicesPod(t, n, "second", "tcp:7002")
	nodetest.AwaitCaptured(t, client, first, second)
	holdBoth := func(p *node.Pod) []*heldStream {
		return []*heldStream{holdTCP(t, client, podAddress(p, 7002)), holdTCP(t, client, netip.AddrPortFrom(p.IPs()[1], 7002).String())}
	}
	toFirst, toSecond := holdBoth(first), holdBoth(second)
	for _, p := range others {
		holdTCP(t, p, podAddress(second, 7002))
	}
	deleteClient := func(p *node.Pod) {
		wantConnections(t, second, port.ServicesMarked, p)
		must(t, p.Del(t.Context()))
		wantNoConnections(t, second, port.ServicesMarked, p)
		if tables, err := p.Exec(t.Context(), "nft", "list", "tables"); err != nil || strings.Contains(tables, "portolan_marker") {
			t.Errorf("after DEL, %s has the tables %q (%v)", p.Spec.Name, tables, err)
		}
	}

	must(t, first.Del(t.Context()))
	awaitClosed(t, toFirst...)
	// Without the pod's rules, the application would send to the client's address in plaintext.
	wantNoConnections(t, first, 7002, client)
	deleteClient(others[0])

	must(t, n.Registrar.Kill())
	deleteClient(others[1])
	wantAlive(t, toSecond...)
	must(t, second.Del(t.Context()))
	awaitClosed(t, toSecond...)
	must(t, n.StartRegistrar(t.Context()))
}

// wantNoConnections fails the test if a port of the server has an open connection from the client. It does not wait,
// because keepalive probes would close the connection eventually.
func wantNoConnections(t *testing.T, server *node.Pod, number uint16, client *node.Pod) {
	t.Helper()
	if out := listConnections(t, server, number, client); out != "" {
		t.Errorf("%s still has connections from %s: %s", server.Spec.Name, client.Spec.Name, out)
	}
}

// wantConnections is the opposite of wantNoConnections.
func wantConnections(t *testing.T, server *node.Pod, number uint16, client *node.Pod) {
	t.Helper()
	if listConnections(t, server, number, client) == "" {
		t.Errorf("port %d of %s has no connection from %s", number, server.Spec.Name, client.Spec.Name)
	}
}

func listConnections(t *testing.T, server *node.Pod, number uint16, client *node.Pod) string {
	t.Helper()
	out, err := server.Exec(t.Context(), "ss", "-Htn", "state", "established", "dst", client.IP().String(), fmt.Sprint("sport = :", number))
	must(t, err)
	return out
}

// The registrar restores each part of a pod's network configuration that another program removed.
func TestPodAddressRulesAreRepaired(t *testing.T) {
	n := startNode(t, node.Options{RegistrarFlags: []string{"--sweep-interval=100ms"}})
	a, b := addServicesPod(t, n, "a"), addServicesPod(t, n, "b", "http:7001")
	nodetest.AwaitCaptured(t, a, b)
	const show = `nft list table inet portolan; nft list table inet portolan_marker
		for f in -4 -6; do ip $f rule; ip $f route show table all type local | grep default; done`
	for _, damage := range []string{
		"nft flush ruleset",
		"nft flush chain inet portolan output",
		"nft flush chain inet portolan_marker prerouting",
		"nft flush chain inet portolan_marker source_zone",
		`for f in -4 -6; do ip $f rule del pref $(ip $f rule | awk -F: '/fwmark/ { print $1; exit }'); done`,
		`for f in -4 -6; do ip $f route flush table $(ip $f rule | awk '/fwmark/ { print $NF; exit }'); done`,
	} {
		for _, p := range []*node.Pod{a, b} {
			intact, err := p.Exec(t.Context(), "sh", "-ec", show)
			must(t, err)
			inPod(t, p, "sh", "-ec", damage)
			wait.Within(t, readyTimeout, func() string {
				if got, err := p.Exec(t.Context(), "sh", "-ec", show); err != nil || got != intact {
					return fmt.Sprintf("after %q, %s has\n%s(%v), want\n%s", damage, p.Spec.Name, got, err, intact)
				}
				return ""
			})
		}
		nodetest.CountArrivals(t, b)
		for i, ip := range b.IPs() {
			echo, err := callHTTP(t.Context(), a, netip.AddrPortFrom(ip, 7001).String())
			must(t, err)
			wantRemote(t, echo, a.IPs()[i])
		}
		nodetest.WantOnlyMesh(t, b)
	}
}
