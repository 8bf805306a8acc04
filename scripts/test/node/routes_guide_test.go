package node

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/page"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// guidePages are the pages with examples of routes, below docs.
var guidePages = []string{"guides/canary.md", "concepts/routes.md", "guides/timeouts-and-retries.md", "reference/routes.md", "reference/hostnames.md"}

// Each YAML example in guidePages has the effect that its page describes. They are applied in the pages' order.
func TestRoutesGuide(t *testing.T) {
	steps := []struct {
		heading string
		check   func(*guideCluster, *testing.T)
	}{
		{"Split the requests", (*guideCluster).checkCanary},
		{"Send testers to the new version", (*guideCluster).checkHeader},
		{"Promote the new version", (*guideCluster).checkPromoted},
		{"Which rule wins", (*guideCluster).checkPrecedence},
		{"Set a timeout", (*guideCluster).checkTimeout},
		{"Retry requests", (*guideCluster).checkRetry},
		{"Combine them with a canary", (*guideCluster).checkCombined},
		{"Headless Services", (*guideCluster).checkHeadless},
		{"Match a gRPC method", (*guideCluster).checkMethod},
		{"Mirror requests", (*guideCluster).checkMirror},
		{"Route across namespaces", (*guideCluster).checkOtherNamespace},
		{"Use a backend in another namespace", (*guideCluster).checkWithoutGrant},
		{"Use a backend in another namespace", (*guideCluster).checkWithGrant},
		{"Routes", (*guideCluster).checkHostname},
	}
	examples := parseGuideExamples(readGuides(t))
	var found, checked []string
	for _, e := range examples {
		found = append(found, e.heading)
	}
	for _, s := range steps {
		checked = append(checked, s.heading)
	}
	if !slices.Equal(found, checked) {
		t.Fatalf("the pages have examples under %q, but the test checks %q", found, checked)
	}
	g := startGuideCluster(t)
	for i, s := range steps {
		t.Run(s.heading, func(t *testing.T) {
			g.Server.Apply(t, examples[i].manifest)
			s.check(g, t)
		})
	}
}

// readGuides returns the text of all guidePages.
func readGuides(t *testing.T) string {
	t.Helper()
	var all strings.Builder
	for _, name := range guidePages {
		text, err := os.ReadFile(repo.Path("docs/" + name))
		must(t, err)
		all.Write(text)
	}
	return all.String()
}

// guideExample is a YAML block of a page, and the heading above it.
type guideExample struct{ heading, manifest string }

// parseGuideExamples returns the text's YAML blocks about routes. A block of rules replaces the rules of the first example.
func parseGuideExamples(text string) (examples []guideExample) {
	for _, b := range page.ParseBlocks(text) {
		heading := strings.TrimLeft(b.Heading, "# ")
		switch block := b.Text; {
		case b.Language != "yaml":
			continue
		case strings.HasPrefix(block, "  rules:") && len(examples) > 0: // indented, so that a reader can paste it
			head, _, _ := strings.Cut(examples[0].manifest, "  rules:")
			examples = append(examples, guideExample{heading, head + block})
		case strings.Contains(block, "gateway.networking.k8s.io"):
			examples = append(examples, guideExample{heading, block})
		}
	}
	return examples
}

// guideCluster has the namespaces, Services and pods that the guide names. Each Service has one pod of the same name.
type guideCluster struct {
	*cluster

	payments *controlplane.Service
	client   *node.Pod
	// fromShop, fromWeb and fromBilling are clients in these namespaces.
	fromShop, fromWeb, fromBilling *http.Client
	// grpcClient is in shop, and uses HTTP/2.
	grpcClient *http.Client

	mu sync.Mutex
	// deliveries counts the requests that the pods have received, by pod and path.
	deliveries map[[2]string]int
	// paths is the number of paths that newPath has returned.
	paths int
}

func startGuideCluster(t *testing.T) *guideCluster {
	t.Helper()
	g := &guideCluster{cluster: startControlPlane(t), deliveries: map[[2]string]int{}}
	g.Server.InstallGatewayAPI(t)
	for _, namespace := range []string{shop, "web", "billing"} {
		g.CreateNamespace(t, namespace, annotation.KeyServices)
	}
	g.startNode(t)
	g.payments, _ = g.addBackend(t, shop, "payments")
	g.addBackend(t, shop, "payments-v1")
	g.addBackend(t, shop, "payments-v2")
	_, ledger := g.addBackend(t, "billing", "ledger")
	for _, version := range []string{"v1", "v2"} {
		g.serve(t, g.addPod(t, shop, "orders-"+version, map[string]string{
			annotation.KeyService: "orders", annotation.KeyPorts: "8080", "metadata.endpoint.aether.io/version": version,
		}), 8080)
	}
	g.client = g.addPod(t, shop, "client", map[string]string{annotation.KeyPorts: "none"})
	g.fromShop, g.fromWeb, g.fromBilling = httpClientIn(g.client), httpClientIn(g.addPod(t, "web", "frontend", nil)), httpClientIn(ledger)
	g.grpcClient = httpClientIn(g.client)
	protocols := new(http.Protocols)
	protocols.SetUnencryptedHTTP2(true)
	g.grpcClient.Transport.(*http.Transport).Protocols = protocols
	for _, c := range []*http.Client{g.fromShop, g.fromWeb, g.fromBilling} {
		g.call(c, "/").await(t, "200 payments")
	}
	return g
}

