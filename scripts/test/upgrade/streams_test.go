package upgrade

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/api/annotation"
	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/scripts/harness/meshes"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
	"github.com/portolan-mesh/portolan/scripts/harness/streamtest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// The tests in this file are for v0.6.0, whose Envoy has no module.

// abortPin is the BPF program of the rules with which v0.6.0 resets cut streams.
const abortPin = "/run/portolan/bpf/destinations-aborted-v1"

// streamNode is a node with a client and a server of checked streams.
type streamNode struct {
	*cluster
	streamCaller

	server         *node.Pod
	held, heldHTTP *streamtest.Server
}

func startStreamNode(t *testing.T, release string) *streamNode {
	t.Helper()
	n := &streamNode{cluster: linkPrograms(t, release)}
	n.Node = nodetest.Start(t, node.Options{Bin: n.bin, DrainTime: 6 * time.Second, RegistrarFlags: []string{"--sweep-interval=50ms"}})
	addPod := func(name, ports string) *node.Pod {
		return nodetest.AddPod(t, n.Node, node.PodSpec{
			Name: name, Annotations: map[string]string{annotation.KeyService: name, annotation.KeyPorts: ports, annotation.KeyServices: "true"},
		})
	}
	n.client, n.server = addPod("client", upgradedPort), addPod("payments", streamPorts+","+strconv.Itoa(heldHTTPPort))
	serveStreams(t, n.server.Netns)
	n.held, n.heldHTTP = streamtest.Listen(t, n.server.Netns, heldPort), streamtest.Listen(t, n.server.Netns, heldHTTPPort)
	must(t, n.WaitHealthy(t.Context(), "default/payments", heldPort, 1))
	nodetest.AwaitCaptured(t, n.client, n.server)
	raw, upgraded := net.JoinHostPort(n.server.IP().String(), rawPort), net.JoinHostPort(n.server.IP().String(), upgradedPort)
	n.streamCaller = streamCaller{n.client.Netns, append(listStreamTargets(t, n.client.Client, service), streamTarget{raw, ""}, streamTarget{upgraded, upgraded})}
	n.awaitReachable(t)
	return n
}

// holdStreams opens a raw TCP connection by the mesh hostname, and one by the pod IP.
func (n *streamNode) holdStreams(t *testing.T) (pairs []streamtest.Pair) {
	t.Helper()
	for _, to := range n.targets {
		if host, _, _ := net.SplitHostPort(to.address); to.host == "" {
			pairs = append(pairs, n.held.Connect(t, n.client.Netns, net.JoinHostPort(host, strconv.Itoa(heldPort))))
		}
	}
	return pairs
}

// awaitAbortRules waits until the pin and both pods' tables of v0.6.0 exist, or until none of them exists.
func (n *streamNode) awaitAbortRules(t *testing.T, want bool) {
	t.Helper()
	wait.For(t, func() string {
		_, err := os.Stat(abortPin)
		got := []bool{err == nil}
		for _, p := range []*node.Pod{n.client, n.server} {
			tables, err := p.Exec(t.Context(), "nft", "list", "tables")
			must(t, err)
			got = append(got, strings.Contains(tables, "portolan_aborts"), strings.Contains(tables, "portolan_responses"))
		}
		if slices.Contains(got, !want) {
			return fmt.Sprintf("the pin and the tables exist: %v, want %t", got, want)
		}
		return ""
	})
}

// switchRegistrar replaces the registrar under traffic.
func (n *streamNode) switchRegistrar(t *testing.T, what, release string) {
	t.Helper()
	n.callDuring(t, what, func() {
		n.replaceRegistrar(t, release)
		n.dumpListeners(t) // returns when Envoy has accepted the new listeners
	})
}

// surgeEnvoy starts an Envoy of the installed release under traffic, so that both Envoys call each other. It returns the first.
func (n *streamNode) surgeEnvoy(t *testing.T, what string) *node.Process {
	t.Helper()
	first := n.Envoy
	n.callDuring(t, what, func() {
		_, err := n.SurgeEnvoy(t.Context())
		must(t, err)
	})
	return first
}

