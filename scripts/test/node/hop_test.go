package node

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	bolt "go.etcd.io/bbolt"

	"github.com/portolan-mesh/portolan/scripts/harness/load"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// ipv6Address returns the pod's IPv6 address.
func ipv6Address(t *testing.T, p *node.Pod) netip.Addr {
	t.Helper()
	for _, ip := range p.Result.IPs {
		if a, _ := netip.AddrFromSlice(ip.Address.IP); a.Unmap().Is6() {
			return a
		}
	}
	t.Fatal("the pod has no IPv6 address")
	return netip.Addr{}
}

// startServer starts a container with one server in the pod.
func startServer(t *testing.T, p *node.Pod, container, listen string) *node.Process {
	t.Helper()
	process, err := p.Serve(t.Context(), node.Server{Container: container, Listen: []string{listen}})
	if err != nil {
		t.Fatal(err)
	}
	return process
}

// expectCall calls the port and fails the test unless this container responds with this status.
func expectCall(t *testing.T, client *node.Pod, port uint16, status int, container string) node.Reply {
	t.Helper()
	got, err := client.Curl(t.Context(), fmt.Sprintf("http://payments.aether.internal:%d/", port))
	if err != nil || got.Status != status || got.Echo.Container != container {
		t.Errorf("port %d: %d of container %q (%v), want %d of %q", port, got.Status, got.Echo.Container, err, status, container)
	}
	return got
}

// A server is reachable on whichever pod address it listens, and never sees a loopback address as its client. If two
// servers listen on one port, the server on the pod's address gets the request.
func TestBindings(t *testing.T) {
	n := startNode(t, node.Options{})
	client := addClient(t, n, "client")
	p := addPod(t, n, paymentsPod("payments-1", "8080,8081,8082,8083,8084,8085,8086", "http:8080"))
	own4, own6 := p.IP(), ipv6Address(t, p)
	startServer(t, p, "behind", "http:8086,bind=127.0.0.1")
	tests := []struct {
		bind string
		sees netip.Addr
	}{
		{own4.String(), own4},
		{own6.String(), own6},
		{"::,v6only", own6},
		{"::1", own6},
		{"127.0.0.1", own4},
		{own4.String(), own4}, // takes precedence over a second server on the same port
	}
	for i, tt := range tests {
		startServer(t, p, "app", fmt.Sprintf("http:%d,bind=%s", 8081+i, tt.bind))
	}
	for i, tt := range tests {
		port := uint16(8081 + i)
		waitHealthy(t, n, port, 1)
		got := expectCall(t, client, port, 200, "app")
		if from, err := netip.ParseAddrPort(got.Echo.Remote); err != nil || from.Addr().Unmap() != tt.sees {
			t.Errorf("bind=%s: called by %q, want %s", tt.bind, got.Echo.Remote, tt.sees)
		}
	}
}

// In a pod without IPv4, an application that listens only on 127.0.0.1 is reachable, and sees an unassigned address as
// its client.
func TestOtherLoopback(t *testing.T) {
	n := startNode(t, node.Options{})
	client := addClient(t, n, "client")
	spec := paymentsPod("payments-1", "8080", "http:8080,bind=127.0.0.1")
	spec.WithoutIPv4 = true
	addPod(t, n, spec)
	waitHealthy(t, n, 8080, 1)
	got := expectCall(t, client, 8080, 200, "app")
	if from, err := netip.ParseAddrPort(got.Echo.Remote); err != nil || from.Addr().Unmap() != netip.MustParseAddr("192.0.0.8") {
		t.Errorf("called by %q, want 192.0.0.8", got.Echo.Remote)
	}
}