func (g *guideCluster) addPod(t *testing.T, namespace, name string, annotations map[string]string) *node.Pod {
	t.Helper()
	p := g.AddPod(t, g.node, node.PodSpec{Namespace: namespace, Name: name, Annotations: annotations}, "")
	g.SetReady(t, p)
	return p
}

// addBackend adds a Service and its pod, which serve HTTP and gRPC. As in the tutorial, port 80 leads to port 8080.
func (g *guideCluster) addBackend(t *testing.T, namespace, name string) (*controlplane.Service, *node.Pod) {
	t.Helper()
	p := g.addPod(t, namespace, name, nil)
	g.serve(t, p, 8080)
	g.serve(t, p, 9090)
	s := g.CreateService(t, namespace, name, corev1.ServiceSpec{
		IPFamilyPolicy: new(corev1.IPFamilyPolicySingleStack),
		Ports:          []corev1.ServicePort{controlplane.Port("http", 80, 8080), controlplane.Port("grpc", 9090, 9090)},
	})
	s.SetEndpoints(t, p)
	return s, p
}

// serve responds with the pod's name in the header Pod. A path that starts with /hang gets no response, and a path
// that starts with /fail-N gets a 503 the first N times.
func (g *guideCluster) serve(t *testing.T, p *node.Pod, port uint16) {
	t.Helper()
	server := &http.Server{ReadHeaderTimeout: readyTimeout, Protocols: new(http.Protocols)}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	server.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		g.mu.Lock()
		g.deliveries[[2]string{p.Spec.Name, r.URL.Path}]++
		g.mu.Unlock()
		w.Header().Set("Pod", p.Spec.Name)
		var failures int
		if _, err := fmt.Sscanf(r.URL.Path, "/fail-%d/", &failures); err == nil && g.countDeliveries(p.Spec.Name, r.URL.Path) <= failures {
			w.WriteHeader(http.StatusServiceUnavailable)
		} else if strings.HasPrefix(r.URL.Path, "/hang") {
			<-r.Context().Done()
		}
	})
	listener := listenIn(t, p, port)
	go func() { _ = server.Serve(listener) }() // returns after Close
	t.Cleanup(func() { _ = server.Close() })
}

func (g *guideCluster) countDeliveries(pod, path string) int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.deliveries[[2]string{pod, path}]
}

// newPath returns a path with this prefix that no request has used.
func (g *guideCluster) newPath(prefix string) string {
	g.paths++
	return fmt.Sprintf("%s/%d", prefix, g.paths)
}

// guideCall describes a request.
type guideCall struct {
	client              *http.Client
	method, address     string
	path, host          string
	header, headerValue string
}

// call returns a GET request to port 80 of the Service payments.
func (g *guideCluster) call(client *http.Client, path string) guideCall {
	return guideCall{client: client, method: http.MethodGet, address: g.payments.Address(80), path: path}
}

func (c guideCall) withHeader(name, value string) guideCall {
	c.header, c.headerValue = name, value
	return c
}

func (c guideCall) withMethod(method string) guideCall {
	c.method = method
	return c
}

// send returns the response's status, followed by the pod's name or the mesh's reason.
func (c guideCall) send(t *testing.T) string {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), c.method, "http://"+c.address+c.path, http.NoBody)
	must(t, err)
	request.Host = c.host
	if c.header != "" {
		request.Header.Set(c.header, c.headerValue)
	}
	response, err := c.client.Do(request)
	if err != nil {
		return err.Error()
	}
	defer response.Body.Close()
	if _, err := io.Copy(io.Discard, response.Body); err != nil {
		return err.Error()
	}
	return fmt.Sprintf("%d %s%s", response.StatusCode, response.Header.Get("Pod"), response.Header.Get("X-Portolan-Reason"))
}

// sampledRequests is the size of the sample from which a share is measured.
const sampledRequests = 1000

// count sends requests and counts their results.
func (c guideCall) count(t *testing.T, requests int) map[string]int {
	t.Helper()
	counts := map[string]int{}
	for range requests {
		counts[c.send(t)]++
	}
	return counts
}

