package forward

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"net/netip"
	"time"

	"github.com/miekg/dns"
)

const (
	headerSize = 12
	// maxUDPSize is the size of the largest response that is read over UDP, in bytes. It limits the memory of
	// a lookup. Larger responses are fetched over TCP.
	maxUDPSize = 4096
)

// errMismatchedResponse marks a message that does not answer the query.
var errMismatchedResponse = errors.New("response does not match the query")

// queryUpstream sends the query to one resolver.
func (f *Forwarder) queryUpstream(ctx context.Context, server netip.AddrPort, req Request) ([]byte, error) {
	query := append([]byte(nil), req.Query...)
	// Every attempt has its own ID and source port, so a forged response must guess both. crypto/rand.Read
	// never fails.
	_, _ = rand.Read(query[:2])
	if req.TCP {
		return f.queryTCP(ctx, server, query)
	}
	reply, err := f.queryUDP(ctx, server, query)
	if err != nil || !isTruncated(reply) {
		return reply, err
	}
	f.metrics.truncated.Inc()
	ctx, cancel := context.WithTimeout(ctx, f.tryInterval)
	defer cancel()
	if whole, err := f.queryTCP(ctx, server, query); err == nil {
		return whole, nil
	}
	// A truncated response is better than none: the client retries over TCP and then gets the error.
	return reply, nil
}

// probeUpstream checks whether a resolver is slow only for some names. It queries the resolver's own name
// (RFC 4892), which needs no recursion. A refusal also counts as a response.
func (f *Forwarder) probeUpstream(ctx context.Context, server netip.AddrPort, tcp bool) {
	bounded, cancel := context.WithTimeout(ctx, f.tryInterval)
	defer cancel()
	query := new(dns.Msg).SetQuestion("id.server.", dns.TypeTXT)
	query.Question[0].Qclass = dns.ClassCHAOS
	raw, err := query.Pack()
	if err == nil {
		_, err = f.queryUpstream(bounded, server, Request{Query: raw, TCP: tcp})
	}
	if err != nil && ctx.Err() == nil {
		f.health.recordFailure(server)
		return
	}
	f.health.recordSuccess(server) // or ctx was canceled, and later lookups decide
}

func isTruncated(msg []byte) bool { return msg[2]&0x02 != 0 }

// queryUDP sends the query from a new socket. It ignores messages that do not match the query, so that an
// attacker cannot abort a lookup.
func (f *Forwarder) queryUDP(ctx context.Context, server netip.AddrPort, query []byte) ([]byte, error) {
	conn, err := f.dial(ctx, "udp", server)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	stop := failOnDone(ctx, conn)
	defer stop()
	if _, err := conn.Write(query); err != nil {
		return nil, err
	}
	buf := make([]byte, maxUDPSize+1)
	for {
		n, err := conn.Read(buf)
		if err != nil {
			return nil, err
		}
		end, ok := matchResponse(buf[:n], query)
		switch {
		case !ok:
		case n > maxUDPSize:
			return truncateToQuestion(buf, end), nil
		default:
			return buf[:n], nil
		}
	}
}

// truncateToQuestion cuts a response after its question, clears the record counts and sets the TC flag.
func truncateToQuestion(msg []byte, end int) []byte {
	msg[2] |= 0x02
	clear(msg[6:headerSize])
	return msg[:end]
}

// failOnDone makes reads and writes of conn fail when ctx is canceled. The returned function undoes that.
func failOnDone(ctx context.Context, conn net.Conn) func() bool {
	return context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Unix(1, 0)) })
}

// queryTCP sends the query on a new connection. A reused connection would outlast a NetworkPolicy that
// denies it.
func (f *Forwarder) queryTCP(ctx context.Context, server netip.AddrPort, query []byte) ([]byte, error) {
	conn, err := f.dial(ctx, "tcp", server)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	stop := failOnDone(ctx, conn)
	defer stop()
	frame := make([]byte, 2, 2+len(query))
	binary.BigEndian.PutUint16(frame, uint16(len(query)))
	if _, err := conn.Write(append(frame, query...)); err != nil {
		return nil, err
	}
	if _, err := io.ReadFull(conn, frame[:2]); err != nil {
		return nil, err
	}
	reply := make([]byte, binary.BigEndian.Uint16(frame))
	if _, err := io.ReadFull(conn, reply); err != nil {
		return nil, err
	}
	if _, ok := matchResponse(reply, query); !ok {
		return nil, errMismatchedResponse
	}
	return reply, nil
}

// matchResponse reports whether msg is a response with the ID and the question of query. Names are compared
// case-insensitively, because some resolvers normalize them. A refusal may omit the question. It also returns
// the offset after the question.
func matchResponse(msg, query []byte) (end int, ok bool) {
	if len(msg) < headerSize || msg[0] != query[0] || msg[1] != query[1] || msg[2]&0x80 == 0 {
		return 0, false
	}
	switch binary.BigEndian.Uint16(msg[4:]) {
	case 0:
		return headerSize, msg[3]&0xf != dns.RcodeSuccess && msg[3]&0xf != dns.RcodeNameError
	case 1:
	default:
		return 0, false
	}
	end, ok = questionEnd(query)
	if !ok || len(msg) < end {
		return 0, false
	}
	// Case folding affects only the letters of the name: label lengths are below 64, and type and class are
	// compared exactly.
	for i := headerSize; i < end-4; i++ {
		if toLowerASCII(msg[i]) != toLowerASCII(query[i]) {
			return 0, false
		}
	}
	return end, bytes.Equal(msg[end-4:end], query[end-4:end])
}

// questionEnd returns the offset after the first question of a message.
func questionEnd(msg []byte) (int, bool) {
	off := headerSize
	for off < len(msg) && msg[off] != 0 {
		if msg[off] > 63 {
			return 0, false
		}
		off += 1 + int(msg[off])
	}
	off += 1 + 4
	return off, off <= len(msg)
}

func toLowerASCII(c byte) byte {
	if 'A' <= c && c <= 'Z' {
		return c + 'a' - 'A'
	}
	return c
}
