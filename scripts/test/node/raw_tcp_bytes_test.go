package node

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"regexp"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// countedFlow is a raw TCP flow in a registrar's reading.
type countedFlow struct {
	Service, Port, Protocol string
	Open                    int
	Bytes                   uint64
}

// The bytes of a raw TCP connection count while it is open, and not again when it closes, whether it goes to a ClusterIP, a pod IP
// or a mesh hostname. top shows them instead of a rate of 0 calls.
func TestBytesOfOpenConnections(t *testing.T) {
	const size = 100_000
	c := startServicesCluster(t)
	client := c.addEdited(t, node.PodSpec{Name: "client", Annotations: map[string]string{annotation.KeyPorts: "none"}}, func(*corev1.Pod) {})
	server := c.addServer(t, "web-1")
	c.addEdited(t, paymentsPod("payments-1", "5432=tcp", "tcp:5432"), func(*corev1.Pod) {})
	const hostname = "payments.shop.aether.internal"
	wait.Until(t, "the hostname works", func() bool {
		_, err := client.TCP(t.Context(), hostname+":5432", "hello")
		return err == nil
	})
	found, err := client.Lookup(t.Context(), hostname)
	must(t, err)
	web := c.addService(t, "web", server)
	awaitService(t, client, web, server)
	nodetest.AwaitCaptured(t, client, server)
	targets := map[string]string{
		"shop/web:81":        web.Address(81),
		"shop/shop:5432":     podAddress(server, 5432),
		"shop/payments:5432": net.JoinHostPort(found.Addresses[0], "5432"),
	}
	var connections []net.Conn
	readers := map[net.Conn]*bufio.Reader{}
	for _, address := range targets {
		conn := dialFrom(t, client, address)
		connections, readers[conn] = append(connections, conn), bufio.NewReader(conn)
		_, err := readers[conn].ReadString('\n')
		must(t, err)
	}
	before := readRawFlows(t, c.node)
	// awaitGain allows for the handshake, and for the connections that have waited for the Service.
	awaitGain := func(name string, open int, bytes uint64) {
		t.Helper()
		wait.Within(t, readyTimeout, func() string {
			if f := readRawFlows(t, c.node)[name]; f.Open != open || (f.Bytes-before[name].Bytes+size/2)/size != bytes/size {
				return fmt.Sprintf("%s is %+v and was %+v, want %d connections and %d more bytes", name, f, before[name], open, bytes)
			}
			return ""
		})
	}
	for _, conn := range connections {
		for range size / 1000 {
			_, err := io.WriteString(conn, strings.Repeat("x", 999)+"\n")
			must(t, err)
			_, err = readers[conn].ReadString('\n')
			must(t, err)
		}
	}
	for name := range targets {
		awaitGain(name, 1, 2*size)
	}
	awaitGain("shop/web-1:5432", 2, 4*size)
	awaitGain("shop/payments-1:5432", 1, 2*size)
	for _, conn := range connections {
		must(t, conn.Close())
	}
	for name := range targets {
		awaitGain(name, 0, 2*size)
	}

	holdTCP(t, client, web.Address(81))
	runPlugin := installPlugin(t, c.node)
	for by, pattern := range map[string]string{"port": `\nweb .*81→5432 +tcp +1/1 +- +- +0( +-){3} +1 +[1-9]\d+\n`, "pod": `\nweb-1 +\S+ +81→5432( +-){5} +1 +[1-9]\d+\n`} {
		wait.Within(t, readyTimeout, func() string {
			if out := runPlugin("top", "shop/web:81", "--interval=500ms", "--by="+by); !regexp.MustCompile(pattern).Match(out) {
				return fmt.Sprintf("top --by=%s:\n%s", by, out)
			}
			return ""
		})
	}
}

// readRawFlows returns the raw TCP flows of the node's only client, and the connections by pod, by name and port.
func readRawFlows(t *testing.T, n *node.Node) map[string]countedFlow {
	t.Helper()
	r := nodetest.QueryRegistrar[struct{ Calls, OpenByPod []countedFlow }](t, n, "console", "--node")
	out := map[string]countedFlow{}
	for _, f := range append(r.Calls, r.OpenByPod...) {
		if f.Protocol == "tcp" {
			out[f.Service+":"+f.Port] = f
		}
	}
	return out
}
