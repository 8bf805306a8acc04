package applications

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// forgetAfter is the time in seconds after which the pods' kernels drop the state of an idle
// connection in these tests. The default is five days, and one minute for a half-closed
// connection. The mesh must send packets more often, or it loses the connection.
const forgetAfter = 40

// Database connections still deliver the server's next message after a long idle time. If the server closed a
// connection long ago, no socket remains after the client closes it too.
func TestIdleConnection(t *testing.T) {
	n := nodetest.Start(t, node.Options{})
	db, client := addPod(t, n, "db", "5432=tcp,6379=tcp"), addPod(t, n, "client", "none")
	for _, state := range []string{"established", "close_wait", "fin_wait"} {
		runProgram(t, client, "sh", "-c", fmt.Sprintf("echo %d > /proc/sys/net/netfilter/nf_conntrack_tcp_timeout_%s", forgetAfter, state))
	}
	startPostgreSQL(t, db)
	startRedis(t, db, "--protected-mode", "no", "--timeout", "1") // closes connections that are idle for a second, except subscribers'
	waitHealthy(t, n, "db", 5432, 6379)
	const logTimeout = forgetAfter*time.Second + readyTimeout
	subscriber := startProgram(t, client, "redis-cli", "-h", "db.aether.internal", "subscribe", "news")
	wait.Output(t, logTimeout, subscriber.Log, "subscribe")
	pool := startProgram(t, client, "python3", "-c", "import signal, socket; c = socket.create_connection(('db.aether.internal', 6379)); signal.pause()")
	listener := startProgram(t, client, append(withPassword("db.aether.internal", "LISTEN news"), "-c", fmt.Sprintf("SELECT pg_sleep(%d)", forgetAfter+5))...)
	nodetest.Eventually(t, readyTimeout, func() string {
		return runProgram(t, db, psqlCommand("127.0.0.1", "SELECT 'does not listen yet' WHERE NOT EXISTS (SELECT FROM pg_stat_activity WHERE query LIKE 'SELECT pg_sleep%')")...)
	})
	runProgram(t, db, psqlCommand("127.0.0.1", "NOTIFY news, 'hello'")...)

	wait.Output(t, logTimeout, listener.Log, `"news" with payload "hello"`) // psql prints it after the query's result
	runProgram(t, db, "redis-cli", "publish", "news", "hello")
	wait.Output(t, logTimeout, subscriber.Log, "hello")

	nodetest.Eventually(t, readyTimeout, func() string { // psql's connection has only just closed
		if got := listSockets(t, client, meshTCP); len(got) != 2 {
			return fmt.Sprintf("Envoy has %q, want the connections of the subscriber and of the pool, which its server closed long ago", got)
		}
		return ""
	})
	for _, program := range []*node.Process{pool, subscriber} {
		if err := program.Kill(); err != nil {
			t.Fatal(err)
		}
	}
	nodetest.Eventually(t, readyTimeout, func() string {
		if left := append(listSockets(t, client, meshTCP), listSockets(t, db, meshInbound)...); len(left) > 0 {
			return fmt.Sprintf("Envoy keeps connections whose client has ended: %q", left)
		}
		return ""
	})
}

// Envoy's ports in a pod, in the kernel's notation: 15002 for outbound raw TCP, 15008 for
// inbound mesh connections.
const (
	meshTCP     = ":3A9A"
	meshInbound = ":3AA0"
)

// listSockets returns the connections that were accepted on a port in the pod, with their state,
// except those that both ends have closed.
func listSockets(t *testing.T, p *node.Pod, port string) []string {
	t.Helper()
	const listen, timeWait = "0A", "06"
	var found []string
	for line := range strings.Lines(runProgram(t, p, "cat", "/proc/net/tcp", "/proc/net/tcp6")) {
		fields := strings.Fields(line)
		local, remote, state := fields[1], fields[2], fields[3]
		if strings.HasSuffix(local, port) && state != listen && state != timeWait {
			found = append(found, local+" "+remote+" "+state)
		}
	}
	return found
}
