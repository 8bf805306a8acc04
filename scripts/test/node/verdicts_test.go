package node

import (
	"bufio"
	"fmt"
	"net/http"
	"os/exec"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// check, explain and the console say what the mesh has seen, and only while it is true. The rows share a node, so each looks only
// at the lines about its own Service.
func TestVerdicts(t *testing.T) {
	c := startControlPlane(t)
	c.Server.InstallGatewayAPI(t)
	c.CreateNamespace(t, shop, annotation.KeyServices)
	c.startNode(t)
	client, console := c.addBuyer(t), startConsole(t, c.node)
	for _, row := range []struct {
		name string
		run  func(verdictScene, *testing.T)
	}{
		{"opaque", verdictScene.hideErrorsInRawTCP},
		{"gateway", verdictScene.refuseCallsToPodIP},
		{"proxy", verdictScene.refuseRequestsToPodIP},
		{"flaky", verdictScene.failSomeCalls},
		{"two-ports", verdictScene.refuseOnTwoPorts},
		{"routed", verdictScene.deleteBrokenRoutes},
		{"deleted", verdictScene.deleteFailingService},
		{"late", verdictScene.startLate},
		{"leaving", verdictScene.leaveMesh}, // last, because it removes the label
	} {
		t.Run(row.name, func(t *testing.T) {
			row.run(verdictScene{&faultScene{cluster: c, name: row.name, client: client}, console}, t)
		})
	}
}

type verdictScene struct {
	*faultScene

	console string
}

// serve responds on the pod's port 8080 with the status that choose returns.
func (verdictScene) serve(t *testing.T, p *node.Pod, choose func() int) {
	t.Helper()
	server := &http.Server{ReadHeaderTimeout: readyTimeout, Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(choose()) })}
	listener := listenIn(t, p, 8080)
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() { _ = server.Close() })
}

// awaitOutput calls send and runs a registrar command, until the command's unchanged output matches.
func (s verdictScene) awaitOutput(t *testing.T, send func(), args, pattern string) (text string) {
	t.Helper()
	wait.Within(t, readyTimeout, func() string {
		send()
		out, _ := exec.CommandContext(t.Context(), s.node.Binary("registrar"), append(strings.Fields(args), "--admin-socket=/run/portolan/admin.sock")...).CombinedOutput()
		if text = string(out); !regexp.MustCompile(pattern).MatchString(text) {
			return fmt.Sprintf("%s: want %q, got\n%s", args, pattern, text)
		}
		return ""
	})
	return text
}

// awaitFinding repeats a call until check warns or fails because of it.
func (s verdictScene) awaitFinding(t *testing.T, send sender, finding string) {
	t.Helper()
	s.awaitOutput(t, func() { send() }, "check", `(?m)^calls +(warning|FAILED): shop/`+s.name+` port 80: `+finding)
}

// awaitEnd makes no call, and waits until the finding is a note with this detail.
func (s verdictScene) awaitEnd(t *testing.T, detail string) {
	t.Helper()
	s.awaitOutput(t, func() {}, "check --verbose", `(?m)^calls +note: shop/`+s.name+` port 80: .*\n +detail: `+detail+`.*\n(\S|\n)`)
}

// hideErrorsInRawTCP sends requests that all get 507 over one open connection to a raw TCP port.
func (s verdictScene) hideErrorsInRawTCP(t *testing.T) {
	t.Helper()
	pod := s.addPod(t, nil)
	s.serve(t, pod, func() int { return http.StatusInsufficientStorage })
	raw := controlplane.Port("api", 80, 8080)
	raw.AppProtocol = new("tcp") // otherwise the advice is to mark the port
	service := s.CreateService(t, shop, s.name, corev1.ServiceSpec{Ports: []corev1.ServicePort{raw}})
	service.SetEndpoints(t, pod)
	s.get(t, service.Address(80), callTimeout/10).awaitFirst(t, "507 ")
	conn := dialFrom(t, s.client, service.Address(80))
	reader := bufio.NewReader(conn)
	send := func() {
		fmt.Fprint(conn, "PUT / HTTP/1.1\r\nHost: store\r\n\r\n")
		response, err := http.ReadResponse(reader, nil)
		must(t, err)
		must(t, response.Body.Close())
	}
	for _, target := range []string{s.name + ":80", podAddress(pod, 8080)} {
		out := s.awaitOutput(t, send, "explain shop/client "+target, `^the connection to \S+ opens with mutual TLS, and the mesh does not see its requests\nnext: .*log`)
		if strings.Contains(out, "works") || strings.Contains(out, "nothing needs to change") {
			t.Errorf("explain claims too much:\n%s", out)
		}
	}
}