func (n *streamNode) dumpConfig(t *testing.T) string {
	t.Helper()
	dump, err := n.EnvoyAdmin(t.Context(), "/config_dump")
	must(t, err)
	return dump
}

// checkResets fails unless both applications of each connection get a reset.
func checkResets(t *testing.T, what string, pairs []streamtest.Pair) {
	t.Helper()
	for _, p := range pairs {
		if client, server := streamtest.Read(p.Client), streamtest.Read(p.Server); client.End != streamtest.Reset || server.End != streamtest.Reset {
			t.Errorf("%s: the client of %s got %v and the server %v, want resets", what, p.Client.RemoteAddr(), client, server)
		}
	}
}

// Raw TCP and WebSocket streams arrive unchanged while a node runs each combination of registrar and Envoy, and while an Envoy
// with the module and one without call each other. Pods keep the rules that reset cut streams until no Envoy needs them, and a
// rollback restores them.
func TestStreamsOverUpgrade(t *testing.T) {
	release := repo.LatestRelease()
	n := startStreamNode(t, release)
	n.switchRegistrar(t, "new registrar, old Envoy", today)
	if strings.Contains(n.dumpConfig(t), `"dynamic_module_config"`) {
		t.Error("the old Envoy was sent a reference to the module")
	}
	held := n.holdStreams(t)
	old := n.surgeEnvoy(t, "new registrar, both Envoys")
	n.awaitAbortRules(t, true)
	must(t, old.Kill())
	checkResets(t, "the old Envoy was killed", held)

	held = n.holdStreams(t)
	n.callDuring(t, "new registrar, new Envoy", func() { n.awaitAbortRules(t, false) })
	for _, p := range held { // they are still open, and only frames can carry this reset
		must(t, errors.Join(p.Client.SetLinger(0), p.Client.Close()))
		if got := streamtest.Read(p.Server); got.End != streamtest.Reset {
			t.Errorf("the client has reset its connection, and the server got %v", got)
		}
	}
	offered := findRawALPN(t, n.dumpConfig(t))

	n.switchRegistrar(t, "old registrar, new Envoy", release)
	n.awaitAbortRules(t, true)
	n.switchRegistrar(t, "the registrar is upgraded after Envoy", today)
	n.switchRegistrar(t, "the registrar is rolled back again", release)
	n.awaitAbortRules(t, true)
	held = n.holdStreams(t)
	must(t, n.surgeEnvoy(t, "old registrar, both Envoys").Kill())
	checkResets(t, "the new Envoy was killed", held)
	n.checkStaleEndpoints(t, offered)
}

// findRawALPN returns the ALPN protocols that the raw TCP clusters in Envoy's configuration offer.
func findRawALPN(t *testing.T, dump string) (protocols []string) {
	t.Helper()
	for _, match := range regexp.MustCompile(`"alpn_protocols": (\[[^]]*\])`).FindAllStringSubmatch(dump, -1) {
		must(t, json.Unmarshal([]byte(match[1]), &protocols))
		if !slices.Contains(protocols, "h2") && !slices.Contains(protocols, "http/1.1") {
			return protocols
		}
	}
	t.Fatal("no raw TCP cluster offers an ALPN protocol")
	return nil
}

// checkStaleEndpoints dials the pods like an Envoy whose endpoint's address now belongs to another service. An HTTP client
// gets a certificate, and then an error response. A raw TCP client must be closed before that, so that it tries another endpoint.
func (n *streamNode) checkStaleEndpoints(t *testing.T, rawALPN []string) {
	t.Helper()
	for _, p := range []*node.Pod{n.client, n.server} { // a pod with one port has another kind of listener
		for want, protocols := range map[bool][]string{true: {"h2"}, false: rawALPN} {
			conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", netip.AddrPortFrom(p.IP(), port.MeshInbound).String())
			must(t, err)
			must(t, conn.SetDeadline(time.Now().Add(waitTimeout)))
			gotCertificate := false
			err = tls.Client(conn, &tls.Config{
				ServerName: "tcp.5432.orders.default", NextProtos: protocols, InsecureSkipVerify: true,
				VerifyConnection: func(tls.ConnectionState) error { gotCertificate = true; return nil },
			}).HandshakeContext(t.Context())
			if _ = conn.Close(); gotCertificate != want {
				t.Errorf("%s, ALPN %q: got a certificate: %t, want %t (%v)", p.Spec.Name, protocols, gotCertificate, want, err)
			}
		}
	}
}