// If a server has listened on the pod's address, for example a proxy that checks requests, the mesh never bypasses it
// to reach a server on loopback. While that server is down, its port gets no requests, even after a registrar restart.
func TestGuardRestarts(t *testing.T) {
	n := startNode(t, node.Options{})
	client := addClient(t, n, "client")
	p := addPod(t, n, paymentsPod("payments-1", "8080,7000,7001", "http:8080,bind=127.0.0.1"))
	guard := "http:8080,bind=" + p.IP().String()
	front := startServer(t, p, "guard", guard)
	waitHealthy(t, n, 8080, 1)
	expectCall(t, client, 8080, 200, "guard")
	if err := front.Stop(t.Context()); err != nil {
		t.Fatal(err)
	}
	waitHealthy(t, n, 8080, 0)
	// Once a loopback-only port is healthy, the guarded port would also be healthy if the guard did not work.
	for _, unguarded := range []uint16{7000, 7001} {
		startServer(t, p, "unguarded", fmt.Sprintf("http:%d,bind=127.0.0.1", unguarded))
		waitHealthy(t, n, unguarded, 1)
		expectCall(t, client, unguarded, 200, "unguarded")
		expectCall(t, client, 8080, 503, "")
		if err := n.Registrar.Kill(); err != nil {
			t.Fatal(err)
		}
		if err := n.StartRegistrar(t.Context()); err != nil {
			t.Fatal(err)
		}
		waitHealthy(t, n, unguarded, 1)
		expectCall(t, client, unguarded, 200, "unguarded")
		expectCall(t, client, 8080, 503, "")
	}
	startServer(t, p, "guard", guard)
	// Envoy learns of it when it has connected to the new registrar.
	wait.Within(t, readyTimeout, func() string {
		got, err := client.Curl(t.Context(), "http://payments.aether.internal:8080/")
		if err != nil || got.Status != 200 || got.Echo.Container != "guard" {
			return fmt.Sprintf("port 8080: %d of container %q (%v), want 200 of the guard", got.Status, got.Echo.Container, err)
		}
		return ""
	})
}

// An older version dialed every port on loopback. After an upgrade, the registrar keeps using loopback for the ports
// that listen only there, and no request fails.
func TestOlderState(t *testing.T) {
	n := startNode(t, node.Options{})
	client := addClient(t, n, "client")
	addPod(t, n, paymentsPod("payments-1", "8080,9090", "http:8080,bind=127.0.0.1", "http:9090"))
	waitHealthy(t, n, 8080, 1)
	waitHealthy(t, n, 9090, 1)
	requests := load.Get(t, client, "-duration", "6s", "-c", "2", "-keepalive=false", "http://payments.aether.internal/")
	if err := n.Registrar.Stop(t.Context()); err != nil {
		t.Fatal(err)
	}
	forgetHops(t)
	if err := n.StartRegistrar(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := n.WaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	waitHealthy(t, n, 8080, 1)
	waitHealthy(t, n, 9090, 1)
	requests.Stop(t, load.Want{From: []string{"payments-1:8080"}})
	expectCall(t, client, 9090, 200, "app")
}

// forgetHops changes the stored attachments to the format of an older version.
func forgetHops(t *testing.T) {
	t.Helper()
	db, err := bolt.Open(stateFile, 0o600, &bolt.Options{Timeout: time.Second})
	if err != nil {
		t.Fatal(err)
	}
	changed := 0
	err = db.Update(func(tx *bolt.Tx) error {
		b := tx.Bucket([]byte("attachments"))
		records := map[string]map[string]any{}
		if err := b.ForEach(func(k, v []byte) error {
			var record map[string]any
			defer func() { records[string(k)] = record }()
			return json.Unmarshal(v, &record)
		}); err != nil {
			return err
		}
		for key, record := range records {
			if strings.Contains(fmt.Sprint(record["Hops"]), "loopback") {
				changed++
			}
			delete(record, "Hops")
			v, err := json.Marshal(record)
			if err != nil {
				return err
			}
			if err := b.Put([]byte(key), v); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := db.Close(); err != nil {
		t.Fatal(err)
	}
	if changed != 1 {
		t.Errorf("%d attachments had a port on loopback, want 1", changed)
	}
}
