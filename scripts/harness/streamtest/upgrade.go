package streamtest

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net/http"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// Upgrade is like Connect for an HTTP port. It upgrades the connection with a request for host.
func (s *Server) Upgrade(tb testing.TB, path, address, host string) (p Pair) {
	tb.Helper()
	const headers = "Connection: Upgrade\r\nUpgrade: websocket\r\n\r\n"
	wait.For(tb, func() string {
		var err error
		if p, err = s.tryConnect(tb.Context(), path, address, "GET / HTTP/1.1\r\nHost: "+host+"\r\n"+headers); err != nil {
			return fmt.Sprintf("connect to %s: %v", address, err)
		}
		return ""
	})
	tb.Cleanup(p.Close)
	_, requestErr := http.ReadRequest(bufio.NewReader(p.Server))
	_, writeErr := io.WriteString(p.Server, "HTTP/1.1 101 Switching Protocols\r\n"+headers)
	response, err := http.ReadResponse(bufio.NewReader(p.Client), nil) //nolint:bodyclose // it has no body
	if err := errors.Join(requestErr, writeErr, err); err != nil || response.StatusCode != http.StatusSwitchingProtocols {
		tb.Fatalf("upgrade at %s: %+v, %v", address, response, err)
	}
	return p
}
