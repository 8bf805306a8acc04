package node

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/netip"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/containernetworking/plugins/pkg/ns"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
)

// markerTTL is the TTL with which Envoy sends mutual TLS to an application's own port.
const markerTTL = 192

// markerScene is a node with a client in the mesh, and a client outside it whose connections the mesh does not capture.
type markerScene struct {
	node             *node.Node
	client, outsider *node.Pod
}

// The TTL decides whether a connection to an application's port goes to Envoy, and gives no other privilege. The
// subtests share a node.
func TestMarkedConnections(t *testing.T) {
	n := startNode(t, node.Options{RegistrarFlags: []string{nodetest.MetricsFlag}})
	s := markerScene{node: n, client: addServicesPod(t, n, "client"), outsider: addPod(t, n, servingPod("outsider"))}
	t.Run("SNI of another port", s.checkSNIOfAnotherPort)
	t.Run("ports of the mesh", s.checkMeshPorts)
	t.Run("strict pod", s.checkStrictPod)
	t.Run("pod's own redirect", s.checkOwnRedirect)
	t.Run("call to itself", s.checkCallToItself)
	t.Run("Envoy's log", s.checkEnvoyLog)
	t.Run("lost packets and SYN cookies", s.checkHandshakes)
	t.Run("dropped port", s.checkDroppedPort)
	t.Run("plaintext without Envoy", s.checkPlaintextWithoutEnvoy)
}

// addServer adds a pod that serves HTTP on 8080 and 9090, and raw TCP on 5432 and 6379.
func (s markerScene) addServer(t *testing.T, name string) *node.Pod {
	t.Helper()
	p := addServicesPod(t, s.node, name, "http:8080", "http:9090", "tcp:5432", "tcp:6379")
	nodetest.AwaitCaptured(t, s.client, p)
	return p
}

// listPodAddresses returns each of the pod's addresses with a port, IPv4 first.
func listPodAddresses(p *node.Pod, number uint16) (addresses []string) {
	for _, ip := range p.IPs() {
		addresses = append(addresses, netip.AddrPortFrom(ip, number).String())
	}
	return addresses
}

// dialWithTTL connects from the pod with a TTL or hop limit. The connection is closed when the test finishes.
func dialWithTTL(t *testing.T, from *node.Pod, address string, ttl int) (conn net.Conn, err error) {
	t.Helper()
	dialer := net.Dialer{Timeout: readyTimeout, Control: func(network, _ string, raw syscall.RawConn) (err error) {
		level, name := unix.IPPROTO_IP, unix.IP_TTL
		if network == "tcp6" {
			level, name = unix.IPPROTO_IPV6, unix.IPV6_UNICAST_HOPS
		}
		if failure := raw.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), level, name, ttl) }); failure != nil {
			return failure
		}
		return err
	}}
	err = ns.WithNetNSPath(from.Netns, func(ns.NetNS) (err error) {
		conn, err = dialer.DialContext(t.Context(), "tcp", address)
		return err
	})
	if err != nil {
		return nil, err
	}
	t.Cleanup(func() { _ = conn.Close() })
	return conn, conn.SetDeadline(time.Now().Add(readyTimeout))
}

// dialMarked connects from the pod with the marker.
func dialMarked(t *testing.T, from *node.Pod, address string) net.Conn {
	t.Helper()
	conn, err := dialWithTTL(t, from, address, markerTTL)
	must(t, err)
	return conn
}

// wantCertificateRequired checks that Envoy rejects a marked connection without a certificate.
func wantCertificateRequired(t *testing.T, from *node.Pod, to netip.AddrPort) {
	t.Helper()
	conn := tls.Client(dialMarked(t, from, to.String()), &tls.Config{ServerName: fmt.Sprint(to.Port(), ".", to.Addr()), InsecureSkipVerify: true})
	if got, err := io.ReadAll(io.LimitReader(conn, 1)); err == nil || !strings.Contains(err.Error(), "certificate required") {
		t.Errorf("a client without a certificate got %q from %s (%v)", got, to, err)
	}
}

// secureAsClient starts TLS with the certificate of the client in the mesh.
func secureAsClient(t *testing.T, conn net.Conn, sni string) net.Conn {
	t.Helper()
	file := svidFile(t, "spiffe://aether.internal/ns/default/sa/client")
	own, err := tls.LoadX509KeyPair(file, file)
	must(t, err)
	return tls.Client(conn, &tls.Config{Certificates: []tls.Certificate{own}, ServerName: sni, InsecureSkipVerify: true})
}

