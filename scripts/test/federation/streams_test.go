package federation

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/containernetworking/plugins/pkg/ns"
	corev1 "k8s.io/api/core/v1"

	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
	"github.com/portolan-mesh/portolan/scripts/harness/clusterpair"
	"github.com/portolan-mesh/portolan/scripts/harness/meshes"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/streamtest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// Raw TCP and upgraded connections between two meshes end as direct connections do, at every size and over a link with a delay.
// A writer's reset passes the ingress, and both applications get a reset if an old Envoy's connections are reset, or an Envoy is killed.
func TestStreamEnds(t *testing.T) {
	p := startMeshPair(t)
	spec := newServerSpec("payments-1", "payments")
	spec.Servers = []node.Server{{Listen: []string{"h2:9090"}}}
	pod := addPod(t, p.Owner, spec)
	server, upgraded := streamtest.Listen(t, pod.Netns(), 5432), serveUpgrades(t, pod.Netns())
	client := addPod(t, p.Consumer, node.PodSpec{Name: "client", Annotations: map[string]string{"endpoint.aether.io/ports": "none"}})
	streamtest.Delay(t,
		streamtest.Host{Netns: p.Owner.Netns(), Addresses: []netip.Addr{netip.MustParseAddr(meshes.FirstAddress)}},
		streamtest.Host{Netns: p.Consumer.Netns(), Addresses: []netip.Addr{netip.MustParseAddr(meshes.SecondAddress)}}, 2*time.Millisecond)
	if err := p.Export(t.Context(), federationv1alpha1.Export{Service: "payments.shop"}); err != nil {
		t.Fatal(err)
	}
	if err := meshes.WaitImported(t.Context(), client.Client, payments); err != nil {
		t.Fatal(err)
	}
	found, err := client.Lookup(t.Context(), payments)
	if err != nil {
		t.Fatal(err)
	}
	connect := func() streamtest.Pair {
		return server.Connect(t, client.Netns(), net.JoinHostPort(found.Addresses[0], "5432"))
	}

	for c, got := range streamtest.Sweep(connect, streamtest.ListBoundarySizes(2<<20)) {
		if got != (streamtest.Result{Bytes: c.Size, End: streamtest.EOF}) {
			t.Errorf("%s of %d bytes: the reader got %v", c.Direction, c.Size, got)
		}
	}

	upgrade := func() streamtest.Pair {
		return connectUpgraded(t, client, net.JoinHostPort(found.Addresses[0], "8080"), upgraded)
	}
	checkResetsArrive(t, "raw TCP", connect)
	checkResetsArrive(t, "upgraded", upgrade)

	wantResets := func(cut func()) {
		t.Helper()
		open := map[string]streamtest.Pair{"raw TCP": connect(), "upgraded": upgrade()}
		for _, pair := range open {
			exchangeBytes(t, pair)
		}
		cut()
		for kind, pair := range open {
			if near, far := streamtest.Read(pair.Client), streamtest.Read(pair.Server); near.End != streamtest.Reset || far.End != streamtest.Reset {
				t.Errorf("%s: the client got %v and the server %v, want resets", kind, near, far)
			}
		}
	}
	wantResets(func() { resetOldIngress(t, p.Owner) })
	wantResets(func() {
		processes, err := p.Consumer.Processes(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if _, err := p.Consumer.Exec(t.Context(), "sh", "-c", "kill -KILL "+strconv.Itoa(processes.Envoy)); err != nil {
			t.Fatal(err)
		}
	})
}

// resetOldIngress replaces a mesh's Envoy, and resets the old one's connections, so that it exits.
func resetOldIngress(t *testing.T, m *meshes.Mesh) {
	t.Helper()
	// No pod has this connection, so only a reset on the node reaches it.
	silent, err := m.Dial(t.Context(), net.JoinHostPort(meshes.FirstAddress, "15443"))
	if err != nil {
		t.Fatal(err)
	}
	defer silent.Close()
	replaced := make(chan error, 1)
	go func() { replaced <- m.ReplaceEnvoy(t.Context()) }()
	wait.For(t, func() string {
		out, err := m.Registrar(t.Context(), "reconnect", "-A", "--outdated")
		if err != nil || !strings.Contains(out, "the ingress") {
			return fmt.Sprint(out, err)
		}
		return ""
	})
	if got := streamtest.Read(silent); got.End != streamtest.Reset {
		t.Errorf("a connection that the ingress has not forwarded got %v, want a reset", got)
	}
	if err := <-replaced; err != nil {
		t.Fatal(err)
	}
}

// exchangeBytes passes one byte in each direction.
func exchangeBytes(t *testing.T, p streamtest.Pair) {
	t.Helper()
	for _, d := range []streamtest.Direction{streamtest.Download, streamtest.Upload} {
		writer, reader := p.Ends(d)
		_, writeErr := writer.Write([]byte{0})
		_, readErr := reader.Read(make([]byte, 1))
		if err := errors.Join(writeErr, readErr); err != nil {
			t.Fatalf("%s: %v", d, err)
		}
	}
}

// checkResetsArrive fails unless a reader gets its writer's data and then its reset, in both directions.
func checkResetsArrive(t *testing.T, kind string, connect func() streamtest.Pair) {
	t.Helper()
	const size = 1000
	for _, d := range streamtest.Directions() {
		writer, reader := connect().Ends(d)
		_, err := writer.Write(make([]byte, size))
		err = errors.Join(err, writer.SetLinger(0), writer.Close())
		if got := streamtest.Read(reader); err != nil || got != (streamtest.Result{Bytes: size, End: streamtest.Reset}) {
			t.Errorf("%s, %s: the reader got %v, want %d bytes and a reset (%v)", kind, d, got, size, err)
		}
	}
}

// serveUpgrades accepts each request to port 8080 of a network namespace as a WebSocket, and passes on its connection.
func serveUpgrades(t *testing.T, netns string) <-chan *net.TCPConn {
	t.Helper()
	var listener net.Listener
	if err := ns.WithNetNSPath(netns, func(ns.NetNS) (err error) {
		listener, err = new(net.ListenConfig).Listen(t.Context(), "tcp", ":8080")
		return err
	}); err != nil {
		t.Fatal(err)
	}
	upgraded := make(chan *net.TCPConn, 1)
	server := &http.Server{ReadHeaderTimeout: responseTimeout, Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if conn, _, err := http.NewResponseController(w).Hijack(); err == nil {
			_, _ = io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
			upgraded <- conn.(*net.TCPConn)
		}
	})}
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() { _ = server.Close() })
	return upgraded
}

