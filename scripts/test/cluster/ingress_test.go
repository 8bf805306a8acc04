package cluster

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/scripts/harness/answer"
	"github.com/portolan-mesh/portolan/scripts/harness/page"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// outsideHost is the hostname that outside clients use.
const outsideHost = "shop.example.org"

// The pages whose commands TestIngress runs.
const ingressGuide, ingressReference = "docs/guides/ingress.md", "docs/reference/ingress.md"

// withPlugin precedes a page's commands. The test's kubectl puts --kubeconfig first, and then refuses to run a plugin.
const withPlugin = `kubectl() { if [ "$1" = portolan ]; then shift; kubectl-portolan "$@"; else command kubectl "$@"; fi; }`

// The commands of docs/guides/ingress.md take Traefik from plaintext through pod IPs to the ClusterIP, and check names the missing
// step each time. Requests from outside the cluster then reach a strict backend through Traefik and nginx, with the proxy's
// identity, the route's weights and metrics. A hostNetwork controller gets none of that until it uses hostPort.
func TestIngress(t *testing.T) {
	s := startIngressScenario(t)
	traefik, secure, nginx := s.newEntrance("http", 30080, "traefik"), s.newEntrance("https", 30443, "traefik"), s.newEntrance("http", 30081, "nginx")
	edge := s.newEntrance("http", 8000, "traefik")
	const skipped = `skip the route of shop/web:80 \(HTTPRoute shop/web\): `

	s.runSection(t, ingressGuide, "## Split external traffic")
	s.awaitRouteAccepted(t, "shop", "httproutes", "web")
	traefik.awaitStatus(t, "/", http.StatusOK)
	s.awaitPlugin(t, 0, []string{"check"}, `warning: plaintext calls from ingress/traefik-\S+ `+skipped+"add it to the mesh")

	s.runSection(t, ingressGuide, "## Add the controller to the mesh")
	traefikPod := s.awaitPods(t, "ingress", "app=traefik", 1)[0]
	traefik.awaitStatus(t, "/", http.StatusOK)
	traefik.wantCanaryShare(t, 0)
	s.awaitPlugin(t, 0, []string{"check"}, "warning: calls from ingress/traefik to pod IPs "+skipped+".*nativelb=true")

	s.runSection(t, ingressGuide, "## Call the ClusterIP")
	traefik.awaitIdentity(t)

	s.apply(t, "ingress", s.renderTraefik(t, "DaemonSet", "traefik-edge", true))
	edge.awaitStatus(t, "/", http.StatusOK)
	edge.wantCanaryShare(t, 0)
	s.awaitPlugin(t, 0, []string{"check"}, `warning: plaintext calls from \S+, the address of the hostNetwork pod ingress/traefik-edge-\S+, `+skipped+".*hostPort")

	s.runSection(t, ingressGuide, "## Admit only the controller")
	s.runSection(t, ingressReference, "## Use plain nginx")
	s.apply(t, "ingress", s.renderNginx())
	nginxPod := s.awaitPods(t, "ingress", "app=nginx", 1)[0]
	awaitRefused(t, plainCall{s.clientOutside(), s.stable.Status.PodIP + ":8080"})
	awaitRefused(t, plainCall{s.clientOutside(), s.stable.Status.PodIP + ":9090"}) // only strict closes this port
	edge.awaitStatus(t, "/", http.StatusBadGateway)
	traefik.checkRequests(t, &traefikPod)
	secure.checkRequests(t, &traefikPod)
	nginx.checkRequests(t, &nginxPod)
	s.wantGRPC(t, traefik)
	s.wantGRPC(t, s.newEntrance("http", 30090, "nginx"))
	s.runSection(t, ingressGuide, "## See the requests")
	s.awaitRequestMetrics(t)

	s.runSection(t, ingressReference, "## hostNetwork controllers")
	edge.checkRequests(t, &s.awaitPods(t, "ingress", "app=traefik-edge", 1)[0])
	s.awaitNoSkips(t)

	s.kubectl(t, "annotate", "namespace", "ingress", "--overwrite", "allow.inbound.aether.io/traefik=*=mesh")
	awaitRefused(t, plainCall{s.clientOutside(), traefik.address})

	s.runSection(t, ingressGuide, "## Undo")
	traefik.awaitStatus(t, "/admin", http.StatusOK)
}

// ingressScenario has the application on node2 and the proxies on node1.
type ingressScenario struct {
	*cluster
	// stable is the only pod of the Service web, so that only the route leads to the canary.
	stable corev1.Pod
	nodeIP string
}