// refuseCallsToPodIP makes a gateway return 500 whenever its own call to a pod IP fails.
func (s verdictScene) refuseCallsToPodIP(t *testing.T) {
	t.Helper()
	store := (&faultScene{cluster: s.cluster, name: "store", client: s.client}).addPod(t, map[string]string{annotation.KeyAllow: "5432=none"})
	gateway := s.addPod(t, nil)
	nodetest.AwaitCaptured(t, gateway, store)
	s.serve(t, gateway, func() int {
		if _, err := probeTCP(t.Context(), gateway, podAddress(store, 5432)); err != nil {
			return http.StatusInternalServerError
		}
		return http.StatusOK
	})
	call := s.get(t, s.addService(t, s.name, gateway).Address(80), callTimeout/3)
	call.awaitFirst(t, "500 ")
	send := func() { call.count(10) }
	s.awaitOutput(t, send, "explain shop/client gateway:80",
		`^\d+ of \d+ calls failed: shop/gateway fails, probably because the access rule of shop/store denies ns/shop/sa/gateway.*\nnext: admit it: kubectl `)
	s.awaitOutput(t, send, "check", `(?s)shop/store port 5432 has an access rule that refuses ns/shop/sa/gateway[^\n]*\n +detail: this is probably why [^\n]* to shop/gateway port 80 failed`+
		`.*warning: shop/gateway port 80: the application returned an error`)
	s.awaitConsole(t, send, `shop/store:5432 not allowed by the access rule [^→]*Probably why 100% of the calls to shop/gateway:80 fail`,
		`failing shop/\S+ → shop/gateway:80 `)
}

// refuseRequestsToPodIP is like refuseCallsToPodIP, for HTTP to a pod of a headless Service whose port differs from its target port.
func (s verdictScene) refuseRequestsToPodIP(t *testing.T) {
	t.Helper()
	volume := (&faultScene{cluster: s.cluster, name: "volume", client: s.client}).addBackend(t, map[string]string{annotation.KeyAllow: "8080=none"})
	s.CreateService(t, shop, "volumes", corev1.ServiceSpec{ClusterIP: corev1.ClusterIPNone, Ports: webPorts()[:1]}).SetEndpoints(t, volume)
	proxy := s.addPod(t, nil)
	next := (&faultScene{client: proxy}).get(t, podAddress(volume, 8080), callTimeout)
	wait.Until(t, "the pod IP refuses a request", func() bool { return strings.HasPrefix(next(), "403") })
	s.serve(t, proxy, func() int {
		if next() != "ok" {
			return http.StatusInternalServerError
		}
		return http.StatusOK
	})
	call := s.get(t, s.addService(t, s.name, proxy).Address(80), callTimeout/3)
	call.awaitFirst(t, "500 ")
	send := func() { call.count(10) }
	s.awaitOutput(t, send, "explain shop/client proxy:80", `^\d+ of \d+ calls failed: shop/proxy fails, probably because the access rule of shop/volume\S* denies ns/shop/sa/proxy`)
	s.awaitOutput(t, send, "check", `shop/volume port 8080 has an access rule that refuses ns/shop/sa/proxy.*\n +detail: this is probably why .* to shop/proxy port 80 failed`)
	s.awaitConsole(t, send, `:8080 not allowed by the access rule [^→]*Probably why 100% of the calls to shop/proxy:80 fail`)
}

// awaitConsole calls send, and waits until the console's first page matches.
func (s verdictScene) awaitConsole(t *testing.T, send func(), patterns ...string) {
	t.Helper()
	send()
	awaitPage(t, s.console+"?all=1", patterns...)
}

// failSomeCalls fails two of every five calls, and then none.
func (s verdictScene) failSomeCalls(t *testing.T) {
	t.Helper()
	var calls, failures atomic.Int64
	pod := s.addPod(t, nil)
	s.serve(t, pod, func() int {
		if calls.Add(1)%5 < failures.Load() {
			return http.StatusInternalServerError
		}
		return http.StatusOK
	})
	call := s.get(t, s.addWorkingService(t, pod), callTimeout)
	failures.Store(2)
	send := func() { call.count(50) }
	s.awaitOutput(t, send, "check", `warning: shop/flaky port 80: the application returned an error`)
	s.awaitConsole(t, send, `failing shop/\S+ → shop/flaky:80 `)
	failures.Store(0)
	wait.Until(t, "the warning ends", func() bool {
		send()
		out, _ := runInspected(t, s.node, "check")
		return !strings.Contains(out, "warning: shop/flaky")
	})
}