// connectUpgraded returns both ends of a WebSocket to serveUpgrades.
func connectUpgraded(t *testing.T, from *meshes.Pod, address string, upgraded <-chan *net.TCPConn) streamtest.Pair {
	t.Helper()
	conn, err := from.Dial(t.Context(), "tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	deadline := time.Now().Add(streamtest.Timeout)
	_ = conn.SetDeadline(deadline)
	_, _ = io.WriteString(conn, "GET / HTTP/1.1\r\nHost: "+payments+":8080\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
	response, err := http.ReadResponse(bufio.NewReader(conn), nil) //nolint:bodyclose // it has no body
	if err != nil || response.StatusCode != http.StatusSwitchingProtocols {
		t.Fatalf("the upgrade got %+v (%v)", response, err)
	}
	p := streamtest.Pair{Client: conn.(*net.TCPConn), Server: <-upgraded}
	_ = p.Server.SetDeadline(deadline)
	t.Cleanup(p.Close)
	return p
}

// checkStreamResets checks that a port that has failed over passes resets on.
func (w failoverWorld) checkStreamResets(t *testing.T) {
	pod := w.A.AddPod(t, "streams", node.PodSpec{Name: "streams-a", Annotations: admitAnyone()})
	server := streamtest.Listen(t, pod.Netns(), 5432)
	w.A.CreateService(t, clusterpair.Namespace, "streams", corev1.ServiceSpec{Ports: listDeploymentPorts()}).ListEndpoints(t, pod.Endpoint)
	w.A.Export(t, federationv1alpha1.Export{Service: "streams.shop.svc"})
	address := createImport(t, w.B, "streams", "mesh-a").Address(5432)
	awaitSeries(t, w.B, 1, "portolan_failed_over_ports", `destination_service="streams"`, `port="5432"`)
	checkResetsArrive(t, "failover", func() streamtest.Pair { return server.Connect(t, w.web.Netns(), address) })
}
