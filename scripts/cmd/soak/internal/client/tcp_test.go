package client

import (
	"io"
	"net"
	"net/netip"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/cmd/soak/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/answer"
)

// A session tells a whole echo from a reset, and both from an early EOF and from wrong bytes, which the model never permits.
func TestSessionResults(t *testing.T) {
	t.Parallel()
	const size = 1 << 20
	for want, serve := range map[model.Result]func(*net.TCPConn){
		model.Served: func(c *net.TCPConn) { _, _ = io.Copy(c, c) },
		model.Broken: func(c *net.TCPConn) {
			_, _ = io.CopyN(c, c, size/2)
			_ = c.SetLinger(0)
		},
		model.Truncated: func(c *net.TCPConn) {
			data, _ := io.ReadAll(c)
			_, _ = c.Write(data[:len(data)-1])
		},
		model.Other: func(c *net.TCPConn) {
			data, _ := io.ReadAll(c)
			data[size/2]++
			_, _ = c.Write(data)
		},
	} {
		l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
		if err != nil {
			t.Fatal(err)
		}
		go func() {
			defer l.Close()
			if c, err := l.AcceptTCP(); err == nil {
				_, _ = io.WriteString(c, answer.Origin{Pod: "api-1", Port: 5432}.Banner()+"\n")
				serve(c)
				_ = c.Close()
			}
		}()
		r := model.Request{Via: model.ViaPodIP, Host: "127.0.0.1", Port: netip.MustParseAddrPort(l.Addr().String()).Port()}
		if got := (Client{Netns: "/proc/self/ns/net"}).HoldSession(t.Context(), r, 0, size); got.Result != want {
			t.Errorf("got %v, want %s", got, want)
		}
	}
}