// refuseOnTwoPorts runs every command that check prints, and then the command that explain prints for one of the ports.
func (s verdictScene) refuseOnTwoPorts(t *testing.T) {
	t.Helper()
	service := s.addService(t, s.name, s.addBackend(t, nil))
	s.awaitSuccess(t, service.Address(80))
	other := s.addEdited(t, servingPod("auditor"), func(p *corev1.Pod) { p.Spec.ServiceAccountName = "auditor" })
	callBoth := func(from *node.Pod) sender {
		return func() string {
			_, err := probeTCP(t.Context(), from, service.Address(81))
			return fmt.Sprint((&faultScene{client: from}).get(t, service.Address(80), callTimeout)(), " ", err == nil)
		}
	}
	const key, served = annotation.KeyAllowPrefix + "two-ports", "ok true"
	runCommands := func(out string) {
		t.Helper()
		commands := regexp.MustCompile(`kubectl (annotate --overwrite namespace shop) '(`+key+`=.*)'`).FindAllStringSubmatch(out, -1)
		if len(commands) != 1 {
			t.Errorf("want one command for the key, got:\n%s", out)
		}
		for _, words := range commands {
			s.Kubectl(t, append(strings.Fields(words[1]), words[2])...)
		}
	}
	refuse := func(callers ...*node.Pod) {
		t.Helper()
		s.AnnotateNamespace(t, shop, map[string]string{key: "5432=ns/shop/sa/two-ports; 8080=ns/shop/sa/two-ports"})
		for _, p := range callers {
			wait.Until(t, "both ports refuse", func() bool {
				got := callBoth(p)()
				return strings.HasPrefix(got, "403") && strings.HasSuffix(got, "false")
			})
		}
	}
	refuse(s.client, other)
	const row = `shop/two-ports port %s has an access rule that refuses ns/shop/sa/auditor and ns/shop/sa/buyer`
	runCommands(s.awaitOutput(t, func() {}, "check", fmt.Sprintf("(?s)"+row+".*"+row, `8\S+`, `8\S+`)))
	callBoth(s.client).awaitFirst(t, served)
	callBoth(other).awaitFirst(t, served)

	refuse(s.client)
	runCommands(s.awaitOutput(t, func() { callBoth(s.client)() }, "explain shop/client two-ports:80", `next: admit it.*5432=ns/shop/sa/buyer`))
	callBoth(s.client).awaitFirst(t, served)
	if got := callBoth(other)(); !strings.HasPrefix(got, "403") {
		t.Errorf("the command of explain admits another caller: %s", got)
	}
}

// deleteBrokenRoutes deletes a route with a missing backend, and then completes a route that some requests do not match.
func (s verdictScene) deleteBrokenRoutes(t *testing.T) {
	t.Helper()
	send := s.get(t, s.addWorkingService(t, s.addBackend(t, nil)), callTimeout)
	s.applyRule(t, controlplane.Backends(controlplane.ServiceRef("missing", 80)))
	s.awaitFinding(t, send, "the route has a missing or unresolved backend")
	s.DeleteRoute(t, controlplane.Route{Namespace: shop, Name: s.name})
	s.awaitEnd(t, "no rule of the port's routes fails now")

	s.applyRule(t, "matches: [{path: {value: /api}}], BACKEND")
	s.awaitFinding(t, send, "the request matches no rule")
	s.applyRule(t, "BACKEND")
	s.awaitEnd(t, "every request to the port has a destination now")
}

// addClosedService adds a Service whose pod does not listen on port 8080 yet, and calls it until check reports that.
func (s verdictScene) addClosedService(t *testing.T) (*controlplane.Service, *node.Pod) {
	t.Helper()
	pod := s.addPod(t, nil)
	service := s.addService(t, s.name, pod)
	s.awaitFinding(t, s.get(t, service.Address(80), callTimeout/10), "no ready pod")
	return service, pod
}

func (s verdictScene) deleteFailingService(t *testing.T) {
	t.Helper()
	service, _ := s.addClosedService(t)
	service.Delete(t)
	s.awaitEnd(t, "the service no longer exists")
}

func (s verdictScene) startLate(t *testing.T) {
	t.Helper()
	_, pod := s.addClosedService(t)
	serveFaults(t, pod)
	s.awaitEnd(t, "the port has a ready pod now")
}

func (s verdictScene) leaveMesh(t *testing.T) {
	t.Helper()
	s.addClosedService(t)
	s.LabelNamespace(t, shop, annotation.KeyServices, "false")
	s.awaitEnd(t, "the calling pod has left the mesh")
}
