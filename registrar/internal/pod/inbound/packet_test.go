package inbound_test

import (
	"encoding/binary"
	"errors"
	"net"
	"net/netip"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/scripts/harness/nettest"
)

// TCP flags.
const syn, rst, psh, ack, urg, ece, cwr = 0x02, 0x04, 0x08, 0x10, 0x20, 0x40, 0x80

// segment is a TCP packet that a test builds itself.
type segment struct {
	from, to netip.AddrPort
	flags    byte
	token    uint64
	size     int
}

func (s segment) encode() []byte {
	b := make([]byte, 20+s.size)
	binary.BigEndian.PutUint16(b, s.from.Port())
	binary.BigEndian.PutUint16(b[2:], s.to.Port())
	binary.BigEndian.PutUint32(b[8:], uint32(s.token>>16))
	b[12], b[13], b[14] = 5<<4, s.flags, 1
	binary.BigEndian.PutUint16(b[18:], uint16(s.token))
	sum := uint32(unix.IPPROTO_TCP + len(b))
	for word := range slices.Chunk(slices.Concat(s.from.Addr().AsSlice(), s.to.Addr().AsSlice(), b), 2) {
		sum += uint32(binary.BigEndian.Uint16(word))
		sum = sum&0xffff + sum>>16
	}
	binary.BigEndian.PutUint16(b[16:], ^uint16(sum))
	return b
}

// send returns the flags of the answer.
func (s segment) send(t *testing.T, n *nettest.Namespace) byte {
	t.Helper()
	var conn *net.IPConn
	n.Do(t, func() (err error) {
		conn, err = net.ListenIP("ip:6", &net.IPAddr{IP: s.from.Addr().AsSlice()})
		return err
	})
	defer conn.Close()
	_, err := conn.WriteToIP(s.encode(), &net.IPAddr{IP: s.to.Addr().AsSlice()})
	err = errors.Join(err, conn.SetDeadline(time.Now().Add(nettest.Timeout)))
	for answer := make([]byte, 100); err == nil; {
		if _, _, err = conn.ReadFromIP(answer); err == nil && binary.BigEndian.Uint16(answer[2:]) == s.from.Port() {
			return answer[13] & (syn | rst | ack)
		}
	}
	t.Fatalf("%+v: %v", s, err)
	return 0
}

// The filter decides on every SYN that opens a connection on an unfiltered port: with other flags, with data as in TCP
// Fast Open, in fragments, and with a part of the token.
func TestUnusualSYNs(t *testing.T) {
	t.Parallel()
	r := newRig(t, 8080, 9090)
	r.token = 0x123456789abc
	r.apply("8080=none")
	source := uint16(2000)
	for _, f := range families {
		for _, s := range []segment{
			{flags: syn},
			{flags: syn | ece | cwr},
			{flags: syn | psh},
			{flags: syn | urg},
			{flags: syn, size: 100},
			{flags: syn, size: 4000},
			{flags: syn, token: r.token ^ 1},
			{flags: syn, token: r.token ^ 1<<47},
		} {
			for number, want := range map[uint16]byte{8080: rst | ack, 9090: syn | ack} {
				source++
				s.from, s.to = at(f.client, source), at(f.pod, number)
				if got := s.send(t, r.client); got != want {
					t.Errorf("%+v: the answer has flags %#x, want %#x", s, got, want)
				}
			}
		}
	}
}

// An IPv6 extension header before the TCP header does not hide the SYN.
func TestExtensionHeader(t *testing.T) {
	t.Parallel()
	r := newRig(t, 8080, 9090)
	r.apply("8080=none")
	client := caller{in: r.client, setUp: func(fd int) error {
		const padding = "\x00\x00\x01\x04\x00\x00\x00\x00"
		return unix.SetsockoptString(fd, unix.IPPROTO_IPV6, unix.IPV6_DSTOPTS, padding)
	}}
	if client.isAdmitted(t, at(ipv6.pod, 8080)) || !client.isAdmitted(t, at(ipv6.pod, 9090)) {
		t.Error("the rule does not apply")
	}
}

// The node corrects the checksum when it writes the token. A raw socket's packet shows that, because the pod verifies
// its checksum, unlike an offloaded one.
func TestTokenKeepsChecksum(t *testing.T) {
	t.Parallel()
	r := newRig(t, 8080)
	r.apply("*=none")
	for _, f := range families {
		if got := (segment{from: at(f.node, 2000), to: at(f.pod, 8080), flags: syn}).send(t, r.node); got != syn|ack {
			t.Errorf("%s: the answer has flags %#x", f.pod, got)
		}
	}
}