func startIngressScenario(t *testing.T) *ingressScenario {
	t.Helper()
	s := &ingressScenario{cluster: newScenario(t, "shop", "ingress")}
	t.Cleanup(func() {
		if t.Failed() {
			logs, err := s.kubectlInput(context.WithoutCancel(t.Context()), "", "-n", "ingress", "logs", "--selector=app", "--prefix", "--ignore-errors")
			t.Logf("the proxies' logs (%v):\n%s", err, logs)
		}
	})
	s.setServicesLabel(t, "shop", mutualTLS)
	app := webIngress + renderService("web", "web, version: v1", httpPort)
	for _, version := range []string{"v1", "v2"} {
		labels, container := "web, version: "+version, renderContainer("http:8080 h2:9090", "readinessProbe: {httpGet: {port: 8080}, periodSeconds: 1}")
		app += renderPod("web-"+version, labels, "node2", container) + renderService("web-"+version, labels, httpPort)
	}
	s.apply(t, "shop", app)
	s.apply(t, "ingress", traefikSetup+s.renderTraefik(t, "Deployment", "traefik", false))
	s.stable, s.nodeIP = s.awaitPods(t, "shop", "app=web", 2)[0], s.awaitPods(t, "ingress", "app=traefik", 1)[0].Status.HostIP
	return s
}

func (s *ingressScenario) runSection(t *testing.T, path, heading string) {
	t.Helper()
	script, err := page.Script(repo.Path(path), heading)
	if err != nil {
		t.Fatal(err)
	}
	s.runScript(t, withPlugin+"\n"+script)
	logChecked(t, "ran %q", heading)
}

// awaitNoSkips waits until check reports no skipped route, although the backends still get probes. Without a restart,
// Traefik keeps an idle connection for 90 seconds, and conntrack remembers it for two more minutes.
func (s *ingressScenario) awaitNoSkips(t *testing.T) {
	t.Helper()
	wait.Within(t, 5*time.Minute, func() string {
		out, err := s.runPlugin(t, "check")
		if err != nil || strings.Contains(out, "skipped routes") {
			time.Sleep(5 * time.Second) // each check costs much CPU time
			return fmt.Sprintf("%v:\n%s", err, out)
		}
		logChecked(t, "the findings are gone:\n%s", out)
		return ""
	})
}

func (s *ingressScenario) wantGRPC(t *testing.T, e entrance) {
	t.Helper()
	wait.Within(t, waitTimeout, func() string {
		out, _ := s.clientOutside().command(t.Context(), "grpc", e.address).Output()
		var reply answer.GRPC
		if err := json.Unmarshal(out, &reply); err != nil || reply.Code != "OK" || !e.isIdentified(reply.XFCC) {
			return fmt.Sprintf("gRPC through %s: %s (%v)", e.account, out, err)
		}
		return ""
	})
}

// awaitRequestMetrics waits until the proxies' node has counted the requests of both proxies to both backends.
func (s *ingressScenario) awaitRequestMetrics(t *testing.T) {
	t.Helper()
	for _, proxy := range []string{"traefik", "nginx"} {
		for _, backend := range []string{"web-v1", "web-v2"} {
			labels := []string{"portolan_requests_total{", `source_namespace="ingress"`, `source_service="` + proxy + `"`, `destination_service="` + backend + `"`, `code="200"`}
			wait.Within(t, waitTimeout, func() string {
				for line := range strings.Lines(s.inNode(t, "node1", "curl", "-sS", "http://"+net.JoinHostPort(s.nodeIP, "15073")+"/metrics")) {
					if !slices.ContainsFunc(labels, func(l string) bool { return !strings.Contains(line, l) }) {
						return ""
					}
				}
				return fmt.Sprintf("no series has %q", labels)
			})
		}
	}
}

// entrance is a port of node1 at which a client outside the cluster reaches a proxy.
type entrance struct {
	scheme, address string
	// account is the proxy's ServiceAccount.
	account string
	client  *http.Client
}

func (s *ingressScenario) newEntrance(scheme string, port int, account string) entrance {
	selfSigned := &tls.Config{InsecureSkipVerify: true} // Traefik generates its certificate
	return entrance{scheme, net.JoinHostPort(s.nodeIP, fmt.Sprint(port)), account, &http.Client{Transport: &http.Transport{TLSClientConfig: selfSigned}}}
}

func (e entrance) isIdentified(xfcc string) bool {
	return strings.HasSuffix(xfcc, "URI=spiffe://aether.internal/ns/ingress/sa/"+e.account)
}

func (e entrance) sendRequest(t *testing.T, path string, header http.Header) (*http.Response, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	t.Cleanup(cancel)
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, e.scheme+"://"+e.address+path, http.NoBody)
	if err != nil {
		return nil, err
	}
	req.Host, req.Header = outsideHost, header
	return e.client.Do(req)
}

