package node

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/containernetworking/plugins/pkg/ns"
	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/streamtest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// streamPath is a way to call a pod.
type streamPath string

const (
	byService  streamPath = "Service"
	byPodIP    streamPath = "pod IP"
	byHostname streamPath = "mesh hostname"
)

func listStreamPaths() []streamPath { return []streamPath{byService, byPodIP, byHostname} }

// streamScene is a client and a server, whose raw TCP port the test itself serves.
type streamScene struct {
	client   *node.Pod
	server   guarded
	listener *streamtest.Server
}

// addStreamScene adds two pods whose names begin with name.
func (c *cluster) addStreamScene(tb testing.TB, name string) (s streamScene) {
	tb.Helper()
	s.client = c.addNamed(tb, shop, servingPod(name+"-client"))
	server := c.addNamed(tb, shop, node.PodSpec{Name: name + "-server", Annotations: map[string]string{annotation.KeyPorts: "8080,5432=tcp"}})
	s.listener = streamtest.Listen(tb, server.Netns, 5432)
	s.server = c.expose(tb, server, s.client)
	nodetest.AwaitCaptured(tb, s.client, server)
	return s
}

func (s streamScene) findAddress(path streamPath, number uint16) string {
	return map[streamPath]string{
		byService:  s.server.service.Address(number + 1),
		byPodIP:    podAddress(s.server.Pod, number),
		byHostname: netip.AddrPortFrom(s.server.virtualIP, number).String(),
	}[path]
}

func (s streamScene) connect(t *testing.T, path streamPath) streamtest.Pair {
	t.Helper()
	return s.listener.Connect(t, s.client.Netns, s.findAddress(path, 5432))
}

// connectAll opens one connection for each path.
func (s streamScene) connectAll(t *testing.T) map[streamPath]streamtest.Pair {
	t.Helper()
	pairs := map[streamPath]streamtest.Pair{}
	for _, path := range listStreamPaths() {
		pairs[path] = s.connect(t, path)
	}
	return pairs
}

func hostOf(p *node.Pod) streamtest.Host { return streamtest.Host{Netns: p.Netns, Addresses: p.IPs()} }

// A stream of any size ends as it does on a direct connection, within a node and over a link with a delay. The sizes are
// those at which a buffer is just full when the stream ends.
func TestStreamSizes(t *testing.T) {
	const delay = 2 * time.Millisecond
	c := startAccessCluster(t, shop)
	s, outsider := c.addStreamScene(t, "sweep"), c.addOutsider(t, "outsider")
	mixed := c.addService(t, "mixed", s.server.Pod, outsider)
	sweep := func(t *testing.T, to *streamtest.Server, from *node.Pod, address string, limit int) map[streamtest.Case]streamtest.Result {
		t.Helper()
		return streamtest.Sweep(func() streamtest.Pair { return to.Connect(t, from.Netns, address) }, streamtest.ListBoundarySizes(limit))
	}
	from, to := c.addOutsider(t, "direct-client"), c.addOutsider(t, "direct-server")
	streamtest.Delay(t, hostOf(from), hostOf(to), delay)
	direct := sweep(t, streamtest.Listen(t, to.Netns, 9000), from, podAddress(to, 9000), 4<<20)
	compare := func(name, address string, limit int) {
		t.Run(name, func(t *testing.T) { streamtest.Compare(t, direct, sweep(t, s.listener, s.client, address, limit)) })
	}

	toClient := []string{s.client.IP().String() + "/32", "dev", "eth0", "congctl", "cubic"}
	inPod(t, s.server.Pod, append([]string{"ip", "route", "add"}, toClient...)...)
	compare("within a node", s.findAddress(byService, 5432), 128<<10)
	inPod(t, s.server.Pod, append([]string{"ip", "route", "del"}, toClient...)...)

	streamtest.Delay(t, hostOf(s.client), hostOf(s.server.Pod), delay)
	bridge := streamtest.Host{Netns: "/proc/self/ns/net", Addresses: []netip.Addr{netip.MustParseAddr("10.88.0.1")}}
	streamtest.Delay(t, bridge, streamtest.Host{Netns: s.server.Netns, Addresses: s.server.IPs()[:1]}, delay)
	for _, path := range listStreamPaths() {
		compare(string(path), s.findAddress(path, 5432), 4<<20)
	}
	compare("Service with a plaintext endpoint", mixed.Addresses(81)[0], 4<<20)
	compare("IPv6 Service with a plaintext endpoint", mixed.Addresses(81)[1], 2<<20) // docs/reference/protocols.md has the limit
}

