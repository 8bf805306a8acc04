package wire_test

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resourcetest"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/wiretest"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// newReplicaMesh returns a mesh with a one-port service of n pods, and a client.
func newReplicaMesh(t *testing.T, n int) (m *mesh, client *http.Client, pods []*meshPod) {
	t.Helper()
	m = newMesh(t)
	client = m.addPod("client", "client", "").newHTTP1Client(t)
	for i := range n {
		p := m.addPod(fmt.Sprint("p", i), "payments", "8080")
		p.ServeHTTP(t, "0.0.0.0:8080", newTickHandler(p.spec.ID))
		pods = append(pods, p)
	}
	m.setService(service{name: "payments", ports: "8080"})
	return m, client, pods
}

// assignAndCount publishes endpoints for the service of newReplicaMesh, sends n requests, and returns how many
// each pod served.
func (m *mesh) assignAndCount(client *http.Client, n int, endpoints ...resource.Endpoint) map[string]int {
	m.Helper()
	m.xds.Set(resource.Endpoints(resource.LoadAssignment{
		Name: "payments.aether.internal", Endpoints: endpoints, Self: model.Locality{Region: "r1", Zone: "a"},
	}))
	m.xds.Sync()
	got := make(map[string]int)
	for range n {
		a := m.sendRequest(client, "payments.aether.internal")
		if a.status != 200 {
			got[fmt.Sprint(a.status)]++
			continue
		}
		got[a.seen.Server]++
	}
	return got
}

func (p *meshPod) asEndpoint() resource.Endpoint {
	return resource.Endpoint{Addr: netip.AddrPortFrom(p.Addr, resource.InboundPort), Weight: 1}
}

// Draining endpoints leave the load assignment, and get no new requests. If none is left, requests get a 503. Open requests
// continue.
func TestWireDraining(t *testing.T) {
	t.Parallel()
	m, client, pods := newReplicaMesh(t, 5)
	endpoints := make([]resource.Endpoint, 0, 5)
	for _, p := range pods {
		endpoints = append(endpoints, p.asEndpoint())
	}
	m.assignAndCount(client, 10, endpoints...)
	var streams []*tick
	for range 10 {
		streams = append(streams, m.openTick(client, "payments.aether.internal"))
	}
	if got := m.assignAndCount(client, 50, endpoints[4]); !maps.Equal(got, map[string]int{"p4": 50}) {
		t.Errorf("one of five healthy: got %v", got)
	}
	if got := m.assignAndCount(client, 10); !maps.Equal(got, map[string]int{"503": 10}) {
		t.Errorf("none: got %v", got)
	}
	for _, s := range streams {
		if err := s.exchangeLine(); err != nil {
			t.Error(err)
		}
		if err := s.end(); err != nil {
			t.Error(err)
		}
	}
}

// Pods are replaced under load: drained, their application stopped, their listener
// removed, started again. No request fails, on pooled connections of either protocol.
func TestWireRoll(t *testing.T) {
	t.Parallel()
	m := newMesh(t)
	client := m.addPod("client", "client", "")
	pods := []*meshPod{m.addPod("p0", "payments", "8080 9090=h2"), m.addPod("p1", "payments", "8080 9090=h2")}
	start := func(p *meshPod) []*http.Server {
		return []*http.Server{
			p.ServeHTTP(t, "0.0.0.0:8080", wiretest.Echo(p.spec.ID)),
			p.ServeHTTP(t, "0.0.0.0:9090", wiretest.Echo(p.spec.ID)),
		}
	}
	servers := [][]*http.Server{start(pods[0]), start(pods[1])}
	clusters := []string{"payments.aether.internal", "payments.aether.internal:9090"}
	publish := func(endpoints ...resource.Endpoint) {
		for _, cluster := range clusters {
			m.xds.Set(resource.Endpoints(resource.LoadAssignment{Name: cluster, Endpoints: endpoints}))
		}
		m.xds.Sync()
	}
	m.setService(service{name: "payments", ports: "8080 9090=h2"})
	publish(pods[0].asEndpoint(), pods[1].asEndpoint())

	stop := make(chan struct{})
	var load sync.WaitGroup
	var callers []*atomic.Int64 // the number of responses per caller
	for _, c := range []*http.Client{client.newHTTP1Client(t), client.newH2CClient(t)} {
		for _, cluster := range clusters {
			answered := new(atomic.Int64)
			callers = append(callers, answered)
			load.Go(func() {
				for {
					select {
					case <-stop:
						return
					default:
					}
					got, err := tryRequest(c, cluster, func(r *http.Request) { r.Method = http.MethodPost })
					if err != nil || got.status != http.StatusOK {
						t.Errorf("%s: got %d, %v after %d requests", cluster, got.status, err, answered.Load())
						return
					}
					answered.Add(1)
				}
			})
		}
	}
	for round := range 6 {
		i := round % 2
		going, staying := pods[i], pods[1-i]
		publish(staying.asEndpoint())
		// An application that shuts down while a request is in flight to it causes a 503; see
		// docs/contributing/decisions.md. Requests that begin from now on do not go there.
		for _, answered := range callers {
			before := answered.Load()
			wiretest.Eventually(t, "the last request to "+going.spec.ID+" is answered", func() bool { return answered.Load() > before || t.Failed() })
		}
		for _, s := range servers[i] {
			if err := s.Shutdown(t.Context()); err != nil {
				t.Error(err)
			}
		}
		m.xds.Remove(wiretest.TypeListener, resource.InboundListener(going.spec.ID))
		m.xds.Sync()
		m.setPod(going)
		servers[i] = start(going)
		m.xds.Sync()
		publish(going.asEndpoint(), staying.asEndpoint())
	}
	close(stop)
	load.Wait()
}

