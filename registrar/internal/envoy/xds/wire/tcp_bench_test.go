package wire_test

import (
	"io"
	"net"
	"net/netip"
	"testing"
	"time"

	tcpproxyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/tcp_proxy/v3"
	"google.golang.org/protobuf/proto"
)

const connectionsPerTurn = 8

// tcpPath is a client and the address of a Service whose server echoes.
type tcpPath struct {
	name    string
	client  *meshPod
	address netip.AddrPort
	cpu     time.Duration
}

// open returns a connection that has carried one byte in each direction.
func (p tcpPath) open(b *testing.B) net.Conn {
	b.Helper()
	c := p.client.dialAndSend(b, p.address.String(), "x")
	if _, err := c.Read(make([]byte, 1)); err != nil {
		b.Fatal(err)
	}
	return c
}

// measureTurn returns Envoy's CPU time for connectionsPerTurn short connections.
func (p tcpPath) measureTurn(b *testing.B, m kubeMesh) time.Duration {
	b.Helper()
	before := m.envoy.CPU()
	for range connectionsPerTurn {
		c := p.open(b)
		_, _ = io.WriteString(c, "x") // makes the server close
		_, _ = io.Copy(io.Discard, c)
		_ = c.Close()
	}
	return m.envoy.CPU() - before
}

// Measures where the cost of a raw TCP connection goes: Envoy's CPU time for a new connection, and its heap for an idle
// one. The path "mesh" has both hops, and "no-logs" lacks their metrics, records and reports. The path "plaintext" ends
// at a pod outside the mesh, so it has one hop and no TLS. The paths alternate as in BenchmarkWireWithoutRule.
func BenchmarkWireRawTCP(b *testing.B) {
	const idleConnections = 300
	m := newKubeMesh(b, false, "--concurrency", "1")
	paths := []tcpPath{{name: "mesh"}, {name: "no-logs"}, {name: "plaintext"}}
	for i, p := range paths {
		if m.edit = nil; p.name == "no-logs" {
			m.edit = func(r proto.Message) {
				editConfigs(b, r, func(proxy *tcpproxyv3.TcpProxy) { proxy.AccessLog, proxy.AccessLogOptions = nil, nil })
			}
		}
		server := m.addPlainPod()
		if p.name != "plaintext" {
			server = m.addUnnamedPod(p.name+"-server", p.name)
		}
		server.ServeTCP(b, ":5432", func(c *net.TCPConn) { _, _ = io.CopyN(c, c, 2) })
		paths[i].client, paths[i].address = m.addUnnamedPod(p.name+"-client", "client"), m.clusterIP(byte(i+1), 5432)
		m.setKubePort(paths[i].address, p.name, m.endpointAt(server, 5432))
		_ = paths[i].open(b).Close() // Envoy fetches the cluster
	}
	for b.Loop() {
		for i, p := range paths {
			paths[i].cpu += p.measureTurn(b, m)
		}
	}
	for _, p := range paths {
		b.ReportMetric(float64(p.cpu.Microseconds())/float64(b.N*connectionsPerTurn), p.name+"-us")
		before := m.readHeap()
		for range idleConnections {
			p.open(b) // the benchmark's cleanup closes it
		}
		b.ReportMetric(float64(m.readHeap()-before)/idleConnections/1000, p.name+"-kB")
	}
}
