package session

import (
	"crypto/tls"
	"strings"
	"testing"
	"testing/synctest"
)

// A load balancer's health check is not reported. A peer that closes its connection after the handshake
// is, because some libraries verify the hostname only then.
func TestConnectionWithoutStream(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n, a, b := startPair(t)
		a.SetPeers([]Peer{b.asPeer(a.catalog, "")})
		synctest.Wait()
		check, err := n.dial(t.Context(), "a.example:15444")
		if err != nil {
			t.Fatal(err)
		}
		_ = check.Close()
		if got := a.peerStatus(t).RefusedCaller; got != "" {
			t.Errorf("after a health check: %s", got)
		}

		raw, err := n.dial(t.Context(), "a.example:15444")
		if err != nil {
			t.Fatal(err)
		}
		config := b.tlsConfig(a.asPeer(nil, "").verifyChain)
		config.ServerName, config.NextProtos = "lb.example", []string{"h2"}
		conn := tls.Client(raw, config)
		if err := conn.HandshakeContext(t.Context()); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		_ = conn.Close()
		if got := a.peerStatus(t).RefusedCaller; !strings.Contains(got, "opened no stream") || !strings.Contains(got, `not valid for "lb.example"`) {
			t.Errorf("after a handshake without a stream: %q", got)
		}
	})
}
