package node

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/scripts/harness/answer"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// mixedScene is a cluster with a Service that has one endpoint in the mesh and one outside it. Envoy dials the first
// through its relay, except for raw TCP over IPv4.
type mixedScene struct {
	*cluster

	client, member, outsider *node.Pod
	service                  *controlplane.Service
}

// Calls to a Service with endpoints both in and outside the mesh work like calls to any other Service. The subtests share
// a cluster.
func TestMixedService(t *testing.T) {
	c := startServicesCluster(t)
	s := mixedScene{cluster: c, client: c.addBuyer(t), member: c.addServer(t, "member"), outsider: c.addOutsider(t, "outsider")}
	nodetest.AwaitCaptured(t, s.client, s.member)
	nodetest.CountArrivals(t, s.member)
	s.service = c.addService(t, "mixed", s.member, s.outsider)
	awaitService(t, s.client, s.service, s.member, s.outsider)

	t.Run("clients", s.checkClients)
	t.Run("large transfer and half-close", s.checkTransfer)
	t.Run("refusing endpoint", func(t *testing.T) { s.checkRetries(t, "refusing", "reject with tcp reset") })
	t.Run("silent endpoint", func(t *testing.T) { s.checkRetries(t, "silent", "drop") })
	nodetest.WantOnlyMesh(t, s.member)
	t.Run("label", s.checkLabelChanges)
}

// checkClients checks that the endpoint in the mesh sees each client's own identity and address, even if the client is
// that endpoint, and that the metrics count its calls as mutual TLS.
func (s mixedScene) checkClients(t *testing.T) {
	t.Helper()
	identities := map[*node.Pod]string{s.client: buyerIdentity, s.member: "/ns/shop/sa/" + controlplane.PodAccount}
	for i, address := range s.service.Addresses(80) {
		for from := range identities {
			route{from, address, probeHTTP}.await(t, s.member, s.outsider)
			route{from, s.service.Addresses(81)[i], probeTCP}.await(t, s.member, s.outsider)
		}
		for range callsPerPod {
			for from, identity := range identities {
				echo, err := callHTTP(t.Context(), from, address)
				must(t, err)
				wantRemote(t, echo, from.IPs()[i])
				if _, uri, _ := strings.Cut(echo.XFCC, "URI="); strings.Contains(uri, identity) != (echo.Pod == s.member.Spec.Name) {
					t.Fatalf("%s saw %s with the identity %q", echo.Pod, from.Spec.Name, echo.XFCC)
				}
			}
		}
	}
	// Only plaintext has the label mtls.
	all := []string{`reporter="source"`, `destination_service="mixed"`}
	for metric, line := range map[string]string{"portolan_requests_total": "msg=request ", "portolan_connections_total": "msg=connection "} {
		secure, plaintext := strings.Count(s.member.Servers()[0].Log(), line), strings.Count(s.outsider.Servers()[0].Log(), line)
		nodetest.AwaitMetric(t, secure+plaintext, metric, all...)
		nodetest.AwaitMetric(t, secure, metric, `reporter="destination"`, `destination_service="`+controlplane.PodAccount+`"`)
		nodetest.AwaitMetric(t, plaintext, metric, append(all, `mtls="false"`)...)
		if got := nodetest.SumMetric(t, metric, append(all, `mtls="false"`)...); got != float64(plaintext) {
			t.Errorf("%s counts %v plaintext calls, want %d", metric, got, plaintext)
		}
	}
}

// dialEndpoint opens raw TCP connections to a Service until this pod sends its banner.
func dialEndpoint(t *testing.T, from *node.Pod, address string, to *node.Pod) (conn net.Conn, reader *bufio.Reader) {
	t.Helper()
	wait.Until(t, address+" reaches "+to.Spec.Name, func() bool {
		conn = dialFrom(t, from, address)
		reader = bufio.NewReader(conn)
		banner, err := reader.ReadString('\n')
		must(t, err)
		origin, err := answer.ParseBanner(banner)
		must(t, err)
		return origin.Pod == to.Spec.Name
	})
	return conn, reader
}

// checkTransfer checks that a client gets all of its bytes back, even if it closes its side before they have returned.
func (s mixedScene) checkTransfer(t *testing.T) {
	t.Helper()
	// The first size is far more than the buffers hold. Over IPv6, a stream this long can lose its EOF (docs/reference/protocols.md).
	for i, size := range []int{16 << 20, 2 << 20} {
		address, sent := s.service.Addresses(81)[i], make([]byte, size)
		_, _ = rand.NewChaCha8([32]byte{}).Read(sent)
		conn, reader := dialEndpoint(t, s.client, address, s.member)
		must(t, conn.SetDeadline(time.Now().Add(readyTimeout)))
		written := make(chan error, 1)
		go func() {
			_, err := conn.Write(sent)
			if err == nil {
				err = conn.(*net.TCPConn).CloseWrite()
			}
			written <- err
		}()
		if got, err := io.ReadAll(reader); err != nil || !bytes.Equal(got, sent) {
			t.Errorf("%s returned %d of %d bytes (%v)", address, len(got), len(sent), err)
		}
		must(t, <-written)
	}
}

