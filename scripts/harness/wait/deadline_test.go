package wait

import (
	"io"
	"net"
	"testing"
	"testing/synctest"
)

// pipeListener accepts the connections of a channel.
type pipeListener chan net.Conn

func (l pipeListener) Addr() net.Addr { return &net.UnixAddr{Name: "pipe"} }
func (l pipeListener) Close() error   { close(l); return nil }

func (l pipeListener) Accept() (net.Conn, error) {
	if conn, ok := <-l; ok {
		return conn, nil
	}
	return nil, net.ErrClosed
}

// Without a deadline, each of these calls would deadlock the bubble.
func TestBlockedCallsFail(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, server := net.Pipe()
		l := make(pipeListener, 1)
		l <- server
		conn, err := Accept(l)
		if err != nil {
			t.Fatal(err)
		}
		_, connErr := conn.Read(make([]byte, 1))
		_, acceptErr := Accept(l)
		reader, _ := io.Pipe()
		LimitPipe(t, reader)
		_, pipeErr := reader.Read(make([]byte, 1))
		<-Context(t).Done()
		if connErr == nil || acceptErr == nil || pipeErr == nil {
			t.Errorf("the connection returned %v, the listener %v, and the pipe %v", connErr, acceptErr, pipeErr)
		}
	})
}
