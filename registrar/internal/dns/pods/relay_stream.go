package pods

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"sync/atomic"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/host/conntrack"
)

// streamRelay joins a client's TCP connection to one connection to the server that it has asked. The server can send any number
// of messages, as in a zone transfer, and decides when an idle connection closes.
type streamRelay struct {
	client *frameWriter
	// server is nil until the first message is relayed. done is closed when the server's last message has been passed on.
	server *frameWriter
	done   chan struct{}
	// isEnding is set once the client has sent everything.
	isEnding atomic.Bool
}

// relayMessage sends a message to the server. Only the goroutine that reads the client may call it. A failure resets the
// client's connection, whose handshake could not wait for the server.
func (s *service) relayMessage(ctx context.Context, r *streamRelay, origin conntrack.Tuple, message []byte) {
	var err error
	if r.server == nil {
		err = s.connectRelay(ctx, r, origin, message)
	} else {
		err = r.server.write(message, time.Now().Add(relayTimeout))
	}
	if err != nil {
		resetConn(r.client.conn)
	}
}

// connectRelay sends the first message, and only then starts to read. A reader would take a refused connection for a closed
// one if the write has consumed the socket's error.
func (s *service) connectRelay(ctx context.Context, r *streamRelay, origin conntrack.Tuple, message []byte) error {
	conn, err := s.relay.dial("tcp", origin)
	if err != nil {
		return err
	}
	server, stop := &frameWriter{conn: conn}, context.AfterFunc(ctx, func() { _ = conn.Close() })
	if err := server.write(message, time.Now().Add(relayTimeout)); err != nil { // closes conn
		stop()
		return err
	}
	r.server, r.done = server, make(chan struct{})
	s.streams.Add(1)
	s.running.Go(func() {
		defer s.streams.Add(-1)
		defer stop()
		r.passResponses()
	})
	return nil
}

// passResponses copies whole messages, because mesh DNS writes its own responses to the same connection.
func (r *streamRelay) passResponses() {
	defer close(r.done)
	defer r.server.conn.Close()
	for {
		message, err := r.readResponse()
		if errors.Is(err, io.EOF) {
			_ = r.client.conn.Close()
			return
		}
		// A client may pause during a transfer, so the write has no deadline.
		if err != nil || r.client.write(message, time.Time{}) != nil {
			resetConn(r.client.conn)
			return
		}
	}
}

func (r *streamRelay) readResponse() ([]byte, error) {
	if r.isEnding.Load() {
		_ = r.server.conn.SetReadDeadline(time.Now().Add(idleTimeout))
	}
	var length [2]byte
	if _, err := io.ReadFull(r.server.conn, length[:]); err != nil {
		return nil, err
	}
	message := make([]byte, binary.BigEndian.Uint16(length[:]))
	_, err := io.ReadFull(r.server.conn, message)
	return message, err
}

// finish passes the end of the client's messages on, and waits for the remaining responses. cause is the client's read error.
func (r *streamRelay) finish(cause error) {
	if r.server == nil {
		return
	}
	if errors.Is(cause, io.EOF) {
		r.isEnding.Store(true)
		_ = r.server.conn.SetReadDeadline(time.Now().Add(idleTimeout)) // the client may be gone, and the server silent
		_ = r.server.conn.(*net.TCPConn).CloseWrite()
	} else {
		_ = r.server.conn.Close()
	}
	<-r.done
}

func resetConn(conn net.Conn) {
	if tcp, ok := conn.(*net.TCPConn); ok {
		_ = tcp.SetLinger(0)
	}
	_ = conn.Close()
}
