package inbound_test

import (
	"encoding/binary"
	"net"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/pod/inbound"
	"github.com/portolan-mesh/portolan/scripts/harness/nettest"
)

// buildMessage returns a DNS header and a label.
func buildMessage(flags, answers uint16, label string) []byte {
	header := make([]byte, 12)
	binary.BigEndian.PutUint16(header[2:], flags)
	binary.BigEndian.PutUint16(header[6:], answers)
	return append(header, label...)
}

const success = 0x8180

// dnsRig is a pod with response sockets, and a UDP socket from which it sends queries.
type dnsRig struct {
	*rig
	family
	socket *inbound.ResponseSocket
	asking *net.UDPConn
}

func newDNSRig(t *testing.T, f family) dnsRig {
	t.Helper()
	r := dnsRig{rig: newOutsideRig(t), family: f}
	sockets, err := inbound.OpenResponseSockets(r.rig.pod.Path)
	if err != nil || len(sockets) != 2 {
		t.Fatalf("%d sockets, error %v", len(sockets), err)
	}
	for _, s := range sockets {
		t.Cleanup(s.Close)
	}
	r.socket, r.asking = sockets[slices.Index(families, f)], listenUDP(t, r.rig.pod, at(f.pod, 40000))
	return r
}

func listenUDP(t *testing.T, in *nettest.Namespace, address netip.AddrPort) (conn *net.UDPConn) {
	t.Helper()
	in.Do(t, func() (err error) {
		conn, err = net.ListenUDP("udp", net.UDPAddrFromAddrPort(address))
		return err
	})
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// send sends a datagram, and waits until it is received.
func send(t *testing.T, from, to *net.UDPConn, message []byte) {
	t.Helper()
	_ = to.SetReadDeadline(time.Now().Add(nettest.Timeout))
	if _, err := from.WriteTo(message, to.LocalAddr()); err != nil {
		t.Fatal(err)
	}
	if _, err := to.Read(make([]byte, 512)); err != nil {
		t.Fatal(err)
	}
}

// exchange sends a query to server, which responds with message.
func (r dnsRig) exchange(server *net.UDPConn, message []byte) {
	r.t.Helper()
	send(r.t, r.asking, server, buildMessage(0x0100, 0, "query"))
	send(r.t, server, r.asking, message)
}

func (r dnsRig) receiveLabels() (labels []string) {
	for {
		message, ok := r.socket.Receive(make([]byte, 512))
		if !ok {
			return labels
		}
		labels = append(labels, string(message[12:]))
	}
}

// The socket gets successful responses with an answer, and no other datagram. The application gets all of them.
func TestResponseSocket(t *testing.T) {
	t.Parallel()
	for _, f := range families {
		r := newDNSRig(t, f)
		nameserver := listenUDP(t, r.rig.client, at(f.client, 53))
		r.exchange(nameserver, buildMessage(success, 1, "first"))
		r.exchange(nameserver, buildMessage(success|3, 1, "NXDOMAIN"))
		r.exchange(nameserver, buildMessage(success, 0, "no data"))
		r.exchange(nameserver, buildMessage(0x0100, 1, "a query"))
		r.exchange(nameserver, []byte("short"))
		r.exchange(listenUDP(t, r.rig.client, at(f.client, 5353)), buildMessage(success, 1, "another port"))
		send(t, listenUDP(t, r.rig.node, at(f.node, 53)), r.asking, buildMessage(success, 1, "nobody asked"))
		r.exchange(nameserver, buildMessage(success, 2, "last"))
		if !r.socket.Await() {
			t.Error("Await returned false for an open socket")
		}
		if got, want := r.receiveLabels(), []string{"first", "last"}; !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", f.pod, got, want)
		}
		r.socket.Close()
		if r.socket.Await() {
			t.Error("Await returned true for a closed socket")
		}
	}
}

// Conntrack ignores a datagram with a wrong checksum, which does not make it a response.
func TestResponseWithWrongChecksum(t *testing.T) {
	t.Parallel()
	r := newDNSRig(t, ipv4)
	var raw *net.IPConn
	r.rig.client.Do(t, func() (err error) {
		raw, err = net.DialIP("ip4:udp", nil, &net.IPAddr{IP: ipv4.pod.AsSlice()})
		return err
	})
	defer raw.Close()
	nameserver, forged := listenUDP(t, r.rig.client, at(ipv4.client, 53)), buildMessage(success, 1, "forged")
	r.exchange(nameserver, buildMessage(success, 1, "first"))
	if _, err := raw.Write(append([]byte{0, 53, 0x12, 0x34, 0, byte(8 + len(forged)), 0xde, 0xad}, forged...)); err != nil {
		t.Fatal(err)
	}
	r.exchange(nameserver, buildMessage(success, 1, "last"))
	if got, want := r.receiveLabels(), []string{"first", "last"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// If nobody reads the socket, lookups still work, and the lost copies are counted.
func TestUnreadResponses(t *testing.T) {
	t.Parallel()
	const lookups = 1000
	for _, f := range families {
		r := newDNSRig(t, f)
		nameserver := listenUDP(t, r.rig.client, at(f.client, 53))
		for range lookups {
			r.exchange(nameserver, buildMessage(success, 1, "response"))
		}
		if dropped, queued := int(r.socket.CountDropped()), len(r.receiveLabels()); dropped == 0 || dropped+queued != lookups {
			t.Errorf("%s: %d copies were dropped and %d queued, want some of %d dropped", f.pod, dropped, queued, lookups)
		}
	}
}
