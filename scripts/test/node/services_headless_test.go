package node

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// addHeadless creates a headless Service in shop with these ports, which lists the pods.
func (c *cluster) addHeadless(t *testing.T, name string, ports []corev1.ServicePort, pods ...*node.Pod) *controlplane.Service {
	t.Helper()
	s := c.CreateService(t, shop, name, corev1.ServiceSpec{ClusterIP: corev1.ClusterIPNone, Ports: ports})
	s.SetEndpoints(t, pods...)
	return s
}

// headlessScene has the headless Service peers with webPorts. Its second pod is not ready.
type headlessScene struct {
	*cluster

	client *node.Pod
	pods   []*node.Pod
	peers  *controlplane.Service
}

// Calls to the pods of a headless Service are HTTP on its marked ports, and reach the pod that the client dialed. The subtests
// share a cluster, whose start takes longer than they do.
func TestHeadlessService(t *testing.T) {
	s := headlessScene{cluster: startServicesCluster(t)}
	s.client, s.pods = s.addBuyer(t), []*node.Pod{s.addServer(t, "peer-0"), s.addServer(t, "peer-1")}
	outsider := s.addOutsider(t, "outsider")
	nodetest.AwaitCaptured(t, s.client, s.pods...)
	nodetest.CountArrivals(t, s.pods...)
	route{s.client, podAddress(s.pods[0], 8080), probeHTTP}.await(t, s.pods[0])
	older := holdWebSocket(t, s.client, podAddress(s.pods[0], 8080), "peer-0")

	s.peers = s.addHeadless(t, "peers", webPorts())
	s.peers.ListEndpoints(t, controlplane.Endpoint{Spec: s.pods[0].Spec, IPs: s.pods[0].IPs()},
		controlplane.Endpoint{Spec: s.pods[1].Spec, IPs: s.pods[1].IPs(), Unready: true}, controlplane.Endpoint{Spec: outsider.Spec, IPs: outsider.IPs()})
	t.Run("the dialed pod", s.checkDialedPod)
	t.Run("unmeshed pod, and a call to itself", func(t *testing.T) {
		route{s.client, podAddress(outsider, 8080), probeHTTP}.await(t, outsider)
		route{s.pods[0], podAddress(s.pods[0], 8080), probeHTTP}.want(t, s.pods[0])
	})
	t.Run("tools", s.checkTools)
	t.Run("other protocols", s.checkOtherProtocols)
	t.Run("limits and faults", s.checkLimits)
	t.Run("Services disagree", s.checkDisagreement)
	t.Run("stopped application", s.checkStoppedApplication)
	t.Run("graceful stop of a gRPC server", s.checkGracefulGRPC)
	t.Run("graceful stop of an HTTP/1.1 server", s.checkGracefulHTTP)
	t.Run("requests before the port counts as closed", s.checkEarlyRequests)
	t.Run("reused IP", s.checkReusedIP)
	wantAlive(t, older)
	if got := timeoutCounters(t, s.node); len(got) > 0 {
		t.Errorf("calls waited for a timeout: %v", got)
	}
}

func (s headlessScene) checkDialedPod(t *testing.T) {
	for _, p := range s.pods {
		for i, ip := range p.IPs() {
			address := netip.AddrPortFrom(ip, 8080).String()
			awaitIdentity(t, s.client, address, true)
			route{s.client, address, probeHTTP}.want(t, p)
			echo, err := callHTTP(t.Context(), s.client, address)
			must(t, err)
			wantRemote(t, echo, s.client.IPs()[i])
		}
		for _, host := range []string{"peers", "peer-0.peers.shop.svc.cluster.local:8080", podAddress(s.pods[1], 8080)} {
			got, err := s.client.Curl(t.Context(), "-H", "Host: "+host, "http://"+podAddress(p, 8080)+"/")
			if err != nil || !strings.HasPrefix(got.String(), "200 "+p.Spec.Name) || got.Echo.Authority != host {
				t.Errorf("%s with the Host %s: %s with the Host %q (%v)", p.Spec.Name, host, got, got.Echo.Authority, err)
			}
		}
		route{s.client, podAddress(p, 5432), probeTCP}.want(t, p)
	}
	nodetest.WantOnlyMesh(t, s.pods...)
	nodetest.AwaitMetric(t, 6, "portolan_requests_total", `reporter="source"`, `destination_service="peers"`, `port="8080"`, `protocol="http"`, `code="200"`)
	nodetest.AwaitMetric(t, 6, "portolan_requests_total", `reporter="destination"`, `source_service="buyer"`, `port="8080"`, `code="200"`)
}

