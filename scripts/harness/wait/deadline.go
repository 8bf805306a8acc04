package wait

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"testing"
	"time"
)

// Context returns the test's context with a deadline in two minutes, for a request or a child process that may hang.
func Context(tb testing.TB) context.Context {
	tb.Helper()
	ctx, cancel := context.WithTimeout(tb.Context(), defaultTimeout)
	tb.Cleanup(cancel)
	return ctx
}

// Limit makes the reads and writes of connections fail after two minutes.
func Limit(conns ...net.Conn) {
	for _, conn := range conns {
		_ = conn.SetDeadline(time.Now().Add(defaultTimeout)) // fails only if the connection is closed
	}
}

// Accept returns the listener's next connection, with the deadline of Limit. If none arrives in two minutes, it closes
// the listener, because a wrapped listener has no SetDeadline.
func Accept(l net.Listener) (net.Conn, error) {
	timer := time.AfterFunc(defaultTimeout, func() { _ = l.Close() })
	conn, err := l.Accept()
	if !timer.Stop() {
		return nil, errors.Join(fmt.Errorf("no connection arrived at %s in %v", l.Addr(), defaultTimeout), err)
	}
	if err == nil {
		Limit(conn)
	}
	return conn, err
}

// LimitPipe closes an end of a pipe after two minutes, unless the test has finished.
func LimitPipe(tb testing.TB, end io.Closer) {
	tb.Helper()
	timer := time.AfterFunc(defaultTimeout, func() { _ = end.Close() })
	tb.Cleanup(func() { timer.Stop() })
}
