package node

import (
	"testing"

	"github.com/miekg/dns"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
)

// addResolver adds a pod that uses mesh DNS.
func (n neighbors) addResolver(t *testing.T, namespace, nameserver string) *node.Pod {
	t.Helper()
	p := n.addNamed(t, namespace, node.PodSpec{
		Name: "resolver", Annotations: map[string]string{annotation.KeyPorts: "none"}, ResolvConf: "nameserver " + nameserver + "\n",
	})
	if got, err := p.Lookup(t.Context(), "unknown.aether.internal"); err != nil || got.Rcode != "NXDOMAIN" {
		t.Fatalf("mesh DNS does not serve the pod: %+v, %v", got, err)
	}
	return p
}

// exhaustDNSQueries makes a pod of ops send queries to a nameserver that does not respond, until it gets SERVFAIL. shop
// must still resolve names.
func exhaustDNSQueries(t *testing.T, n neighbors) {
	t.Helper()
	nameserver := n.addNamed(t, ops, servingPod("nameserver"))
	dropArrivals(t, nameserver, "udp dport 53")
	resolver, neighbor := n.addResolver(t, ops, nameserver.IP().String()), n.addResolver(t, shop, node.ResolverIP)
	conn, err := node.Dial(t.Context(), resolver.Netns, "udp", podAddress(nameserver, 53))
	must(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	query, err := new(dns.Msg).SetQuestion(dns.Fqdn(node.OutsideName), dns.TypeA).Pack()
	must(t, err)
	for range 6 {
		// A larger burst would overflow the socket's buffer.
		for range 100 {
			_, err := conn.Write(query)
			must(t, err)
		}
		if got, err := neighbor.Lookup(t.Context(), node.OutsideName); err != nil || got.Rcode != "NOERROR" {
			t.Errorf("shop got %+v, %v", got, err)
		}
	}
}