func (s headlessScene) checkTools(t *testing.T) {
	for _, pod := range []string{"client", "peer-0"} {
		tap := startTap(t, s.node, pod)
		_, err := s.client.Curl(t.Context(), "http://"+podAddress(s.pods[0], 8080)+"/watched")
		must(t, err)
		tap.awaitLine(t, `GET /watched`)
	}
	for _, target := range []string{podAddress(s.pods[0], 8080), "peers:8080"} {
		out := awaitRegistrarOutput(t, s.node, "explain --verbose shop/client "+target, 0, "HTTP, as the headless Service shop/peers marks")
		if strings.Contains(out, "raw TCP") || strings.Contains(out, "no recent call") {
			t.Errorf("explain misses the requests to %s: %s", target, out)
		}
		if !strings.Contains(out, "reconnect --outdated -n shop") {
			t.Errorf("explain misses the older connection to %s: %s", target, out)
		}
	}
	awaitRegistrarOutput(t, s.node, "explain --verbose shop/client "+podAddress(s.pods[0], 5432), 0, "raw TCP, because port 81 of the Service peers ")
	awaitRegistrarOutput(t, s.node, "status", 0, `shop/peers - by pod IP 80=http, 81=tcp`)
}

func (s headlessScene) checkOtherProtocols(t *testing.T) {
	p := s.pods[0]
	server := serveTLS(t, p, 8443)
	s.addHeadless(t, "secure", []corev1.ServicePort{controlplane.Port("http", 443, 8443)}, p)
	client := httpClientIn(s.client)
	transport := client.Transport.(*http.Transport)
	transport.TLSClientConfig, transport.DisableKeepAlives = server.Client().Transport.(*http.Transport).TLSClientConfig.Clone(), true
	transport.TLSClientConfig.ServerName = "example.com" // a name in httptest's certificate
	wait.Until(t, "TLS has passed through the HTTP port", func() bool {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://"+podAddress(p, 8443), nil)
		must(t, err)
		response, err := client.Do(request)
		must(t, err)
		must(t, response.Body.Close())
		return nodetest.SumMetric(t, "portolan_connections_total", `destination_service="secure"`, `port="8443"`, `protocol="tcp"`) > 0
	})
}

func (s headlessScene) checkLimits(t *testing.T) {
	p, target := s.pods[1], podAddress(s.pods[1], 8080)+"/"
	s.AnnotatePod(t, p, map[string]string{annotation.KeyFault: "8080 from=mesh abort=507 until=" + time.Now().Add(time.Hour).Format(time.RFC3339)})
	awaitPathStatus(t, s.client, target, http.StatusInsufficientStorage)
	route{s.client, podAddress(s.pods[0], 8080), probeHTTP}.want(t, s.pods[0])
	s.AnnotatePod(t, p, map[string]string{annotation.KeyFault: "", annotation.KeyRateLimit: "8080=1"})
	awaitPathStatus(t, s.client, target, http.StatusTooManyRequests)
	for _, code := range []string{`code="507"`, `code="429"`} {
		nodetest.AwaitMetric(t, 1, "portolan_requests_total", `reporter="source"`, `destination_service="peers"`, code)
	}
}

// checkDisagreement makes the port raw TCP and HTTP again, and then restarts the registrar. None of that closes a connection.
func (s headlessScene) checkDisagreement(t *testing.T) {
	address := podAddress(s.pods[0], 8080)
	open := []*heldStream{holdGRPC(t, s.client, address), holdWebSocket(t, s.client, address, "peers"), holdRequests(t, s.client, address)}
	other := s.CreateService(t, shop, "other", corev1.ServiceSpec{Ports: []corev1.ServicePort{controlplane.Port("tcp", 80, 8080)}})
	other.SetEndpoints(t, s.pods[0])
	awaitIdentity(t, s.client, address, false)
	awaitRegistrarOutput(t, s.node, "explain --verbose shop/client "+address, 0, "raw TCP, because port 80 of the Service other is not marked as HTTP")
	awaitRegistrarOutput(t, s.node, "status", 0, "port 80 is raw TCP at pod peer-0, because port 80 of the Service other ")
	open = append(open, holdRequests(t, s.client, address))
	wantAlive(t, open...)
	other.Delete(t)
	awaitIdentity(t, s.client, address, true)
	must(t, s.node.Registrar.Kill())
	wantAlive(t, open...)
	must(t, s.node.StartRegistrar(t.Context()))
	must(t, s.node.WaitReady(t.Context()))
	awaitIdentity(t, s.client, address, true)
	wantAlive(t, open...)
}

