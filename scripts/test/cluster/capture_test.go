package cluster

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
)

// marker is part of the payload of every connection that a capture inspects. The exception is gRPC, which compresses
// its headers, and is recognized by the HTTP/2 preface.
const marker, http2Preface = "payload-marker", "PRI * HTTP/2.0"

// connection is a TCP connection between pods on different nodes.
type connection struct {
	from, to netip.AddrPort
	// marked is set if the SYN had the TTL of the mesh's mutual TLS.
	marked bool
	// handshake is set if the client's first bytes were a TLS handshake record.
	handshake bool
	// readable is set if the marker was seen in either direction.
	readable bool
	// sent is set once the client has sent data.
	sent bool
	// bytes counts the data of both directions.
	bytes int
}

// uses reports whether the packets so far show that the connection uses a transport. A connection that has
// carried no data uses neither.
func (c connection) uses(want transport) bool {
	if want == plaintext {
		return c.readable
	}
	return c.marked && c.handshake && !c.readable
}

// contradicts reports whether the connection cannot use a transport, whatever it carries later.
func (c connection) contradicts(want transport) bool {
	if want == plaintext {
		return c.marked
	}
	return !c.marked || c.readable || c.sent && !c.handshake
}

// capture reads the packets on the link of node1 in the lab's own network namespace, in which the tests run. All
// traffic between the two nodes crosses that link.
type capture struct {
	socket int

	mu     sync.Mutex
	buffer []byte                    // guarded by mu
	opened []connection              // guarded by mu; in the order of their first SYN
	index  map[[2]netip.AddrPort]int // guarded by mu; positions in opened, by client and server
	err    error                     // guarded by mu
}

// startCapture captures until the test ends. The test fails if the capture misses a packet.
func startCapture(t *testing.T) *capture {
	t.Helper()
	link, err := net.InterfaceByName("n1")
	if err != nil {
		t.Fatal(err)
	}
	socket, err := unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Close(socket) })
	// Only a socket for all protocols sees the packets of a bridge port.
	all := binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, unix.ETH_P_ALL))
	if err := errors.Join(
		unix.SetsockoptInt(socket, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, 64<<20),
		unix.Bind(socket, &unix.SockaddrLinklayer{Protocol: all, Ifindex: link.Index}),
	); err != nil {
		t.Fatal(err)
	}
	c := &capture{socket: socket, buffer: make([]byte, 1<<16), index: map[[2]netip.AddrPort]int{}}
	var reader sync.WaitGroup
	reader.Go(func() {
		for t.Context().Err() == nil {
			c.mark()
			time.Sleep(pollInterval)
		}
	})
	t.Cleanup(func() {
		reader.Wait()
		stats, err := unix.GetsockoptTpacketStats(socket, unix.SOL_PACKET, unix.PACKET_STATISTICS)
		if err := errors.Join(c.err, err); err != nil || stats.Drops > 0 {
			t.Errorf("the capture is incomplete: %+v, %v", stats, err)
		}
	})
	return c
}

// mark reads all queued packets, and returns a position that precedes exactly the connections that open later.
func (c *capture) mark() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	for {
		n, err := unix.Read(c.socket, c.buffer)
		if err != nil {
			if !errors.Is(err, unix.EAGAIN) {
				c.err = err
			}
			return len(c.opened)
		}
		if s, ok := parseSegment(unwrapVXLAN(c.buffer[:n])); ok {
			c.recordSegment(s)
		}
	}
}

// recordSegment adds a segment to its connection. The caller holds mu.
func (c *capture) recordSegment(s segment) {
	i, fromClient := c.index[[2]netip.AddrPort{s.from, s.to}]
	switch {
	case s.opens && (!fromClient || c.opened[i].sent): // otherwise it is a retransmission
		c.index[[2]netip.AddrPort{s.from, s.to}] = len(c.opened)
		c.opened = append(c.opened, connection{from: s.from, to: s.to, marked: 161 <= s.ttl && s.ttl <= 192})
		return
	case !fromClient:
		var known bool
		if i, known = c.index[[2]netip.AddrPort{s.to, s.from}]; !known {
			return // the connection is older than the capture
		}
	case !c.opened[i].sent && len(s.payload) > 0:
		c.opened[i].sent, c.opened[i].handshake = true, bytes.HasPrefix(s.payload, []byte{22, 3})
	}
	c.opened[i].bytes += len(s.payload)
	if bytes.Contains(s.payload, []byte(marker)) || bytes.HasPrefix(s.payload, []byte(http2Preface)) {
		c.opened[i].readable = true
	}
}