// Near endpoints are used first, and distant endpoints only if no near endpoint is left. Requests are
// distributed by weight.
func TestWireLocality(t *testing.T) {
	t.Parallel()
	m, client, pods := newReplicaMesh(t, 4)
	zone, region, away := pods[0].asEndpoint(), pods[1].asEndpoint(), pods[2].asEndpoint()
	zone.Locality = model.Locality{Region: "r1", Zone: "a"}
	region.Locality = model.Locality{Region: "r1", Zone: "b"}
	away.Locality = model.Locality{Region: "r2", Zone: "a"}
	for _, step := range []struct {
		endpoints []resource.Endpoint
		want      string
	}{
		{[]resource.Endpoint{away, zone, region}, "p0"},
		{[]resource.Endpoint{away, region}, "p1"},
		{[]resource.Endpoint{away}, "p2"},
	} {
		if got := m.assignAndCount(client, 20, step.endpoints...); !maps.Equal(got, map[string]int{step.want: 20}) {
			t.Errorf("got %v, want all from %s", got, step.want)
		}
	}
	heavy, light := pods[0].asEndpoint(), pods[3].asEndpoint()
	heavy.Weight = 3
	// Each of Envoy's two workers balances independently.
	if got := m.assignAndCount(client, 400, heavy, light); got["p0"] < 270 || got["p0"] > 330 || got["p0"]+got["p3"] != 400 {
		t.Errorf("weights 3 and 1: got %v", got)
	}
}

// A node has failed: packets to its address are dropped. Requests are retried elsewhere after the connect
// timeout, and none fails. Soon the address is excluded, so that no request has to wait for the timeout, long
// before the registry removes it.
func TestWireBlackHole(t *testing.T) {
	t.Parallel()
	m, client, pods := newReplicaMesh(t, 2)
	hole := m.lab.AddPod()
	if out, err := hole.Run(t.Context(), "nft", "add table ip hole; add chain ip hole in { type filter hook input priority 0; policy drop; }"); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	dead := resource.Endpoint{Addr: netip.AddrPortFrom(hole.Addr, resource.InboundPort), Weight: 1}
	if got := m.assignAndCount(client, 30, pods[0].asEndpoint(), pods[1].asEndpoint(), dead); got["p0"]+got["p1"] != 30 {
		t.Errorf("got %v", got)
	}
	wiretest.Eventually(t, "the failed host is excluded", func() bool {
		m.sendRequest(client, "payments.aether.internal")
		return m.envoy.Stat("cluster.payments_aether_internal.outlier_detection.ejections_active") == 1
	})
	m.sendRequest(client, "payments.aether.internal") // the other worker also has the update
	timeouts := func() int64 { return m.envoy.Stat("cluster.payments_aether_internal.upstream_cx_connect_timeout") }
	before := timeouts()
	for range 20 {
		if got := m.sendRequest(client, "payments.aether.internal"); got.status != 200 {
			t.Errorf("got %d", got.status)
		}
	}
	if n := timeouts() - before; before == 0 || n != 0 {
		t.Errorf("%d connections timed out before the failed host was excluded, and %d after", before, n)
	}
}

