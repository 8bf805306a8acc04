package clusterpair

import (
	"context"
	"io"
	"net"
	"strings"
	"testing"

	"github.com/containernetworking/plugins/pkg/ns"

	"github.com/portolan-mesh/portolan/scripts/harness/meshes"
)

// forwardAPI makes the API server at this URL reachable from a mesh's node, at the same loopback address.
func forwardAPI(tb testing.TB, m *meshes.Mesh, url string) error {
	tb.Helper()
	address, ctx := strings.TrimPrefix(url, "https://"), context.WithoutCancel(tb.Context())
	var l net.Listener
	err := ns.WithNetNSPath(m.Netns(), func(ns.NetNS) (err error) {
		l, err = (&net.ListenConfig{}).Listen(ctx, "tcp", address)
		return err
	})
	if err != nil {
		return err
	}
	tb.Cleanup(func() { _ = l.Close() })
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			go forwardConnection(ctx, conn, address)
		}
	}()
	return nil
}

// forwardConnection copies data in both directions until either side closes.
func forwardConnection(ctx context.Context, from net.Conn, address string) {
	defer from.Close()
	to, err := (&net.Dialer{}).DialContext(ctx, "tcp", address)
	if err != nil {
		return // the API server is stopped
	}
	go func() {
		defer to.Close()
		_, _ = io.Copy(to, from)
	}()
	_, _ = io.Copy(from, to)
}