// fetchEcho returns the status, and for a 200 what the application has received.
func (e entrance) fetchEcho(t *testing.T, path string, header http.Header) (status int, echo answer.Echo, err error) {
	t.Helper()
	resp, err := e.sendRequest(t, path, header)
	if err != nil {
		return 0, echo, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode == http.StatusOK {
		err = json.Unmarshal(body, &echo)
	}
	return resp.StatusCode, echo, err
}

func (e entrance) awaitStatus(t *testing.T, path string, want int) {
	t.Helper()
	wait.Within(t, waitTimeout, func() string {
		if status, _, err := e.fetchEcho(t, path, http.Header{}); status != want || err != nil {
			return fmt.Sprintf("%s%s: got %d, %v; want %d", e.address, path, status, err, want)
		}
		return ""
	})
}

// awaitIdentity waits until a request arrives with the proxy's identity and the route applies.
func (e entrance) awaitIdentity(t *testing.T) {
	t.Helper()
	wait.Within(t, waitTimeout, func() string {
		if status, echo, err := e.fetchEcho(t, "/", http.Header{}); !e.isIdentified(echo.XFCC) || echo.Pod != "web-v2" {
			return fmt.Sprintf("%s: got %d, %v, %+v", e.address, status, err, echo)
		}
		return ""
	})
}

// wantCanaryShare sends requests over a keep-alive connection. All must succeed, and the canary's percentage must be
// within five standard deviations.
func (e entrance) wantCanaryShare(t *testing.T, percent float64) {
	t.Helper()
	const requests = 400
	canary, share := 0.0, percent/100
	for range requests {
		status, echo, err := e.fetchEcho(t, "/", http.Header{})
		if status != http.StatusOK || err != nil {
			t.Fatalf("%s: got %d, %v", e.address, status, err)
		}
		if echo.Pod == "web-v2" {
			canary++
		}
	}
	if math.Abs(canary-requests*share) > 5*math.Sqrt(requests*share*(1-share)) {
		t.Errorf("%s: the canary got %v of %d requests, want %v%%", e.address, canary, requests, percent)
	}
	logChecked(t, "the canary got %v of %d requests through %s at %s", canary, requests, e.account, e.address)
}

// checkRequests checks what the page promises for a proxy that is in the mesh and calls the ClusterIP.
func (e entrance) checkRequests(t *testing.T, proxy *corev1.Pod) {
	t.Helper()
	e.awaitIdentity(t)
	e.awaitStatus(t, "/admin", http.StatusForbidden)
	e.wantCanaryShare(t, 10)
	e.wantWebSocket(t)

	var client string
	conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", e.address)
	if err == nil {
		client, _, _ = net.SplitHostPort(conn.LocalAddr().String())
		err = conn.Close()
	}
	_, echo, errEcho := e.fetchEcho(t, "/", http.Header{"X-Forwarded-Client-Cert": {"URI=spiffe://aether.internal/ns/ops/sa/cli"}})
	if err := errors.Join(err, errEcho); err != nil {
		t.Fatal(err)
	}
	source, _, _ := net.SplitHostPort(echo.Remote)
	got := []string{echo.Authority, strings.Join(echo.Headers["X-Forwarded-For"], ","), echo.Headers.Get("X-Forwarded-Proto"), source}
	if want := []string{outsideHost, client, e.scheme, proxy.Status.PodIP}; !slices.Equal(got, want) {
		t.Errorf("%s: the application got the host, client, scheme and source %q, want %q", e.address, got, want)
	}
	if all := echo.Headers["X-Forwarded-Client-Cert"]; len(all) != 1 || !e.isIdentified(all[0]) || strings.Contains(all[0], "ns/ops") {
		t.Errorf("%s: the application got the identities %q", e.address, all)
	}
}

func (e entrance) wantWebSocket(t *testing.T) {
	t.Helper()
	resp, err := e.sendRequest(t, "/", http.Header{
		"Connection": {"Upgrade"}, "Upgrade": {"websocket"}, "Sec-Websocket-Version": {"13"}, "Sec-Websocket-Key": {"AAAAAAAAAAAAAAAAAAAAAA=="},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	socket, ok := resp.Body.(io.ReadWriter)
	if !ok {
		t.Fatalf("%s: the upgrade got %s", e.address, resp.Status)
	}
	defer time.AfterFunc(waitTimeout, func() { _ = resp.Body.Close() }).Stop()
	const message = "ping"
	echoed := make([]byte, len(message))
	if _, err = io.WriteString(socket, message); err == nil {
		_, err = io.ReadFull(socket, echoed)
	}
	if string(echoed) != message {
		t.Errorf("%s: the WebSocket echoed %q, %v", e.address, echoed, err)
	}
}
