package node

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// What `check` says about a Service.
const (
	wantFailure = "FAILED"
	wantWarning = "warning"
	// wantNote and wantNothing are for the rows in which most calls succeed.
	wantNote    = "note"
	wantNothing = ""
)

// fault is a row of TestCheckIsNeverHealthyWhileCallsFail.
type fault struct {
	// name is the name of the row's Service, pod and ServiceAccount.
	name string
	// stage causes the fault, and returns a batch of calls.
	stage func(*testing.T, *faultScene) []sender
	// result matches the results of more than half of the batch. "^ok" matches a successful call.
	result string
	// level and finding describe a line of `check` that names the Service.
	level, finding string
}

func listFaults() []fault {
	const timeout = "the route's timeout expired"
	return []fault{
		{"no-backend", stageRoute("/", "timeouts: {request: 10s}"), "^500 route has no", wantFailure, "unresolved backend"},
		{"no-rule", stageRoute("/", "matches: [{path: {value: /api}}], BACKEND"), "^404 no route", wantWarning, "matches no rule.* add a final rule"},
		{"rare-404", stageRare404, "^ok", wantNote, "matches no rule"},
		{"app-error", stageRoute("/status/503", "BACKEND"), "^503", wantWarning, "the application returned an error"},
		{"unavailable", stageUnavailable, "^Unavailable", wantWarning, "the application returned an error"},
		{"stalled", stageRoute("/stall", "timeouts: {request: 200ms}, BACKEND"), "unexpected EOF", wantWarning, timeout},
		{"stalled-try", stageRoute("/stall", "timeouts: {backendRequest: 200ms}, retry: {attempts: 1}, BACKEND"), "unexpected EOF", wantWarning, timeout},
		{"reset", stageRoute("/reset", "retry: {attempts: 1}, BACKEND"), "^503", wantWarning, "the connection closed"},
		{"path-rule", stagePathRule, "^403 not allowed", wantWarning, "access rule .* calls? refused"},
		{"closed-tcp", stageClosedTCP, "EOF|reset", wantWarning, "refuses ns/shop/sa/buyer"},
		{"sticky", stageSticky, "^ok", wantNothing, ""},
		{"sticky-mixed", stageStickyMixed, "refused", wantWarning, "refuses .* in plaintext"},
		{"opted-out", stageOptOut, "refused", wantWarning, "refuses .* in plaintext"},
		{"bad-cert", stageBadCertificate, "^503 not allowed: certificate", wantFailure, "no connection to the pod"},
		{"mixed", stageOnePlaintext, "^ok|^500", wantWarning, "the application returned an error"},
		// This row is last, because each later check would wait for its test connections.
		{"dropped", stageDrop, "deadline exceeded|^503", wantFailure, "no connection to the pod"},
	}
}

// While most calls to a Service fail, `check` has a warning or a failure that names the Service, whatever the cause. Only
// the mesh's and the network's faults fail it. The rows share a node, so each looks only at the lines about its own Service.
func TestCheckIsNeverHealthyWhileCallsFail(t *testing.T) {
	c := startControlPlane(t)
	c.Server.InstallGatewayAPI(t)
	c.CreateNamespace(t, shop, annotation.KeyServices)
	c.startNode(t)
	client := c.addBuyer(t)
	awaitInspected(t, c.node, "check", 0, `(?m)^healthy: `)
	for _, f := range listFaults() {
		t.Run(f.name, func(t *testing.T) {
			batch := f.stage(t, &faultScene{cluster: c, name: f.name, client: client})
			// The first batch can predate the fault, and shares its sample with the calls of stage.
			wait.Within(t, readyTimeout, func() string {
				if problem := f.compareResults(batch); problem != "" {
					return problem
				}
				out, _ := runInspected(t, c.node, "check") // the exit status depends on the other rows
				return f.compareCheck(out)
			})
		})
	}
}

