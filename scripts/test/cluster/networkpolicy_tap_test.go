package cluster

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/containernetworking/plugins/pkg/ns"
	"golang.org/x/sys/unix"
)

// A token identifies one call in the packets that carry it in plaintext.
const tokenPrefix, tokenLength = "/token-", 16

// flow stands for all connections from one pod IP to a port of another.
type flow struct {
	from, to string
	port     uint16
}

// nodeTap reads the packets on all links of the nodes. Unlike a capture, it sees the traffic between the pods of one
// node, and traffic that a tunnel carries between the nodes.
type nodeTap struct {
	sockets []int

	mu         sync.Mutex
	buffer     []byte          // guarded by mu
	tokens     map[string]bool // guarded by mu; the tokens that were readable
	handshakes map[flow]bool   // guarded by mu; the flows with a TLS handshake
	err        error           // guarded by mu
}

// startNodeTap reads packets until the test ends. The test fails if the tap misses a packet.
func (c *cluster) startNodeTap(t *testing.T) *nodeTap {
	t.Helper()
	tap := &nodeTap{buffer: make([]byte, 1<<16), tokens: map[string]bool{}, handshakes: map[flow]bool{}}
	for node := 1; node <= nodes; node++ {
		tap.sockets = append(tap.sockets, c.openPacketSocket(t, node))
	}
	var reader sync.WaitGroup
	reader.Go(func() {
		for t.Context().Err() == nil {
			tap.readQueued()
			time.Sleep(pollInterval)
		}
	})
	t.Cleanup(func() {
		reader.Wait()
		for _, socket := range tap.sockets {
			stats, err := unix.GetsockoptTpacketStats(socket, unix.SOL_PACKET, unix.PACKET_STATISTICS)
			if err := errors.Join(tap.err, err); err != nil || stats.Drops > 0 {
				t.Errorf("the tap is incomplete: %+v, %v", stats, err)
			}
		}
	})
	return tap
}

// openPacketSocket returns a socket that receives the packets of a node's links, except for loopback, on which the
// kubelet passes the arguments of kubectl exec.
func (c *cluster) openPacketSocket(t *testing.T, node int) (socket int) {
	t.Helper()
	root, err := c.lab.File(node, "")
	if err != nil {
		t.Fatal(err)
	}
	err = ns.WithNetNSPath(filepath.Join(filepath.Dir(root), "ns/net"), func(ns.NetNS) (err error) {
		socket, err = unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
		return err
	})
	if err != nil {
		t.Fatal(fmt.Errorf("open a packet socket in node%d: %w", node, err))
	}
	t.Cleanup(func() { _ = unix.Close(socket) })
	const loadLinkIndex, loopbackIndex = 0xfffff008, 1 // SKF_AD_OFF + SKF_AD_IFINDEX
	withoutLoopback := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: loadLinkIndex},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: loopbackIndex, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: 0},
		{Code: unix.BPF_RET | unix.BPF_K, K: 1 << 16},
	}
	all := binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, unix.ETH_P_ALL))
	if err := errors.Join(
		unix.SetsockoptSockFprog(socket, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: uint16(len(withoutLoopback)), Filter: &withoutLoopback[0]}),
		unix.SetsockoptInt(socket, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, 64<<20),
		unix.Bind(socket, &unix.SockaddrLinklayer{Protocol: all}),
	); err != nil {
		t.Fatal(err)
	}
	return socket
}

// readQueued records all packets that have been sent so far.
func (n *nodeTap) readQueued() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, socket := range n.sockets {
		for {
			length, err := unix.Read(socket, n.buffer)
			if err != nil {
				if !errors.Is(err, unix.EAGAIN) {
					n.err = err
				}
				break
			}
			if s, ok := parseSegment(n.buffer[:length]); ok {
				n.recordSegment(s)
			}
		}
	}
}

// recordSegment records a segment's token or handshake. The caller holds mu.
func (n *nodeTap) recordSegment(s segment) {
	if _, rest, _ := bytes.Cut(s.payload, []byte(tokenPrefix)); len(rest) >= tokenLength {
		n.tokens[string(rest[:tokenLength])] = true
	}
	if bytes.HasPrefix(s.payload, []byte{22, 3}) {
		n.handshakes[flow{s.from.Addr().String(), s.to.Addr().String(), s.to.Port()}] = true
	}
}

// findTransport returns the transport of a call that got a response. The call may have used a pooled connection, so any
// handshake of its flow counts.
func (n *nodeTap) findTransport(token string, f flow) transport {
	n.mu.Lock()
	defer n.mu.Unlock()
	switch {
	case n.tokens[token]:
		return plaintext
	case n.handshakes[f]:
		return mutualTLS
	default:
		return unexplained
	}
}