// An upload to a Service that also has a plaintext endpoint ends even if its reader has filled every buffer.
func TestMixedServiceWithSlowReader(t *testing.T) {
	c := startAccessCluster(t, shop)
	s := c.addStreamScene(t, "slow")
	mixed := c.addService(t, "mixed", s.server.Pod, c.addOutsider(t, "outsider"))
	// A relay would carry the connection as a second one inside Envoy.
	p := s.listener.Connect(t, s.client.Netns, mixed.Address(81))
	stats, err := c.node.EnvoyAdmin(t.Context(), "/stats?filter=^tcp.relay.downstream_cx_total$")
	if must(t, err); stats != "tcp.relay.downstream_cx_total: 0\n" {
		t.Errorf("Envoy reports %q, want no relayed connection", stats)
	}
	want := streamtest.Result{Bytes: streamtest.Fill(t, p.Client), End: streamtest.EOF}
	must(t, p.Client.CloseWrite())
	if got := streamtest.Read(p.Server); got != want {
		t.Errorf("the server got %v, want %v", got, want)
	}
}

// A pod writes, closes and exits while megabytes are still on their way. DEL waits until they have left. If the peer reads
// nothing, DEL gives up, and the peer gets a reset instead of EOF. The cases run concurrently, each with its own pods.
func TestExitedPodDeliversData(t *testing.T) {
	const size, rate = 20_000_000, 2_000_000
	c := startAccessCluster(t, shop)
	var cases []func()
	for i, tt := range []struct {
		path      streamPath
		direction streamtest.Direction
		isStalled bool
	}{
		{byService, streamtest.Upload, false},
		{byPodIP, streamtest.Upload, false},
		{byHostname, streamtest.Upload, false},
		{byService, streamtest.Download, false},
		{byHostname, streamtest.Download, false},
		{byService, streamtest.Upload, true},
		{byPodIP, streamtest.Upload, true},
		{byService, streamtest.Download, true},
		{byHostname, streamtest.Download, true},
	} {
		s := c.addStreamScene(t, "exit"+strconv.Itoa(i))
		writer, reader := s.connect(t, tt.path).Ends(tt.direction)
		exit := func() {
			exited := s.client
			if tt.direction == streamtest.Download {
				exited = s.server.Pod
			}
			s.listener.Close()
			_, _ = writer.CloseWrite(), writer.Close() // another case's child process may have a copy of the descriptor
			// containerd calls the loopback plugin's DEL first.
			_, err := exited.Exec(t.Context(), "ip", "link", "set", "lo", "down")
			if err := errors.Join(err, exited.Delete(t.Context())); err != nil {
				t.Errorf("%+v: %v", tt, err)
			}
		}
		cases = append(cases, func() {
			if tt.isStalled {
				written := streamtest.Fill(t, writer)
				exit()
				if got := streamtest.Read(reader); got.End != streamtest.Reset {
					t.Errorf("%+v: the reader got %v of %d bytes, want a reset", tt, got, written)
				}
				return
			}
			read := make(chan streamtest.Result)
			go func() { read <- streamtest.Read(streamtest.Throttle(reader, rate)) }()
			_, err := writer.Write(make([]byte, size))
			exit()
			if got := <-read; err != nil || got != (streamtest.Result{Bytes: size, End: streamtest.EOF}) {
				t.Errorf("%+v: the reader got %v, want %d bytes and EOF; the writer got %v", tt, got, size, err)
			}
		})
	}
	var running sync.WaitGroup
	for _, run := range cases {
		running.Go(run)
	}
	running.Wait()
}

// If the mesh cuts a raw TCP connection, both applications get a reset. The subtests share a cluster.
func TestCutStreams(t *testing.T) {
	c := startAccessCluster(t, shop)
	wantResets := func(t *testing.T, pairs map[streamPath]streamtest.Pair) {
		t.Helper()
		for path, p := range pairs {
			for name, conn := range map[string]*net.TCPConn{"client": p.Client, "server": p.Server} {
				if got := streamtest.Read(conn); got.End != streamtest.Reset {
					t.Errorf("%s: the %s got %v, want a reset", path, name, got)
				}
			}
		}
	}
	t.Run("revocation", func(t *testing.T) {
		s := c.addStreamScene(t, "revoked")
		pairs := s.connectAll(t)
		c.AnnotatePod(t, s.server.Pod, map[string]string{annotation.KeyAllow: "*=none"})
		wantResets(t, pairs)
	})
	s := c.addStreamScene(t, "cut")
	t.Run("killed client", func(t *testing.T) { s.checkKilledClient(t) })
	t.Run("killed Envoy", func(t *testing.T) {
		pairs, halfClosed := s.connectAll(t), s.connect(t, byService)
		pairs["pods that have left the mesh"] = c.connectAndLeave(t)
		if got := halfClosed.Transfer(streamtest.Upload, nil); got.End != streamtest.EOF {
			t.Fatalf("the half-close arrived as %v", got)
		}
		must(t, c.node.Envoy.Kill())
		wantResets(t, pairs)
		if got := streamtest.Read(halfClosed.Client); got.End != streamtest.Reset {
			t.Errorf("a client that had half-closed got %v, want a reset", got)
		}
		must(t, c.node.StartEnvoy(t.Context()))
	})
}