// checkSNIOfAnotherPort checks that a call reaches the port that a NetworkPolicy has seen, whatever its SNI says.
func (s markerScene) checkSNIOfAnotherPort(t *testing.T) {
	t.Helper()
	server := s.addServer(t, "sni")
	for i, ip := range server.IPs() {
		raw := secureAsClient(t, dialMarked(t, s.outsider, listPodAddresses(server, 5432)[i]), fmt.Sprint("6379.", ip))
		if banner, err := bufio.NewReader(raw).ReadString('\n'); banner != "hello from sni port 5432\n" {
			t.Errorf("raw TCP to %s: %q (%v)", ip, banner, err)
		}
		web := secureAsClient(t, dialMarked(t, s.outsider, listPodAddresses(server, 8080)[i]), fmt.Sprint("9090.http.", ip))
		if got := tryHTTP(t.Context(), web, listPodAddresses(server, 9090)[i]); got != admitted {
			t.Errorf("HTTP to %s: %s", ip, got)
		}
	}
	if log := server.Servers()[0].Log(); strings.Contains(log, "msg=connection port=6379") || strings.Contains(log, "msg=request port=9090") {
		t.Errorf("the port in the SNI was called:\n%s", log)
	}
}

// checkMeshPorts checks that a policy which allows the mesh's own ports opens no other port, even to a client with a certificate.
func (s markerScene) checkMeshPorts(t *testing.T) {
	t.Helper()
	server := s.addServer(t, "mesh-ports")
	for _, ip := range server.IPs() {
		for _, number := range append(port.Reserved(), port.ServicesMarked) {
			for _, ttl := range []int{64, markerTTL} {
				address := netip.AddrPortFrom(ip, number).String()
				conn, err := dialWithTTL(t, s.outsider, address, ttl)
				if err == nil {
					wantNoBytes(t, fmt.Sprint("a client of ", address, " with TTL ", ttl), secureAsClient(t, conn, fmt.Sprint("5432.", ip)))
				} else if got := classifyFailure(err); got != reset && got != closed {
					t.Errorf("connect to %s with TTL %d: %v", address, ttl, err)
				}
			}
		}
	}
	wantNoCalls(t, server)
}

// checkStrictPod checks that the marker does not take a client without a certificate past a strict pod's filter.
func (s markerScene) checkStrictPod(t *testing.T) {
	t.Helper()
	spec := servingPod("strict", "tcp:5432")
	spec.Annotations = map[string]string{annotation.KeyServices: "true", annotation.KeyStrict: "true"}
	server := addPod(t, s.node, spec)
	nodetest.AwaitCaptured(t, s.client, server)
	for _, address := range listPodAddresses(server, 5432) {
		awaitRefused(t, s.outsider, address)
		wantCertificateRequired(t, s.outsider, netip.MustParseAddrPort(address))
		plaintext := dialMarked(t, s.outsider, address)
		_, err := io.WriteString(plaintext, "hello in plaintext\n")
		must(t, err)
		wantNoBytes(t, "a marked plaintext client of "+address, plaintext)
	}
	wantNoCalls(t, server)
	for _, address := range listPodAddresses(server, 5432) {
		route{s.client, address, probeTCP}.want(t, server)
	}
}

// checkOwnRedirect checks that a call to a port that the pod redirects to a sidecar fails instead of bypassing the
// sidecar, and that the sidecar gets no TLS.
func (s markerScene) checkOwnRedirect(t *testing.T) {
	t.Helper()
	server := s.addServer(t, "redirected")
	inPod(t, server, "nft", "table inet own { chain in { type nat hook prerouting priority dstnat; iif != lo tcp dport 5432 redirect to :6379; }; }")
	for _, address := range listPodAddresses(server, 5432) {
		if got, err := probeTCP(t.Context(), s.client, address); err == nil {
			t.Errorf("a call to %s reached %s", address, got)
		}
	}
	// The server accepts in order, so it has logged every earlier connection when this one gets the banner.
	if got, err := probeTCP(t.Context(), s.outsider, podAddress(server, 5432)); err != nil || got.Port != 6379 {
		t.Errorf("plaintext reached %s (%v), want the sidecar", got, err)
	}
	if log := server.Servers()[0].Log(); strings.Count(log, "msg=connection ") != 1 {
		t.Errorf("want only the plaintext connection in:\n%s", log)
	}
	route{s.client, podAddress(server, 8080), probeHTTP}.want(t, server)
}

// checkCallToItself checks that a pod reaches its own addresses, and sees them as the client's.
func (s markerScene) checkCallToItself(t *testing.T) {
	t.Helper()
	p := s.addServer(t, "itself")
	for i, address := range listPodAddresses(p, 8080) {
		echo, err := callHTTP(t.Context(), p, address)
		must(t, err)
		wantRemote(t, echo, p.IPs()[i])
		route{p, listPodAddresses(p, 5432)[i], probeTCP}.want(t, p)
	}
}

// checkEnvoyLog checks that Envoy does not log the other IP family's TTL option for every connection.
func (s markerScene) checkEnvoyLog(t *testing.T) {
	t.Helper()
	server := s.addServer(t, "quiet")
	countLines := func() int { return strings.Count(s.node.Envoy.Log(), "socket option") }
	before := countLines()
	for _, address := range listPodAddresses(server, 5432) {
		route{s.client, address, probeTCP}.want(t, server)
	}
	if got := countLines() - before; got >= callsPerPod {
		t.Errorf("Envoy logged %d lines about socket options:\n%s", got, s.node.Envoy.LogTail(3))
	}
}

