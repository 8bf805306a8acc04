package pods

import (
	"bytes"
	"context"
	"errors"
	"net"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/registrar/internal/dns/forward"
	"github.com/portolan-mesh/portolan/registrar/internal/dns/responder"
	"github.com/portolan-mesh/portolan/registrar/internal/dns/table"
	"github.com/portolan-mesh/portolan/registrar/internal/host/conntrack"
)

// relayTimeout is how long a relayed datagram waits for its response. Recursive resolvers such as BIND give up by then.
const relayTimeout = 10 * time.Second

// relay passes a pod's messages to the servers that it has asked. Unlike the forwarder, it changes no byte, repeats nothing and
// invents no response, so the client retries and fails as it does without the mesh.
type relay struct {
	origins *originFinder
	dialer  *dialer
	zone    *zone
	// share is not the forwarder's, so that a server that never responds cannot block the pod's own nameservers.
	share *forward.Share
}

// chooseServer returns the client and the server of a message that must be relayed. A resolver asks its first nameserver on
// behalf of all, so the forwarder gets those queries. Any other server is chosen on purpose.
func (r *relay) chooseServer(pod table.Pod, q query, d responder.Decision) (origin conntrack.Tuple, ok bool) {
	if !pod.Relays || d.IsForMesh || d.Outcome == responder.Dropped {
		return origin, false
	}
	protocol := uint8(unix.IPPROTO_UDP)
	if q.stream != nil {
		protocol = unix.IPPROTO_TCP
	}
	origin, ok = r.origins.find(protocol, q.received)
	isDefault := slices.Index(pod.Upstreams, origin.To) == 0 || slices.Contains(pod.Substituted, origin.To)
	return origin, ok && (!isDefault || !d.SuitsAnyResolver())
}

// dial connects from the client's address. It never falls back to the node, because the pod chooses the server, and would
// bypass its NetworkPolicies.
func (r *relay) dial(network string, origin conntrack.Tuple) (net.Conn, error) {
	r.zone.isReady() // programs the zone if the kernel has zones
	return r.dialer.dialFrom(network, origin.From.Addr(), origin.To)
}

// relayDatagram sends a message to the server from a separate goroutine. It drops the message if too many are waiting.
func (s *service) relayDatagram(ctx context.Context, namespace string, origin conntrack.Tuple, message []byte, reply func([]byte)) {
	if !s.relay.share.TryAcquire(namespace) {
		s.metrics.overload.Inc()
		return
	}
	s.running.Go(func() {
		defer s.relay.share.Release()
		response, err := s.relay.exchangeDatagram(ctx, origin, message)
		if err != nil {
			s.metrics.writeErrors.Inc()
		}
		sendReply(reply, response)
	})
}

// exchangeDatagram returns the server's response, or nil if there is none. It passes an ICMP error on to the client.
func (r *relay) exchangeDatagram(ctx context.Context, origin conntrack.Tuple, query []byte) ([]byte, error) {
	conn, err := r.dial("udp", origin)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	_ = conn.SetDeadline(time.Now().Add(relayTimeout))
	_, err = conn.Write(query)
	for err == nil {
		var response []byte
		if response, err = readDatagram(conn.(*net.UDPConn)); bytes.HasPrefix(response, query[:2]) {
			return response, nil
		}
	}
	if errors.Is(err, os.ErrDeadlineExceeded) || errors.Is(err, net.ErrClosed) {
		return nil, nil
	}
	return nil, r.dialer.sendUnreachable(origin, errors.Is(err, unix.ECONNREFUSED))
}

// readDatagram allocates only when the datagram has arrived, because thousands of queries can wait for up to 64 KiB each.
func readDatagram(conn *net.UDPConn) (datagram []byte, err error) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return nil, err
	}
	var size int
	var peekErr error
	err = raw.Read(func(fd uintptr) bool {
		size, _, peekErr = unix.Recvfrom(int(fd), nil, unix.MSG_PEEK|unix.MSG_TRUNC)
		return !errors.Is(peekErr, unix.EAGAIN)
	})
	if err != nil || peekErr != nil {
		return nil, errors.Join(err, peekErr)
	}
	datagram = make([]byte, size+1) // Read consumes nothing if the buffer is empty
	size, err = conn.Read(datagram)
	return datagram[:size], err
}
