package node

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/scripts/harness/answer"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// In a meshed pod, a mesh name resolves to the service's address, in every spelling and over
// UDP and TCP. An unknown mesh name is NXDOMAIN with a TTL of one second. The pod's resolver
// answers all other names and never receives a query for a mesh name.
func TestDNS(t *testing.T) {
	n := startNode(t, node.Options{})
	addPod(t, n, multiPort("payments-1"))
	client := addClient(t, n, "client")
	waitHealthy(t, n, 8080, 1)
	n.Outside.ForgetQueries()
	lookup := func(args ...string) answer.DNS {
		t.Helper()
		got, err := client.Lookup(t.Context(), args...)
		if err != nil {
			t.Fatal(err)
		}
		return got
	}

	vip := lookup("payments.aether.internal")
	if len(vip.Addresses) != 1 || !netip.MustParsePrefix("198.18.0.0/15").Contains(netip.MustParseAddr(vip.Addresses[0])) {
		t.Fatalf("payments is %+v, want one address of 198.18.0.0/15", vip)
	}
	for _, args := range [][]string{{"payments.default.aether.internal"}, {"Payments.Aether.Internal"}, {"-network", "tcp", "payments.aether.internal"}} {
		if got := lookup(args...); !slices.Equal(got.Addresses, vip.Addresses) {
			t.Errorf("%v is %v, want %v", args, got.Addresses, vip.Addresses)
		}
	}
	vip6 := lookup("-type", "AAAA", "payments.aether.internal")
	if len(vip6.Addresses) != 1 || !netip.MustParsePrefix("fd70:6f72:746f::/64").Contains(netip.MustParseAddr(vip6.Addresses[0])) {
		t.Errorf("payments by AAAA is %+v, want one address of fd70:6f72:746f::/64", vip6)
	}
	for _, name := range []string{"ghost.aether.internal", "payments.ghost.aether.internal", "a.b.c.aether.internal"} {
		if got := lookup(name); got.Rcode != "NXDOMAIN" || got.TTL > 1 {
			t.Errorf("%s: %+v, want NXDOMAIN for 1 s", name, got)
		}
	}
	// A resolver with a search list sends such queries.
	for _, name := range []string{"payments.aether.internal.shop.svc.cluster.local", "ghost.aether.internal.a.test"} {
		if got := lookup(name); got.Rcode != "NXDOMAIN" || got.TTL != 30 {
			t.Errorf("%s: %+v, want NXDOMAIN for 30 s", name, got)
		}
	}
	for _, network := range []string{"udp", "tcp"} {
		want := answer.DNS{Name: node.OutsideName, Type: "A", Rcode: "NOERROR", Addresses: []string{node.WebIP}, TTL: 77}
		if diff := cmp.Diff(want, lookup("-network", network, node.OutsideName)); diff != "" {
			t.Errorf("outside the mesh over %s (-want +got):\n%s", network, diff)
		}
	}
	if got := lookup("unknown.test"); got.Rcode != "NXDOMAIN" || got.TTL != 77 {
		t.Errorf("unknown name outside the mesh: %+v, want the resolver's answer", got)
	}
	for _, name := range n.Outside.Queries() {
		if strings.Contains(name, "aether.internal") {
			t.Errorf("the resolver got a query for %s", name)
		}
	}
	if got, err := client.Curl(t.Context(), "-6", "http://payments.aether.internal:9090/"); err != nil || got.String() != "200 payments-1:9090" {
		t.Errorf("over IPv6: %s (%v)", got, err)
	}
}

// A pod with a custom resolver can resolve mesh hostnames and the hostnames that only this resolver knows. Other pods
// keep their resolvers.
func TestOwnResolver(t *testing.T) {
	n := startNode(t, node.Options{})
	addPod(t, n, multiPort("payments-1"))
	own := addPod(t, n, node.PodSpec{Name: "own", Annotations: map[string]string{"endpoint.aether.io/ports": "none"}, ResolvConf: "nameserver " + node.OtherResolverIP + "\n"})
	client := addClient(t, n, "client")
	waitHealthy(t, n, 8080, 1)
	for _, tc := range []struct {
		pod         *node.Pod
		name, rcode string
	}{
		{own, node.OtherName, "NOERROR"},
		{own, "payments.aether.internal", "NOERROR"},
		{client, node.OtherName, "NXDOMAIN"},
		{client, node.OutsideName, "NOERROR"},
	} {
		if got, err := tc.pod.Lookup(t.Context(), tc.name); err != nil || got.Rcode != tc.rcode {
			t.Errorf("%s in pod %s: %+v (%v), want %s", tc.name, tc.pod.Spec.Name, got, err, tc.rcode)
		}
	}
}