// connectAndLeave returns a connection through the mesh between two pods that have only the label, which is then removed.
func (c *cluster) connectAndLeave(t *testing.T) streamtest.Pair {
	t.Helper()
	const namespace = "leaving"
	c.CreateNamespace(t, namespace, annotation.KeyServices)
	client, server := c.addNamed(t, namespace, servingPod("client")), c.addNamed(t, namespace, servingPod("server"))
	nodetest.AwaitCaptured(t, client, server)
	p := streamtest.Listen(t, server.Netns, 5432).Connect(t, client.Netns, podAddress(server, 5432))
	c.LabelNamespace(t, namespace, annotation.KeyServices, "")
	for _, pod := range []*node.Pod{client, server} {
		wait.Until(t, pod.Spec.Name+" has left", func() bool {
			rules, err := pod.Exec(t.Context(), "nft", "list", "chain", "inet", "portolan", "output")
			return err == nil && !strings.Contains(rules, "pod addresses")
		})
	}
	return p
}

// checkKilledClient checks what docs/reference/protocols.md says about a client whose kernel resets its connection: the server gets
// the data, and then a reset.
func (s streamScene) checkKilledClient(t *testing.T) {
	t.Helper()
	for path, p := range s.connectAll(t) {
		_, err := io.WriteString(p.Client, "part")
		must(t, err)
		must(t, p.Client.SetLinger(0))
		must(t, p.Client.Close())
		if got := streamtest.Read(p.Server); got != (streamtest.Result{Bytes: len("part"), End: streamtest.Reset}) {
			t.Errorf("%s: the server got %v", path, got)
		}
	}
}

// A large upload waits for as long as its server is busy, although the server's Envoy reads nothing meanwhile.
func TestUploadToBusyServer(t *testing.T) {
	const size, busy = 30_000_000, 25 * time.Second
	c := startAccessCluster(t, shop)
	s := c.addStreamScene(t, "busy")
	outsider := c.addEdited(t, servingPod("outsider"), func(p *corev1.Pod) { p.Labels = map[string]string{annotation.KeyManaged: "false"} })
	arrived := make(chan *node.Pod, 1)
	for _, p := range []*node.Pod{s.server.Pod, outsider} {
		serveInPod(t, p, ":8080", func(w http.ResponseWriter, r *http.Request) {
			if r.Method == http.MethodPost {
				arrived <- p
				time.Sleep(busy)
			}
			n, _ := io.Copy(io.Discard, r.Body)
			_, _ = fmt.Fprint(w, n)
		})
	}
	send := func(method, address string, body []byte) string {
		request, err := http.NewRequestWithContext(t.Context(), method, "http://"+address, bytes.NewReader(body))
		if err != nil {
			return err.Error()
		}
		request.Host = s.server.meshName + ":8080"
		response, err := httpClientIn(s.client).Do(request)
		if err != nil {
			return err.Error()
		}
		defer response.Body.Close()
		text, _ := io.ReadAll(response.Body)
		return fmt.Sprint(response.StatusCode, " ", string(text))
	}
	var uploads sync.WaitGroup
	defer uploads.Wait()
	body := make([]byte, size)
	// uploadTo starts uploads until each of the pods has received one.
	uploadTo := func(address string, pods ...*node.Pod) {
		wait.Until(t, address+" responds", func() bool { return send(http.MethodGet, address, nil) == "200 0" })
		wait.Until(t, "each pod behind "+address+" has an upload", func() bool {
			finished := make(chan struct{})
			uploads.Go(func() {
				defer close(finished)
				if got := send(http.MethodPost, address, body); got != fmt.Sprint("200 ", size) {
					t.Errorf("%s: %s", address, got)
				}
			})
			select {
			case p := <-arrived:
				pods = slices.DeleteFunc(pods, func(other *node.Pod) bool { return other == p })
			case <-finished:
			}
			return len(pods) == 0 || t.Failed()
		})
	}
	uploadTo(s.findAddress(byService, 8080), s.server.Pod)
	uploadTo(s.findAddress(byHostname, 8080), s.server.Pod)
	uploadTo(c.addService(t, "mixed", s.server.Pod, outsider).Address(80), s.server.Pod, outsider)
}

// serveInPod serves HTTP from this process until the test finishes.
func serveInPod(t *testing.T, p *node.Pod, address string, handler http.HandlerFunc) {
	t.Helper()
	var listener net.Listener
	must(t, ns.WithNetNSPath(p.Netns, func(ns.NetNS) (err error) {
		listener, err = net.Listen("tcp", address)
		return err
	}))
	server := &http.Server{Handler: handler}
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() { _ = server.Close() })
}