func (f fault) compareResults(batch []sender) string {
	var results []string
	matches, want := 0, regexp.MustCompile(f.result)
	for _, send := range batch {
		got := send()
		if results = append(results, got); want.MatchString(got) {
			matches++
		}
	}
	if 2*matches <= len(batch) {
		return fmt.Sprintf("got %q, want mostly %q", results, f.result)
	}
	return ""
}

func (f fault) compareCheck(out string) string {
	hasLine := func(level, finding string) bool {
		lines := regexp.MustCompile(`(?m)^(calls|callers) +(`+level+`): shop/`+f.name+` port .*`).FindAllString(out, -1)
		return slices.ContainsFunc(lines, regexp.MustCompile(finding).MatchString)
	}
	isBroken := f.level == wantFailure || f.level == wantWarning
	switch {
	case f.level != wantNothing && !hasLine(f.level, f.finding):
		return fmt.Sprintf("want %s: %q, got\n%s", f.level, f.finding, out)
	case f.level != wantFailure && hasLine(wantFailure, ""), !isBroken && hasLine(wantWarning, ""):
		return "check exaggerates:\n" + out
	case isBroken && !regexp.MustCompile(`(?m)^(warning|failing): `).MatchString(out):
		return "the summary hides the finding:\n" + out
	}
	return ""
}

// faultScene holds what a row stages its fault with.
type faultScene struct {
	*cluster

	name   string
	client *node.Pod
}

// addBackend adds the row's pod with an application of the test on port 8080, and podserver's raw TCP on port 5432.
func (s *faultScene) addBackend(t *testing.T, annotations map[string]string) *node.Pod {
	t.Helper()
	p := s.addPod(t, annotations)
	serveFaults(t, p)
	return p
}

func (s *faultScene) addPod(t *testing.T, annotations map[string]string) *node.Pod {
	t.Helper()
	p := s.addEdited(t, servingPod(s.name, "tcp:5432"), func(p *corev1.Pod) {
		p.Annotations, p.Spec.ServiceAccountName = annotations, s.name
		p.Spec.Containers[0].Ports = []corev1.ContainerPort{{ContainerPort: 8080}, {ContainerPort: 5432}}
	})
	nodetest.AwaitCaptured(t, s.client, p)
	return p
}

// serveFaults serves HTTP/1.1 and h2c on port 8080. It responds to gRPC with Unavailable, to /status/503 with that status,
// to /stall with only the headers, and to /reset by closing the connection.
func serveFaults(t *testing.T, p *node.Pod) {
	t.Helper()
	server := &http.Server{ReadHeaderTimeout: readyTimeout, Protocols: new(http.Protocols)}
	server.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case strings.HasPrefix(r.Header.Get("Content-Type"), "application/grpc"):
			w.Header().Set("Content-Type", "application/grpc")
			w.Header().Set("Grpc-Status", "14")
		case r.URL.Path == "/status/503":
			w.WriteHeader(http.StatusServiceUnavailable)
		case r.URL.Path == "/reset":
			panic(http.ErrAbortHandler)
		case r.URL.Path == "/stall":
			_ = http.NewResponseController(w).Flush() // the client reports a missing response
			<-r.Context().Done()
		}
	})
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	listener := listenIn(t, p, 8080)
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() { _ = server.Close() })
}

// get returns a sender that opens a connection for each request, and waits for its whole response until the timeout.
func (s *faultScene) get(t *testing.T, url string, timeout time.Duration) sender {
	t.Helper()
	client := httpClientIn(s.client)
	client.Transport.(*http.Transport).DisableKeepAlives = true
	return func() string {
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+url, nil)
		must(t, err)
		response, err := client.Do(request)
		if err != nil {
			return err.Error()
		}
		defer response.Body.Close()
		if _, err := io.Copy(io.Discard, response.Body); err != nil {
			return err.Error()
		}
		if response.StatusCode == http.StatusOK {
			return "ok"
		}
		return fmt.Sprint(response.StatusCode, " ", response.Header.Get("X-Portolan-Reason"))
	}
}