// checkRetries checks that a call goes to the other endpoint if either kind of endpoint is unreachable.
func (s mixedScene) checkRetries(t *testing.T, name, verdict string) {
	t.Helper()
	member, outsider := s.addServer(t, name+"-member"), s.addOutsider(t, name+"-outsider")
	// A new client has no pooled connections.
	client := s.add(t, name+"-client")
	nodetest.AwaitCaptured(t, client, member)
	type outage struct {
		route
		rule packetRule
	}
	var outages []outage
	for faulty, healthy := range map[*node.Pod]*node.Pod{member: s.outsider, outsider: s.member} {
		service := s.addService(t, faulty.Spec.Name, faulty, healthy)
		awaitService(t, s.client, service, faulty, healthy)
		for i, target := range []int{8080, 5432} {
			rule := fmt.Sprintf("ip saddr %s tcp dport %d counter %s", client.IP(), target, verdict)
			outages = append(outages, outage{routesTo(client, service)[i], addPacketRule(t, faulty, fmt.Sprint("port", target), "prerouting priority -400", rule)})
		}
	}
	// The calls of a round are concurrent, because each can wait for Envoy's connect timeout.
	wait.Until(t, "Envoy has tried each unreachable endpoint", func() bool {
		var calls sync.WaitGroup
		for _, o := range outages {
			calls.Go(func() {
				if _, err := o.probe(t.Context(), o.from, o.address); err != nil {
					t.Errorf("a call while %s is unreachable: %v", o.rule.pod.Spec.Name, err)
				}
			})
		}
		calls.Wait()
		outages = slices.DeleteFunc(outages, func(o outage) bool { return o.rule.countPackets(t) > 0 })
		return len(outages) == 0
	})
}

// checkLabelChanges checks that no call fails, and that no application gets TLS, while endpoints or their whole namespace
// leave the mesh and join it again.
func (s mixedScene) checkLabelChanges(t *testing.T) {
	t.Helper()
	first, second := s.addServer(t, "label-1"), s.addServer(t, "label-2")
	single, both := s.addService(t, "single", first), s.addService(t, "both", first, second)
	awaitService(t, s.client, single, first)
	awaitService(t, s.client, both, first, second)
	load := []*heldStream{route{s.client, podAddress(first, 5432), probeTCP}.repeat(t), holdTCP(t, s.client, single.Address(81))}
	for _, service := range []*controlplane.Service{single, both} {
		controlplane.Forward(t, service.Address(80), podAddress(first, 8080))
		controlplane.Forward(t, service.Address(81), podAddress(first, 5432))
		load = append(load, holdHTTP(t, s.client, service.Address(80)))
		for _, r := range routesTo(s.client, service) {
			load = append(load, r.repeat(t))
		}
	}
	const input = "input priority 0" // which sees the translated port
	toEnvoy := addPacketRule(t, first, "envoy", input, fmt.Sprint(clientHello, " tcp dport ", port.ServicesMarked, " counter"))
	var toApplications []packetRule
	for _, p := range []*node.Pod{first, second} {
		toApplications = append(toApplications, addPacketRule(t, p, "application", input, clientHello+" tcp dport { 8080, 5432 } counter"))
	}
	awaitMembers := func(members ...*node.Pod) {
		awaitIdentity(t, s.client, single.Address(80), slices.Contains(members, first))
		wait.Until(t, "exactly the pods in the mesh see an identity", func() bool {
			for range callsPerPod {
				echo, err := callHTTP(t.Context(), s.client, both.Address(80))
				must(t, err)
				if (echo.XFCC != "") != slices.ContainsFunc(members, func(p *node.Pod) bool { return p.Spec.Name == echo.Pod }) {
					return false
				}
			}
			return true
		})
		wantAlive(t, load...)
	}
	label := func(p *node.Pod, value string) {
		s.PatchPod(t, p, fmt.Sprintf(`{"metadata": {"labels": {%q: %s}}}`, annotation.KeyServices, value))
	}

	label(first, `"false"`)
	awaitMembers(second)
	label(first, "null")
	awaitMembers(first, second)
	s.LabelNamespace(t, shop, annotation.KeyServices, "")
	awaitMembers()
	s.LabelNamespace(t, shop, annotation.KeyServices, "true")
	awaitMembers(first, second)

	if toEnvoy.countPackets(t) == 0 {
		t.Error("the test does not detect a TLS handshake")
	}
	for _, rule := range toApplications {
		if got := rule.countPackets(t); got > 0 {
			t.Errorf("the application of %s got %d TLS handshakes", rule.pod.Spec.Name, got)
		}
	}
}