// await waits until many consecutive requests have this result. They are enough to rule out the guide's splits.
func (c guideCall) await(t *testing.T, want string) {
	t.Helper()
	wait.Within(t, readyTimeout, func() string {
		for range 60 {
			if got := c.send(t); got != want {
				return fmt.Sprintf("%s %s: %q, want %q", c.method, c.path, got, want)
			}
		}
		return ""
	})
}

// awaitCanary waits until requests reach both pods, and checks that canaryPod then gets a tenth of them.
func (c guideCall) awaitCanary(t *testing.T, stablePod, canaryPod string) {
	t.Helper()
	stable, canary := "200 "+stablePod, "200 "+canaryPod
	wait.Within(t, readyTimeout, func() string {
		if got := c.count(t, 30); got[stable] == 0 || got[canary] == 0 {
			return fmt.Sprintf("%s %s: %v, want %q and %q", c.method, c.path, got, stable, canary)
		}
		return ""
	})
	wantShares(t, c.count(t, sampledRequests), map[string]int{stable: 90, canary: 10})
}

func (g *guideCluster) callGRPC(method string) guideCall {
	c := guideCall{client: g.grpcClient, method: http.MethodPost, address: g.payments.Address(9090), path: "/shop.v1.Payments/" + method}
	return c.withHeader("Content-Type", "application/grpc")
}

func (g *guideCluster) checkCanary(t *testing.T) {
	t.Helper()
	g.call(g.fromShop, "/").awaitCanary(t, "payments", "payments-v2")
	g.callGRPC("Refund").await(t, "200 payments")
}

func (g *guideCluster) checkHeader(t *testing.T) {
	t.Helper()
	g.call(g.fromShop, "/").withHeader("X-Canary", "true").await(t, "200 payments-v2")
	g.call(g.fromShop, "/").awaitCanary(t, "payments", "payments-v2")
}

func (g *guideCluster) checkPromoted(t *testing.T) {
	t.Helper()
	g.call(g.fromShop, "/").await(t, "200 payments-v2")
}

// checkPrecedence checks that a match on the method outranks a match on a header.
func (g *guideCluster) checkPrecedence(t *testing.T) {
	t.Helper()
	tester := g.call(g.fromShop, "/").withHeader("X-Canary", "true")
	tester.await(t, "200 payments")
	tester.withMethod(http.MethodPost).await(t, "200 payments-v2")
	g.call(g.fromShop, "/").withMethod(http.MethodPost).await(t, "200 payments")
}

func (g *guideCluster) checkMethod(t *testing.T) {
	t.Helper()
	g.callGRPC("Refund").await(t, "200 payments-v2")
	g.callGRPC("Charge").await(t, "200 payments-v1")
}

func (g *guideCluster) checkTimeout(t *testing.T) {
	t.Helper()
	// The previous route sends only this request elsewhere.
	g.call(g.fromShop, "/").withMethod(http.MethodPost).withHeader("X-Canary", "true").await(t, "200 payments")
	if got := g.call(g.fromShop, "/hang").send(t); !strings.HasPrefix(got, "504 ") {
		t.Errorf("a request without a response: %q, want 504", got)
	}
}

func (g *guideCluster) checkRetry(t *testing.T) {
	t.Helper()
	wait.Until(t, "a request is retried", func() bool { return g.call(g.fromShop, g.newPath("/fail-1")).send(t) == "200 payments" })
	for _, test := range []struct {
		method, prefix, status string
		deliveries             int
	}{
		{http.MethodGet, "/fail-2", "200 ", 3},
		{http.MethodGet, "/fail-3", "503 ", 3},
		{http.MethodPost, "/fail-1", "503 ", 1},
		{http.MethodGet, "/hang", "504 ", 3},
		{http.MethodPost, "/hang", "504 ", 1},
	} {
		c := g.call(g.fromShop, g.newPath(test.prefix)).withMethod(test.method)
		got := c.send(t)
		if deliveries := g.countDeliveries("payments", c.path); !strings.HasPrefix(got, test.status) || deliveries != test.deliveries {
			t.Errorf("%q after %d deliveries, want %+v", got, deliveries, test)
		}
	}
}