// callTimeout is how long a row's client waits for a response that will come. Until the node captures a new Service, its
// connections get no response at all.
const callTimeout = 3 * time.Second

// addWorkingService adds the row's Service, and returns the address of its HTTP port once a request succeeds.
func (s *faultScene) addWorkingService(t *testing.T, pods ...*node.Pod) string {
	t.Helper()
	address := s.addService(t, s.name, pods...).Address(80)
	s.awaitSuccess(t, address)
	return address
}

func (s *faultScene) awaitSuccess(t *testing.T, address string) {
	t.Helper()
	s.get(t, address, 200*time.Millisecond).awaitFirst(t, "ok")
}

// applyRule gives the row's Service a route. BACKEND in the rule stands for that Service as the only backend.
func (s *faultScene) applyRule(t *testing.T, rule string) {
	t.Helper()
	self := controlplane.ServiceRef(s.name, 80)
	s.ApplyRoute(t, controlplane.Route{Namespace: shop, Name: s.name, Parent: self}, strings.Replace(rule, "BACKEND", controlplane.Backends(self), 1))
	awaitInspected(t, s.node, "status", 0, "HTTPRoute shop/"+s.name+`\s`)
}

func stageRoute(path, rule string) func(*testing.T, *faultScene) []sender {
	return func(t *testing.T, s *faultScene) []sender {
		t.Helper()
		address := s.addWorkingService(t, s.addBackend(t, nil))
		s.applyRule(t, rule)
		return []sender{s.get(t, address+path, callTimeout)}
	}
}

// stageRare404 sends 3 of 90 requests to a path without a rule. The others count under another Service.
func stageRare404(t *testing.T, s *faultScene) []sender {
	t.Helper()
	pod := s.addBackend(t, nil)
	address := s.addWorkingService(t, pod)
	s.addService(t, "other", pod)
	s.applyRule(t, "matches: [{path: {value: /api}}], "+controlplane.Backends(controlplane.ServiceRef("other", 80)))
	unmatched := s.get(t, address, callTimeout)
	unmatched.awaitFirst(t, resultNoRule)
	return append(repeatSender(87, s.get(t, address+"/api", callTimeout)), repeatSender(3, unmatched)...)
}

func repeatSender(count int, send sender) (batch []sender) {
	for range count {
		batch = append(batch, send)
	}
	return batch
}

func stageUnavailable(t *testing.T, s *faultScene) []sender {
	t.Helper()
	pod := s.addBackend(t, nil)
	service := s.CreateService(t, shop, s.name, corev1.ServiceSpec{Ports: []corev1.ServicePort{controlplane.Port("grpc", 80, 8080)}})
	service.SetEndpoints(t, pod)
	s.awaitSuccess(t, service.Address(80))
	s.applyRule(t, "retry: {codes: [503], attempts: 2}, BACKEND")
	return []sender{httpCall{from: s.client, address: service.Address(80)}.openGRPC(t)}
}

// stagePathRule admits the client only to a path that it rarely requests.
func stagePathRule(t *testing.T, s *faultScene) []sender {
	t.Helper()
	address := s.addWorkingService(t, s.addBackend(t, map[string]string{annotation.KeyAllow: "8080=mesh; 8080 /users=none; *=mesh"}))
	// Many earlier successes must not hide the refusals.
	s.get(t, address, callTimeout).count(50)
	return append(repeatSender(3, s.get(t, address+"/users/1", callTimeout)), s.get(t, address, callTimeout))
}

// stageClosedTCP denies raw TCP, which the caller's Envoy takes for a successful connection.
func stageClosedTCP(t *testing.T, s *faultScene) []sender {
	t.Helper()
	service := s.addService(t, s.name, s.addBackend(t, map[string]string{annotation.KeyAllow: "5432=none; *=mesh"}))
	s.awaitSuccess(t, service.Address(80))
	return []sender{func() string {
		_, err := probeTCP(t.Context(), s.client, service.Address(81))
		return fmt.Sprint(err)
	}}
}