// checkStoppedApplication checks that a client loses its connection to a pod whose application has stopped listening, so that it can
// call another pod. A response in progress still finishes.
func (s headlessScene) checkStoppedApplication(t *testing.T) {
	p, finish := s.pods[0], make(chan struct{})
	address, listener := podAddress(p, 8081), listenIn(t, p, 8081)
	server := &http.Server{ReadHeaderTimeout: readyTimeout, Protocols: new(http.Protocols), Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_ = http.NewResponseController(w).Flush()
		<-finish
		_, _ = io.WriteString(w, "whole")
	})}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	go func() { _ = server.Serve(listener) }()
	s.addHeadless(t, "stopping", []corev1.ServicePort{controlplane.Port("grpc", 8081, 8081), controlplane.Port("http", 8082, 8082)}, p)
	awaitRefused(t, s.client, podAddress(p, 8082)) // it shows that the Service applies
	http1, http2 := dialFrom(t, s.client, address), httpClientIn(s.client)
	transport := http2.Transport.(*http.Transport)
	transport.Protocols, transport.DisableKeepAlives = new(http.Protocols), false
	transport.Protocols.SetUnencryptedHTTP2(true)
	get := func() (*http.Response, error) {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+address, nil)
		must(t, err)
		return http2.Do(request)
	}
	pending, err := get()
	must(t, err)
	defer pending.Body.Close()

	go func() { _ = server.Shutdown(t.Context()) }()
	awaitRefused(t, s.client, address)
	if err := requestOn(http1)(); err == nil || !strings.Contains(err.Error(), "503") {
		t.Errorf("the first request after the stop: %v, want a 503", err)
	}
	must(t, http1.SetReadDeadline(time.Now().Add(readyTimeout)))
	if _, err := http1.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
		t.Errorf("the HTTP/1.1 connection after that: %v, want EOF", err)
	}
	wait.Until(t, "the HTTP/2 client has dialed again", func() bool {
		response, err := get()
		if err == nil {
			_ = response.Body.Close()
		}
		return errors.Is(err, syscall.ECONNREFUSED)
	})
	close(finish)
	if body, err := io.ReadAll(pending.Body); err != nil || string(body) != "whole" {
		t.Errorf("the response in progress: %q (%v)", body, err)
	}
}

// checkReusedIP checks that a pooled connection closes with its pod, as it does without the mesh. Its client would otherwise never
// resolve the hostname again, and would call the next pod at that address.
func (s headlessScene) checkReusedIP(t *testing.T) {
	first := s.addServer(t, "first")
	address, ip := podAddress(first, 8080), first.IP()
	// The port must not count as closed when the application stops, because the module would then close the used connection.
	service := s.addHeadless(t, "moving", append(webPorts(), listOpenPorts(8080)...), first)
	awaitIdentity(t, s.client, address, true)
	used, spare := dialFrom(t, s.client, address), dialFrom(t, s.client, address)
	must(t, requestOn(used)())
	neighbor := holdRequests(t, s.client, podAddress(s.pods[0], 8080))

	s.DeletePod(t, first)
	service.SetEndpoints(t)
	for _, conn := range []net.Conn{used, spare} {
		must(t, conn.SetReadDeadline(time.Now().Add(readyTimeout)))
		if _, err := conn.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("an idle connection to the deleted pod: %v, want a reset", err)
		}
	}
	spec := servingPod("second", "http:8080")
	spec.IP = ip
	second := s.addEdited(t, spec, func(p *corev1.Pod) { p.Spec.ServiceAccountName = "second" })
	service.SetEndpoints(t, second)
	_, err := s.client.Exec(t.Context(), "ip", "neighbor", "flush", "all") // the bridge does not announce the new MAC address
	must(t, err)
	route{s.client, address, probeHTTP}.await(t, second)
	awaitIdentity(t, s.client, address, true)
	route{s.client, address, probeHTTP}.want(t, second)
	wantAlive(t, neighbor)
}

// holdRequests keeps sending requests over one connection, which no client replaces.
func holdRequests(t *testing.T, from *node.Pod, address string) *heldStream {
	t.Helper()
	return holdStream(t, "a connection with requests", requestOn(dialFrom(t, from, address)))
}

func requestOn(conn net.Conn) func() error {
	reader := bufio.NewReader(conn)
	return func() error {
		if _, err := io.WriteString(conn, "GET / HTTP/1.1\r\nHost: peers\r\n\r\n"); err != nil {
			return err
		}
		response, err := http.ReadResponse(reader, nil)
		if err != nil {
			return err
		}
		if err := response.Body.Close(); err != nil || response.StatusCode != http.StatusOK {
			return errors.Join(err, fmt.Errorf("got %s", response.Status))
		}
		return nil
	}
}