// checkHeadless checks that the route marks the port, and that both retries go to the dialed pod.
func (g *guideCluster) checkHeadless(t *testing.T) {
	t.Helper()
	first, second := g.addPod(t, shop, "volumes-0", nil), g.addPod(t, shop, "volumes-1", nil)
	g.serve(t, first, 8080)
	g.serve(t, second, 8080)
	g.CreateService(t, shop, "volumes", corev1.ServiceSpec{
		ClusterIP: corev1.ClusterIPNone, Ports: []corev1.ServicePort{controlplane.Port("api", 8080, 8080)},
	}).SetEndpoints(t, first, second)
	wait.Until(t, "a request is retried twice", func() bool {
		g.fromShop.CloseIdleConnections() // a connection from before the mark stays raw TCP
		c := guideCall{client: g.fromShop, method: http.MethodGet, address: podAddress(second, 8080), path: g.newPath("/fail-2")}
		return c.send(t) == "200 volumes-1" && g.countDeliveries("volumes-0", c.path) == 0
	})
}

// checkCombined checks that the header, the weights, the timeouts and the retries do not cancel each other.
func (g *guideCluster) checkCombined(t *testing.T) {
	t.Helper()
	for _, method := range []string{http.MethodGet, http.MethodPost} {
		c := g.call(g.fromShop, "/").withMethod(method)
		c.withHeader("X-Canary", "true").await(t, "200 payments-v2")
		c.awaitCanary(t, "payments", "payments-v2")
	}
	for _, header := range []string{"X-Canary", ""} {
		for _, test := range []struct {
			method, prefix, status string
			deliveries             int
		}{
			{http.MethodGet, "/fail-2", "200 ", 3},
			{http.MethodPost, "/fail-1", "503 ", 1},
			{http.MethodGet, "/hang", "504 ", 3},
			{http.MethodPost, "/hang", "504 ", 1},
		} {
			c := g.call(g.fromShop, g.newPath(test.prefix)).withMethod(test.method).withHeader(header, "true")
			got := c.send(t)
			v1, v2 := g.countDeliveries("payments", c.path), g.countDeliveries("payments-v2", c.path)
			// All attempts go to the same backend, which is payments-v2 for a request with the header.
			if !strings.HasPrefix(got, test.status) || v1+v2 != test.deliveries || v1 > 0 && (v2 > 0 || header != "") {
				t.Errorf("header %q: %q after %d deliveries to v1 and %d to v2, want %+v", header, got, v1, v2, test)
			}
		}
	}
}

func (g *guideCluster) checkMirror(t *testing.T) {
	t.Helper()
	g.call(g.fromShop, "/").await(t, "200 payments-v1") // the previous route sends requests to payments-v2 too
	first := g.call(g.fromShop, g.newPath("/mirrored"))
	wait.Until(t, "the first copy", func() bool {
		first.send(t)
		return g.countDeliveries("payments-v2", first.path) > 0
	})
	c := g.call(g.fromShop, g.newPath("/mirrored"))
	wantShares(t, c.count(t, sampledRequests), map[string]int{"200 payments-v1": 100})
	// The copies may arrive after the responses. Ten points are six standard deviations.
	wait.Within(t, readyTimeout, func() string {
		if copies := g.countDeliveries("payments-v2", c.path); copies < sampledRequests*4/10 || copies > sampledRequests*6/10 {
			return fmt.Sprintf("%d copies of %d requests, want half", copies, sampledRequests)
		}
		return ""
	})
}

func (g *guideCluster) checkHostname(t *testing.T) {
	t.Helper()
	const hostname = "orders.shop.aether.internal"
	var vip string
	wait.Within(t, readyTimeout, func() string {
		found, err := g.client.Lookup(t.Context(), hostname)
		if err != nil || len(found.Addresses) == 0 {
			return fmt.Sprintf("look up %s: %+v (%v)", hostname, found, err)
		}
		vip = found.Addresses[0]
		return ""
	})
	withPort := guideCall{client: g.fromShop, method: http.MethodGet, address: vip + ":8080", host: hostname + ":8080", path: "/"}
	withPort.awaitCanary(t, "orders-v1", "orders-v2")
	guideCall{client: g.fromShop, method: http.MethodGet, address: vip + ":80", host: hostname, path: "/"}.awaitCanary(t, "orders-v1", "orders-v2")
	withPort.withHeader("X-Aether-Subset-Version", "v2").await(t, "200 orders-v2")
}

func (g *guideCluster) checkOtherNamespace(t *testing.T) {
	t.Helper()
	g.call(g.fromWeb, "/").await(t, "200 payments-v2")
	g.call(g.fromShop, "/").await(t, "200 payments-v1")
	g.call(g.fromBilling, "/").await(t, "200 payments-v1")
}

func (g *guideCluster) checkWithoutGrant(t *testing.T) {
	t.Helper()
	g.call(g.fromShop, "/").await(t, "500 route has no such backend")
}

func (g *guideCluster) checkWithGrant(t *testing.T) {
	t.Helper()
	g.call(g.fromShop, "/").await(t, "200 ledger")
	g.call(g.fromWeb, "/").await(t, "200 payments-v2")
}
