package upgrade

import (
	"bufio"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/streamtest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// otherSockets is the build with the changes of testdata/sockets.txt.
const otherSockets = "sockets"

// Envoy replaces the sockets of a listener whose socket options change, in an upgrade or rollback. The handshakes in progress must move to the new
// sockets, because a call to a pod IP has no second attempt. The link's delay keeps some handshakes in progress at all times.
func TestListenerSocketsAreReplaced(t *testing.T) {
	const callers = 32
	c := linkPrograms(t, otherSockets)
	c.Node = nodetest.Start(t, node.Options{Bin: c.bin, DrainTime: 30 * time.Second})
	services := map[string]string{annotation.KeyServices: "true"}
	client, server := nodetest.AddPod(t, c.Node, newServingPod(shop, "client", services)), nodetest.AddPod(t, c.Node, newServingPod(shop, "server", services))
	nodetest.AwaitCaptured(t, client, server)
	streamtest.Delay(t, streamtest.Host{Netns: client.Netns, Addresses: client.IPs()}, streamtest.Host{Netns: server.Netns, Addresses: server.IPs()}, 100*time.Millisecond)

	var calls atomic.Int64
	var isDone atomic.Bool
	var running sync.WaitGroup
	for i := range callers {
		running.Go(func() {
			time.Sleep(time.Duration(i) * 15 * time.Millisecond) // spreads the handshakes
			for ; !isDone.Load(); calls.Add(1) {
				conn, err := node.Dial(t.Context(), client.Netns, "tcp", netip.AddrPortFrom(server.IP(), 5432).String())
				if err == nil {
					_ = conn.SetDeadline(time.Now().Add(waitTimeout))
					_, err = bufio.NewReader(conn).ReadString('\n')
					_ = conn.Close()
				}
				if err != nil {
					t.Errorf("a new connection: %v", err)
					return
				}
			}
		})
	}
	defer running.Wait()
	defer isDone.Store(true)
	awaitCalls := func() {
		want := calls.Load() + 2*callers
		wait.Until(t, "more calls have finished", func() bool { return calls.Load() >= want || t.Failed() })
	}
	awaitCalls()
	replace := func(release string) {
		c.replaceRegistrar(t, release)
		c.dumpListeners(t) // returns when Envoy has the new listeners
		awaitCalls()
	}
	replace(today)
	wait.Until(t, "the migration is off again", func() bool {
		value, err := server.Exec(t.Context(), "cat", "/proc/sys/net/ipv4/tcp_migrate_req")
		return err == nil && value == "0\n"
	})
	replace(otherSockets)
}
