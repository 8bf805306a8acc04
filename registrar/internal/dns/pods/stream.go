package pods

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"sync"
	"syscall"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/host/conntrack"
)

const (
	// maxConns limits the TCP connections of one pod.
	maxConns = 128
	// maxPipelined limits the concurrent lookups of one connection. The next query is read after a pending
	// query is answered.
	maxPipelined = 32
	// idleTimeout is how long a connection stays open without a new query. It is longer than any lookup, so
	// that no lookup is cut off (RFC 7766, 6.2.3).
	idleTimeout = 10 * time.Second
	// frameTimeout limits each write, and reading the rest of a query after its length prefix.
	frameTimeout = 5 * time.Second
	// minQuery is the size of a header; a shorter message closes the connection.
	minQuery = 12
)

func (s *service) serveTCP(ctx context.Context, l *net.TCPListener) error {
	errs := 0
	for {
		conn, err := l.AcceptTCP()
		if err != nil {
			// EINVAL means that the socket no longer listens.
			if errs++; errors.Is(err, net.ErrClosed) || errors.Is(err, syscall.EINVAL) || errs > maxReadErrors {
				return err
			}
			time.Sleep(readErrorDelay)
			continue
		}
		errs = 0
		if !s.admitConn(conn) {
			s.metrics.refusedConns.Inc()
			_ = conn.Close()
			continue
		}
		s.running.Go(func() {
			s.serveConn(ctx, conn)
			s.closeConn(conn)
		})
	}
}

// admitConn registers conn, or returns false if there is no room for another connection.
func (s *service) admitConn(conn net.Conn) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.conns == nil || len(s.conns) >= maxConns {
		return false
	}
	s.conns[conn] = struct{}{}
	s.metrics.conns.Inc()
	return true
}

func (s *service) closeConn(conn net.Conn) {
	_ = conn.Close()
	s.metrics.conns.Dec()
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.conns, conn)
}

// serveConn answers each query of one connection as soon as its response is ready, in any order (RFC 7766,
// 6.2.1.1). It returns when no more queries arrive and all have been answered.
func (s *service) serveConn(ctx context.Context, conn net.Conn) {
	stream := &streamRelay{client: &frameWriter{conn: conn}}
	slots := make(chan struct{}, maxPipelined)
	q := query{stream: stream, release: func() { <-slots }}
	if tcp, ok := conn.(*net.TCPConn); ok {
		q.received = conntrack.Tuple{From: tcp.RemoteAddr().(*net.TCPAddr).AddrPort(), To: tcp.LocalAddr().(*net.TCPAddr).AddrPort()}
	}
	buf := make([]byte, maxQuery)
	var err error
	for {
		var idleUntil time.Time
		if stream.server == nil {
			idleUntil = time.Now().Add(idleTimeout)
		}
		if q.raw, err = readFrame(conn, buf, idleUntil); err != nil {
			break
		}
		slots <- struct{}{}
		s.handleQuery(ctx, q, func(reply []byte) {
			if err := stream.client.write(reply, time.Now().Add(frameTimeout)); err != nil {
				s.metrics.writeErrors.Inc()
			}
		})
	}
	// Taking every slot waits until every query is answered.
	for range maxPipelined {
		slots <- struct{}{}
	}
	stream.finish(err)
}

// errFrame closes a connection that does not speak DNS.
var errFrame = errors.New("length of a message out of range")

// readFrame reads one message, into buf if it fits. An update can be larger than any query.
func readFrame(conn net.Conn, buf []byte, idleUntil time.Time) ([]byte, error) {
	var length [2]byte
	if err := conn.SetReadDeadline(idleUntil); err != nil {
		return nil, err
	}
	if _, err := io.ReadFull(conn, length[:]); err != nil {
		return nil, err
	}
	n := int(binary.BigEndian.Uint16(length[:]))
	if n < minQuery {
		return nil, errFrame
	}
	if n > len(buf) {
		buf = make([]byte, n)
	}
	if err := conn.SetReadDeadline(time.Now().Add(frameTimeout)); err != nil {
		return nil, err
	}
	_, err := io.ReadFull(conn, buf[:n])
	return buf[:n], err
}

// frameWriter writes complete messages from several goroutines.
type frameWriter struct {
	mu   sync.Mutex
	conn net.Conn
}

// write sends one message of at most 65535 bytes. It closes the connection of a peer that does not read,
// because nothing after a partial message can be parsed.
func (w *frameWriter) write(msg []byte, deadline time.Time) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	frame := make([]byte, 2, 2+len(msg))
	binary.BigEndian.PutUint16(frame, uint16(len(msg)))
	if err := w.conn.SetWriteDeadline(deadline); err != nil {
		return err
	}
	if _, err := w.conn.Write(append(frame, msg...)); err != nil {
		return errors.Join(err, w.conn.Close())
	}
	return nil
}