// listConnections returns the connections from one of the callers to one of the servers that have opened since a mark.
func (c *capture) listConnections(since int, callers, servers []corev1.Pod) []connection {
	c.mark()
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(c.opened[since:]), func(k connection) bool {
		return !containsAddress(callers, k.from.Addr()) || !containsAddress(servers, k.to.Addr())
	})
}

// describeUnreached returns "" if each of the servers has had a connection with this transport from one of the callers
// since a mark. Otherwise it returns a message.
func (c *capture) describeUnreached(since int, callers, servers []corev1.Pod, want transport) string {
	for i := range servers {
		all := c.listConnections(since, callers, servers[i:i+1])
		if !slices.ContainsFunc(all, func(k connection) bool { return k.uses(want) }) {
			return fmt.Sprintf("none of the %d connections to %s uses %s", len(all), servers[i].Name, want)
		}
	}
	return ""
}

// wantOnly fails the test unless the connections since a mark, at least one, all use this transport.
func (c *capture) wantOnly(t *testing.T, since int, callers, servers []corev1.Pod, want transport) {
	t.Helper()
	all := c.listConnections(since, callers, servers)
	if !slices.ContainsFunc(all, func(k connection) bool { return k.uses(want) }) {
		t.Errorf("none of the %d connections between the nodes uses %s", len(all), want)
	}
	wrong := slices.DeleteFunc(slices.Clone(all), func(k connection) bool { return !k.contradicts(want) })
	if len(wrong) > 0 {
		t.Errorf("%d of %d connections between the nodes do not use %s, first from %s to %s", len(wrong), len(all), want, wrong[0].from, wrong[0].to)
	}
	logChecked(t, "all %d new connections between the nodes use %s", len(all), want)
}

func containsAddress(pods []corev1.Pod, address netip.Addr) bool {
	text := address.String()
	for i := range pods {
		if pods[i].Status.PodIP == text {
			return true
		}
	}
	return false
}

// segment is a TCP segment.
type segment struct {
	from, to netip.AddrPort
	// opens is set for a SYN without ACK.
	opens   bool
	ttl     byte
	payload []byte
}

// unwrapVXLAN returns the packet that flannel's VXLAN carries in an IPv4 packet. It returns any other packet unchanged.
func unwrapVXLAN(packet []byte) []byte {
	const ipHeader, udpHeader, vxlanHeader, ethernetHeader, vxlanPort = 20, 8, 8, 14, 8472
	const inner = ipHeader + udpHeader + vxlanHeader + ethernetHeader
	if len(packet) < inner || packet[0] != 4<<4|ipHeader/4 || packet[9] != unix.IPPROTO_UDP || binary.BigEndian.Uint16(packet[ipHeader+2:]) != vxlanPort {
		return packet
	}
	return packet[inner:]
}

// parseSegment parses an IPv4 packet with a TCP segment, and returns false for any other packet.
func parseSegment(packet []byte) (segment, bool) {
	const minHeader, syn, ack = 20, 0x02, 0x10
	if len(packet) < minHeader || packet[0]>>4 != 4 || packet[9] != unix.IPPROTO_TCP {
		return segment{}, false
	}
	tcp := packet[min(len(packet), int(packet[0]&0xf)*4):]
	if len(tcp) < minHeader {
		return segment{}, false
	}
	return segment{
		from:    netip.AddrPortFrom(netip.AddrFrom4([4]byte(packet[12:])), binary.BigEndian.Uint16(tcp)),
		to:      netip.AddrPortFrom(netip.AddrFrom4([4]byte(packet[16:])), binary.BigEndian.Uint16(tcp[2:])),
		opens:   tcp[13]&(syn|ack) == syn,
		ttl:     packet[8],
		payload: tcp[min(len(tcp), int(tcp[12]>>4)*4):],
	}, true
}
