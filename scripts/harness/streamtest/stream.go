// Package streamtest opens raw TCP connections of which a test holds both ends, and observes how their streams end.
package streamtest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/containernetworking/plugins/pkg/ns"

	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// Timeout stops a failing test. It is longer than the mesh takes to detect a failed node.
const Timeout = 2 * time.Minute

// Server accepts connections for Connect.
type Server struct {
	listener *net.TCPListener
	accepted chan *net.TCPConn
}

// Listen listens on a port of the network namespace at path until Close, or until the test finishes.
func Listen(tb testing.TB, path string, port int) *Server {
	tb.Helper()
	s := &Server{accepted: make(chan *net.TCPConn)}
	var config net.ListenConfig
	config.SetMultipathTCP(false)
	if err := ns.WithNetNSPath(path, func(ns.NetNS) error {
		l, err := config.Listen(tb.Context(), "tcp", ":"+strconv.Itoa(port))
		s.listener, _ = l.(*net.TCPListener)
		return err
	}); err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(s.Close)
	go func() {
		for {
			conn, err := s.listener.AcceptTCP()
			if err != nil {
				return
			}
			select {
			case s.accepted <- conn:
			case <-tb.Context().Done():
				_ = conn.Close()
			}
		}
	}()
	return s
}

// Close closes the listener, but not the connections.
func (s *Server) Close() { _ = s.listener.Close() }

// Pair holds both ends of a connection.
type Pair struct {
	Client, Server *net.TCPConn
}

// Close closes both ends.
func (p Pair) Close() { _, _ = p.Client.Close(), p.Server.Close() }

// Connect dials an address from the network namespace at path until a connection arrives at the server, and sends
// nothing. Whatever else listens at the address must send first or close. Calls for one server must not overlap.
func (s *Server) Connect(tb testing.TB, path, address string) (p Pair) {
	tb.Helper()
	wait.For(tb, func() string {
		var err error
		if p, err = s.tryConnect(tb.Context(), path, address, ""); err != nil {
			return fmt.Sprintf("connect to %s: %v", address, err)
		}
		return ""
	})
	tb.Cleanup(p.Close)
	return p
}

func (s *Server) tryConnect(ctx context.Context, path, address, request string) (p Pair, err error) {
	if err := ns.WithNetNSPath(path, func(ns.NetNS) error {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
		p.Client, _ = conn.(*net.TCPConn)
		return err
	}); err != nil {
		return p, err
	}
	_ = p.Client.SetDeadline(time.Now().Add(Timeout))
	_, _ = io.WriteString(p.Client, request) // the read reports a failure
	var readErr error
	client, ended := p.Client, make(chan struct{})
	go func() {
		defer close(ended)
		_, readErr = client.Read(make([]byte, 1))
	}()
	select {
	case p.Server = <-s.accepted:
		_ = p.Client.SetReadDeadline(time.Now())
		<-ended
		deadline := time.Now().Add(Timeout)
		return p, errors.Join(p.Client.SetDeadline(deadline), p.Server.SetDeadline(deadline))
	case <-ended:
		return p, errors.Join(errors.New("the connection did not reach the server"), readErr, p.Client.Close())
	}
}

// Direction says which end of a Pair writes.
type Direction string

// The directions.
const (
	Upload   Direction = "upload"
	Download Direction = "download"
)

// Directions returns both directions.
func Directions() []Direction { return []Direction{Upload, Download} }

// Ends returns the ends of the connection by their roles.
func (p Pair) Ends(d Direction) (writer, reader *net.TCPConn) {
	if d == Upload {
		return p.Client, p.Server
	}
	return p.Server, p.Client
}

// End is how a stream ends for its reader. Any other error is represented by its text.
type End string

// The ends of a stream.
const (
	EOF   End = "EOF"
	Reset End = "reset"
	Hang  End = "no end"
)

// Result is what a reader has observed.
type Result struct {
	Bytes int
	End   End
}

// Read reads a stream to its end.
func Read(r io.Reader) Result {
	n, err := io.Copy(io.Discard, r)
	switch {
	case err == nil:
		return Result{int(n), EOF}
	case errors.Is(err, syscall.ECONNRESET):
		return Result{int(n), Reset}
	case errors.Is(err, os.ErrDeadlineExceeded):
		return Result{int(n), Hang}
	}
	return Result{int(n), End(err.Error())}
}

// Transfer writes data and half-closes the connection, and returns what the other end has observed.
func (p Pair) Transfer(d Direction, data []byte) Result {
	writer, reader := p.Ends(d)
	go func() {
		_, _ = writer.Write(data) // the reader observes a failure
		_ = writer.CloseWrite()
	}()
	return Read(reader)
}

// Fill writes until every buffer on the way to the reader is full, and returns the number of bytes.
func Fill(tb testing.TB, conn *net.TCPConn) (written int) {
	tb.Helper()
	for chunk := make([]byte, 1<<20); ; {
		_ = conn.SetWriteDeadline(time.Now().Add(500 * time.Millisecond))
		n, err := conn.Write(chunk)
		written += n
		switch isBlocked := errors.Is(err, os.ErrDeadlineExceeded); {
		case isBlocked && n == 0:
			return written
		case err != nil && !isBlocked:
			tb.Fatal(err)
		}
	}
}

// Throttle returns a reader that reads at most this many bytes per second.
func Throttle(r io.Reader, rate int) io.Reader {
	return &throttled{r: r, rate: rate, begin: time.Now()}
}

type throttled struct {
	r          io.Reader
	rate, read int
	begin      time.Time
}

func (t *throttled) Read(p []byte) (int, error) {
	time.Sleep(time.Until(t.begin.Add(time.Duration(t.read) * time.Second / time.Duration(t.rate))))
	n, err := t.r.Read(p)
	t.read += n
	return n, err
}