// The server that a pod asks answers, although the runtime has reported another nameserver or none. In that case, the node's
// nameservers answer in place of the pod's gateway, on which no server listens.
func TestAskedNameserver(t *testing.T) {
	n := startNode(t, node.Options{})
	addPod(t, n, multiPort("payments-1"))
	client := addClient(t, n, "client")
	waitHealthy(t, n, 8080, 1)
	unreported := addPod(t, n, node.PodSpec{Name: "unreported", Annotations: map[string]string{"endpoint.aether.io/ports": "none"}, ResolvConf: "options ndots:1\n"})
	gateway := netip.PrefixFrom(client.IP(), 24).Masked().Addr().Next().String()
	for _, tc := range []struct {
		pod                 *node.Pod
		server, name, rcode string
	}{
		{client, node.OtherResolverIP, node.OtherName, "NOERROR"},
		{client, node.OtherResolverIP, "payments.aether.internal", "NOERROR"},
		{client, node.ResolverIP, node.OtherName, "NXDOMAIN"},
		{unreported, node.OtherResolverIP, node.OtherName, "NOERROR"},
		{unreported, node.ResolverIP, node.OtherName, "NXDOMAIN"},
		{unreported, gateway, node.OutsideName, "NOERROR"},
	} {
		conf := filepath.Join(t.TempDir(), "resolv.conf")
		must(t, os.WriteFile(conf, []byte("nameserver "+tc.server+"\n"), 0o644))
		for _, network := range []string{"udp", "tcp"} {
			if got, err := tc.pod.Lookup(t.Context(), "-resolv-conf", conf, "-network", network, tc.name); err != nil || got.Rcode != tc.rcode {
				t.Errorf("%s: %s from %s over %s: %+v (%v), want %s", tc.pod.Spec.Name, tc.name, tc.server, network, got, err, tc.rcode)
			}
		}
	}
}

// The mesh DNS answers a pod's first lookup right after ADD, so that an application that starts immediately gets no
// NXDOMAIN, which it might cache.
func TestDNSFromTheStart(t *testing.T) {
	n := startNode(t, node.Options{})
	addPod(t, n, multiPort("payments-1"))
	waitHealthy(t, n, 8080, 1)
	for i := range 10 {
		client := addClient(t, n, fmt.Sprintf("client-%d", i))
		if got, err := client.Lookup(t.Context(), "payments.aether.internal"); err != nil || got.Rcode != "NOERROR" {
			t.Errorf("%s: %+v (%v), want the service's address", client.Spec.Name, got, err)
		}
	}
}

// Without `registrar run`, all names resolve as before. Without `registrar dns` too, names
// outside the mesh resolve again within 5 s.
func TestDNSWithoutRegistrar(t *testing.T) {
	n := startNode(t, node.Options{})
	addPod(t, n, multiPort("payments-1"))
	client := addClient(t, n, "client")
	waitHealthy(t, n, 8080, 1)
	if err := n.Registrar.Kill(); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{"payments.aether.internal": "NOERROR", "ghost.aether.internal": "NXDOMAIN", node.OutsideName: "NOERROR"} {
		if got, err := client.Lookup(t.Context(), name); err != nil || got.Rcode != want {
			t.Errorf("%s without a registrar: %+v (%v), want %s", name, got, err, want)
		}
	}
	awaitTable(t, client)
	held, heldMesh := holdLookup(t, client, n, node.OutsideName), holdLookup(t, client, n, "payments.aether.internal")
	// The capture's timeout limits the outage, because only `registrar dns` refreshes it.
	if set, err := client.Exec(t.Context(), "nft", "list", "set", "inet", "portolan", "alive"); err != nil || !strings.Contains(set, "timeout 5s") {
		t.Errorf("the capture of lookups is %q (%v), want a timeout of 5 s", set, err)
	}
	asked, askedMesh := len(held.responses(t)), len(heldMesh.responses(t))
	if err := n.DNS.Kill(); err != nil {
		t.Fatal(err)
	}
	wait.Within(t, readyTimeout, func() string {
		got, err := client.Lookup(t.Context(), "-timeout", "500ms", node.OutsideName)
		if err != nil {
			return err.Error()
		}
		if !slices.Equal(got.Addresses, []string{node.WebIP}) {
			return "another answer"
		}
		return ""
	})
	// The mesh DNS may have sent one more response.
	held.awaitRcode(t, asked+1, "NOERROR")
	heldMesh.awaitRcode(t, askedMesh+1, "NXDOMAIN")
	askedMesh = len(heldMesh.responses(t))
	if err := n.StartDNS(t.Context()); err != nil {
		t.Fatal(err)
	}
	// It serves its saved table without `registrar run`.
	wait.Within(t, readyTimeout, func() string {
		got, err := client.Lookup(t.Context(), "-timeout", "500ms", "payments.aether.internal")
		if err != nil {
			return err.Error()
		}
		if got.Rcode != "NOERROR" {
			return "a mesh name is " + got.Rcode
		}
		return ""
	})
	heldMesh.awaitRcode(t, askedMesh, "NOERROR")
}

// awaitTable waits until the saved table contains payments and the pod. The mesh DNS saves
// it at most once a second.
func awaitTable(t *testing.T, p *node.Pod) {
	t.Helper()
	wait.Within(t, readyTimeout, func() string {
		table, err := os.ReadFile("/var/lib/portolan/dns.json")
		if err != nil || !strings.Contains(string(table), "payments") || !strings.Contains(string(table), p.ContainerID) {
			return fmt.Sprintf("the saved table is %s (%v)", table, err)
		}
		return ""
	})
}