// staleOffer is the owner's service as it was offered before the owner's rollback.
const staleOffer = `
- name: payments.shop
  fqdn: payments.shop.mesh-a.example
  sans: [spiffe://mesh-a.example/ns/shop/sa/payments]
  endpoints: [{address: 203.0.113.10, port: 15443}]
  instances:
  - {id: p8080, protocol: MTLS, metadata: {SNI: 8080.payments.shop.mesh-b.mesh-a.example, PORT: "8080", APP_PROTOCOL: HTTP, FRAMES: "true"}}
  - {id: p5432, protocol: MTLS, metadata: {SNI: 5432.payments.shop.mesh-b.mesh-a.example, PORT: "5432", APP_PROTOCOL: TCP, FRAMES: "true"}}
`

// Streams between a mesh of this release and a mesh of the latest release arrive unchanged, whichever of them calls. They also do
// if the caller wrongly expects frames, as it does of a node in its own mesh that is not upgraded yet.
func TestStreamsWithLatestRelease(t *testing.T) {
	release := repo.LatestRelease()
	for _, tt := range []struct{ name, owner, consumer, offer string }{
		{name: "old client", owner: today, consumer: release},
		{name: "old server", owner: release, consumer: today},
		{name: "old server with a stale offer", owner: release, consumer: today, offer: staleOffer},
	} {
		t.Run(tt.name, func(t *testing.T) {
			p := &meshes.Pair{Owner: startMesh(t, "mesh-a.example", tt.owner), Consumer: startMesh(t, "mesh-b.example", tt.consumer)}
			_, err := meshes.Connect(p.Owner, p.Consumer)
			must(t, err)
			server, err := p.Owner.AddPod(t.Context(), node.PodSpec{
				Name: "payments", Namespace: shop, Annotations: map[string]string{annotation.KeyService: "payments", annotation.KeyPorts: streamPorts},
			})
			must(t, err)
			serveStreams(t, server.Netns())
			client, err := p.Consumer.AddPod(t.Context(), node.PodSpec{Name: "client", Annotations: map[string]string{annotation.KeyPorts: "none"}})
			must(t, err)
			must(t, p.Export(t.Context(), federationv1alpha1.Export{Service: "payments.shop"}))
			importOffer(t, p, tt.offer)
			const hostname = "payments.shop.mesh-a.example"
			must(t, meshes.WaitImported(t.Context(), client.Client, hostname))
			caller := streamCaller{client.Netns(), listStreamTargets(t, client.Client, hostname)}
			caller.awaitReachable(t)
			caller.callDuring(t, tt.name, func() {})
		})
	}
}

// importOffer makes the consumer import this list of services, or the owner's own offers if the list is empty.
func importOffer(t *testing.T, p *meshes.Pair, services string) {
	t.Helper()
	if services == "" {
		must(t, p.Import(t.Context()))
		return
	}
	owner, err := p.Owner.Peer(t.Context())
	must(t, err)
	owner.Addresses, owner.Services = []string{meshes.FirstAddress}, services
	must(t, p.Consumer.Federate(federationv1alpha1.Config{Peers: []federationv1alpha1.Peer{owner}}))
}

// startMesh starts a mesh with the binaries of a release.
func startMesh(t *testing.T, domain, release string) *meshes.Mesh {
	t.Helper()
	bin, source := t.TempDir(), filepath.Join(nodetest.Bin(t), release)
	nodetest.LinkBin(t, bin, map[string]string{"registrar": filepath.Join(source, "registrar"), "portolan": filepath.Join(source, "portolan")})
	m, err := meshes.Start(t.Context(), domain, node.Options{Bin: bin, Envoy: os.Getenv("ENVOY"), RegistrarFlags: []string{"--federation", meshes.FederationFile}})
	must(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			_ = m.DumpLogs(context.Background(), 40)
		}
		must(t, m.Close(context.Background()))
	})
	return m
}