// callStrictPod gives a Service a strict pod and the other endpoints. The node translates the ClusterIP to the strict pod.
func (s *faultScene) callStrictPod(t *testing.T, service *controlplane.Service, others ...*node.Pod) []sender {
	t.Helper()
	pod := s.addBackend(t, map[string]string{annotation.KeyStrict: "true"})
	service.SetEndpoints(t, append(others, pod)...)
	controlplane.Forward(t, service.Address(80), podAddress(pod, 8080))
	return []sender{s.get(t, service.Address(80), callTimeout)}
}

func (s *faultScene) addStickyService(t *testing.T) *controlplane.Service {
	t.Helper()
	return s.CreateService(t, shop, s.name, corev1.ServiceSpec{Ports: webPorts(), SessionAffinity: corev1.ServiceAffinityClientIP})
}

// stageSticky causes no fault, because a Service with session affinity has mutual TLS.
func stageSticky(t *testing.T, s *faultScene) []sender {
	t.Helper()
	return repeatSender(10, s.callStrictPod(t, s.addStickyService(t))[0])
}

// stageStickyMixed keeps a Service with session affinity in plaintext, because one of its endpoints is outside the mesh.
func stageStickyMixed(t *testing.T, s *faultScene) []sender {
	t.Helper()
	return s.callStrictPod(t, s.addStickyService(t), s.addOutsider(t, s.name+"-outsider"))
}

func stageOptOut(t *testing.T, s *faultScene) []sender {
	t.Helper()
	service := s.addService(t, s.name)
	service.Patch(t, fmt.Sprintf(`{"metadata": {"labels": {%q: "false"}}}`, annotation.KeyServices))
	return s.callStrictPod(t, service)
}

// stageDrop drops the pod's new connections, as the policy of a network plugin does.
func stageDrop(t *testing.T, s *faultScene) []sender {
	t.Helper()
	pod := s.addBackend(t, nil)
	addPacketRule(t, pod, "blocked", "prerouting priority -400", "tcp dport 8080 drop")
	service := s.addService(t, s.name, pod)
	route{s.client, service.Address(81), probeTCP}.await(t, pod)
	return []sender{s.get(t, service.Address(80), 300*time.Millisecond)}
}

// stageBadCertificate removes the marker from the mesh's connections, so that the application's own TLS answers the
// handshake with a certificate of another CA.
func stageBadCertificate(t *testing.T, s *faultScene) []sender {
	t.Helper()
	pod := s.addPod(t, nil)
	server := &httptest.Server{Listener: listenIn(t, pod, 8080), Config: &http.Server{ReadHeaderTimeout: readyTimeout}}
	server.TLS = &tls.Config{NextProtos: []string{}} // otherwise the handshake fails before the certificate, for lack of a common protocol
	server.StartTLS()
	t.Cleanup(server.Close)
	addPacketRule(t, pod, "unmarked", "prerouting priority -400", "tcp dport 8080 ip ttl set 64")
	addPacketRule(t, pod, "marked", "postrouting priority 400", "tcp sport 8080 ip ttl set 192") // the client resets a connection whose replies lack the marker
	service := s.addService(t, s.name, pod)
	route{s.client, service.Address(81), probeTCP}.await(t, pod)
	return []sender{s.get(t, service.Address(80), callTimeout)}
}

// stageOnePlaintext gives a Service a second endpoint outside the mesh, which fails its half of the calls.
func stageOnePlaintext(t *testing.T, s *faultScene) []sender {
	t.Helper()
	send := s.get(t, s.addWorkingService(t, s.addBackend(t, nil), s.addOutsider(t, s.name+"-outsider"))+"/status/500", callTimeout) // only podserver knows this path
	send.await(t, "ok", "500 ")
	runInspected(t, s.node, "check") // its sample takes the earlier successes of the plaintext endpoint
	return repeatSender(40, send)
}