// A busy node accepts connections immediately, but takes 1.5 s to continue with TLS. Requests wait for it.
func TestWireBusyNode(t *testing.T) {
	t.Parallel()
	m, client, pods := newReplicaMesh(t, 1)
	busy := m.lab.AddPod()
	busy.ServeTCP(t, fmt.Sprint("0.0.0.0:", resource.InboundPort), func(c *net.TCPConn) {
		time.Sleep(1500 * time.Millisecond)
		server, err := busy.DialContext(t.Context(), "tcp", pods[0].asEndpoint().Addr.String())
		if err != nil {
			t.Error(err)
			return
		}
		defer func() { _ = server.Close() }()
		go func() { _, _ = io.Copy(server, c) }()
		_, _ = io.Copy(c, server)
	})
	endpoint := resource.Endpoint{Addr: netip.AddrPortFrom(busy.Addr, resource.InboundPort), Weight: 1}
	if got := m.assignAndCount(client, 1, endpoint); !maps.Equal(got, map[string]int{"p0": 1}) {
		t.Errorf("got %v", got)
	}
}

// A node fails while its connections are in use: an open request fails after some
// 15 s, on HTTP/1.1 and HTTP/2, and the registrar's monitor resets raw TCP. The kernel would
// take a quarter of an hour, longer than this test.
func TestWireNodeDies(t *testing.T) {
	t.Parallel()
	m := newMesh(t)
	client := m.addPod("client", "client", "")
	p := m.addPod("p", "payments", "8080 9090=h2 5432=tcp")
	vip := netip.MustParseAddrPort("198.18.0.10:5432")
	p.ServeHTTP(t, "0.0.0.0:8080", newTickHandler("p"))
	p.ServeHTTP(t, "0.0.0.0:9090", newTickHandler("p"))
	p.ServeTCP(t, "0.0.0.0:5432", func(c *net.TCPConn) { _, _ = io.Copy(c, c) })
	m.setService(service{name: "payments", ports: "8080 9090=h2 5432=tcp", vip: vip.Addr()})
	for _, cluster := range []string{"payments.aether.internal", "payments.aether.internal:9090", vip.String()} {
		m.setEndpoints(cluster, p)
	}
	m.lab.RedirectTCP(client.Pod, resourcetest.VIPRanges(), vip)
	m.xds.Sync()
	c := client.newHTTP1Client(t)
	streams := []*tick{m.openTick(c, "payments.aether.internal"), m.openTick(c, "payments.aether.internal:9090")}
	raw, err := client.DialContext(t.Context(), "tcp", vip.String())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = raw.Close() }()
	_ = raw.SetDeadline(time.Now().Add(waitTimeout))
	echo := func() error {
		if _, err := io.WriteString(raw, "x"); err != nil {
			return err
		}
		_, err := io.ReadFull(raw, make([]byte, 1))
		return err
	}
	beats := []func() error{streams[0].exchangeLine, streams[1].exchangeLine, echo}
	for i, beat := range beats {
		if err := beat(); err != nil {
			t.Fatalf("stream %d: %v", i, err)
		}
	}
	if out, err := p.Run(t.Context(), "ip", "link", "set", "eth0", "down"); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	m.monitorConnections(client)
	var wg sync.WaitGroup
	for i, beat := range beats {
		wg.Go(func() {
			err := beat()
			if timeout, ok := errors.AsType[net.Error](err); err == nil || ok && timeout.Timeout() {
				t.Errorf("stream %d: %v, want that Envoy ends it", i, err)
			}
		})
	}
	wg.Wait()
}

// Every attempt still tries the only host of a service, because it may recover at any moment.
func TestWireOnlyHost(t *testing.T) {
	t.Parallel()
	m, client, _ := newReplicaMesh(t, 0)
	gone := m.lab.AddPod()
	only := resource.Endpoint{Addr: netip.AddrPortFrom(gone.Addr, resource.InboundPort), Weight: 1}
	if got := m.assignAndCount(client, 20, only); !maps.Equal(got, map[string]int{"503": 20}) {
		t.Errorf("got %v", got)
	}
	if n := m.envoy.Stat("cluster.payments_aether_internal.upstream_cx_none_healthy"); n != 0 {
		t.Errorf("%d attempts found no host", n)
	}
}

// An application's 5xx responses do not eject its host.
func TestWireErrorsAreNotOutliers(t *testing.T) {
	t.Parallel()
	m, client, pods := newReplicaMesh(t, 2)
	bad := m.addPod("bad", "payments", "8080")
	bad.ServeHTTP(t, "0.0.0.0:8080", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusServiceUnavailable)
	}))
	got := m.assignAndCount(client, 120, pods[0].asEndpoint(), pods[1].asEndpoint(), bad.asEndpoint())
	if got["503"] < 30 || got["p0"] < 30 || got["p1"] < 30 {
		t.Errorf("got %v, want a third each", got)
	}
}