// clientHello matches a TLS handshake record after the TCP header and its timestamp option.
const clientHello = "meta l4proto tcp @th,256,16 0x1603"

// packetRule is a rule that a test has added to a pod, in its own table.
type packetRule struct {
	pod   *node.Pod
	table string
}

// addPacketRule adds a rule at a hook, such as "input priority 0". The rule must contain a counter.
func addPacketRule(t *testing.T, p *node.Pod, table, hook, rule string) packetRule {
	t.Helper()
	inPod(t, p, "nft", fmt.Sprintf("table inet %s { chain test { type filter hook %s; %s; }; }", table, hook, rule))
	return packetRule{p, table}
}

// blockConnections treats new connections to a pod as a network plugin's policy engine does, before the pod's own rules.
func blockConnections(t *testing.T, p *node.Pod, match, verdict string) packetRule {
	t.Helper()
	return addPacketRule(t, p, "blocked", "prerouting priority -400", "iif != lo tcp flags & (syn | ack) == syn "+match+" counter "+verdict)
}

func (r packetRule) countPackets(t *testing.T) int {
	t.Helper()
	out, err := r.pod.Exec(t.Context(), "nft", "list table inet "+r.table)
	must(t, err)
	count, err := strconv.Atoi(regexp.MustCompile(`counter packets (\d+)`).FindStringSubmatch(out)[1])
	must(t, err)
	return count
}

func (r packetRule) remove(t *testing.T) {
	t.Helper()
	inPod(t, r.pod, "nft", "delete table inet "+r.table)
}

// checkHandshakes checks that retransmitted packets and SYN cookies have the marker too.
func (s markerScene) checkHandshakes(t *testing.T) {
	t.Helper()
	server := s.addServer(t, "lossy")
	nodetest.CountArrivals(t, server)
	callAfterLoss := func(address string, receiver *node.Pod, flags string) {
		first := "iif != lo tcp flags & (syn | ack) == " + flags + " numgen inc mod 1000000 == 0"
		loss := addPacketRule(t, receiver, "loss", "prerouting priority -400", first+" counter drop")
		defer loss.remove(t)
		if got, err := probeTCP(t.Context(), s.client, address); err != nil || loss.countPackets(t) != 1 {
			t.Errorf("%s after %d lost packets with %s: %s (%v)", address, loss.countPackets(t), flags, got, err)
		}
	}
	callAfterLoss(podAddress(server, 5432), s.client, "syn | ack")
	inPod(t, server, "sh", "-c", "echo 2 > /proc/sys/net/ipv4/tcp_syncookies") // for every SYN
	for _, address := range listPodAddresses(server, 5432) {
		callAfterLoss(address, server, "syn")
	}
	nodetest.WantOnlyMesh(t, server)
}

// checkDroppedPort checks that the mesh refuses a port that does not respond, and no other port of the pod.
func (s markerScene) checkDroppedPort(t *testing.T) {
	t.Helper()
	server := s.addServer(t, "dropping")
	var others []*heldStream
	for _, address := range listPodAddresses(server, 6379) {
		others = append(others, route{s.client, address, probeTCP}.repeat(t))
	}
	policy := blockConnections(t, server, "tcp dport 5432", "drop")
	for _, address := range listPodAddresses(server, 5432) {
		dialFrom(t, s.client, address)
	}
	for _, address := range listPodAddresses(server, 5432) {
		awaitRefused(t, s.client, address)
	}
	wantAlive(t, others...)
	policy.remove(t)
	for _, address := range listPodAddresses(server, 5432) {
		route{s.client, address, probeTCP}.await(t, server)
	}
	wantAlive(t, others...)
}

// checkPlaintextWithoutEnvoy checks that plaintext with the TTL of any operating system does not depend on Envoy.
func (s markerScene) checkPlaintextWithoutEnvoy(t *testing.T) {
	t.Helper()
	server := s.addServer(t, "plaintext")
	must(t, s.node.Envoy.Kill())
	for _, address := range listPodAddresses(server, 5432) {
		for _, ttl := range []int{64, 128, 160, markerTTL + 1, 255} {
			conn, err := dialWithTTL(t, s.outsider, address, ttl)
			must(t, err)
			if banner, err := bufio.NewReader(conn).ReadString('\n'); banner != "hello from plaintext port 5432\n" {
				t.Errorf("%s with TTL %d: %q (%v)", address, ttl, banner, err)
			}
		}
		if _, err := dialWithTTL(t, s.outsider, address, markerTTL); err == nil {
			t.Errorf("%s accepts a marked connection without Envoy", address)
		}
	}
	must(t, s.node.StartEnvoy(t.Context()))
}
