package applications

import (
	"errors"
	"fmt"
	"net/netip"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/checktext"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/explaintest"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// diagnosedShop is a labeled namespace whose Service web has two pods in the mesh and one outside.
type diagnosedShop struct {
	*controlplane.ControlPlane
	node   *node.Node
	client *node.Pod
	pods   []*node.Pod
	web    *controlplane.Service
}

func startDiagnosedShop(t *testing.T, flags ...string) *diagnosedShop {
	t.Helper()
	s := &diagnosedShop{ControlPlane: controlplane.Start(t, filepath.Join(nodetest.Bin(t), "registrar"), repo.Path("registrar/deploy"))}
	s.CreateNamespace(t, "shop", annotation.KeyServices)
	s.node = nodetest.Start(t, node.Options{RegistrarFlags: append(s.NodeFlags(t), flags...)})
	add := func(name, app string, annotations map[string]string, listen ...string) *node.Pod {
		spec := node.PodSpec{Name: name, Namespace: "shop", Annotations: annotations}
		if len(listen) > 0 {
			spec.Servers = []node.Server{{Container: "app", Listen: listen}}
		}
		p := s.AddEditedPod(t, s.node, spec, func(object *corev1.Pod) { object.Labels = map[string]string{"app": app} })
		s.SetReady(t, p)
		return p
	}
	s.client = add("client", "client", nil)
	s.pods = []*node.Pod{
		add("web-1", "web", nil, "http:8080", "tcp:6379"), add("web-2", "web", nil, "http:8080", "tcp:6379"),
		add("web-3", "web", map[string]string{annotation.KeyManaged: "false"}, "http:8080", "tcp:6379"),
	}
	ports := []corev1.ServicePort{controlplane.Port("http", 80, 8080), controlplane.Port("redis", 6379, 6379)}
	s.web = s.CreateService(t, "shop", "web", corev1.ServiceSpec{Ports: ports})
	s.web.SetEndpoints(t, s.pods...)
	for name, spec := range map[string]corev1.ServiceSpec{
		"secure": {Ports: ports},
		"sticky": {Ports: ports, SessionAffinity: corev1.ServiceAffinityClientIP},
		// Its ports are unmarked, so that the calls to pod IPs are raw TCP.
		"peers": {Ports: []corev1.ServicePort{controlplane.Port("peer", 80, 8080), ports[1]}, ClusterIP: corev1.ClusterIPNone},
	} {
		s.CreateService(t, "shop", name, spec).SetEndpoints(t, s.pods[:2]...)
	}
	return s
}

// awaitCommand repeats a registrar command until it exits with this status and its output matches all patterns. Runs
// of white space count as one space.
func (s *diagnosedShop) awaitCommand(t *testing.T, command string, status int, patterns ...string) {
	t.Helper()
	wait.Within(t, readyTimeout, func() string { return s.describeMismatch(t, command, status, patterns...) })
}

// describeMismatch runs the command of awaitCommand once, and returns "" if its result is as expected.
func (s *diagnosedShop) describeMismatch(t *testing.T, command string, status int, patterns ...string) string {
	t.Helper()
	args := append(explaintest.AddVerbose(checktext.AddVerbose(strings.Fields(command))), "--admin-socket=/run/portolan/admin.sock")
	out, err := exec.CommandContext(t.Context(), s.node.Binary("registrar"), args...).CombinedOutput()
	got := 0
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		got = exit.ExitCode()
	}
	for _, pattern := range patterns {
		if got != status || !regexp.MustCompile(pattern).MatchString(strings.Join(strings.Fields(explaintest.CutOpening(t, checktext.Unfold(string(out)))), " ")) {
			return fmt.Sprintf("%s: want exit status %d and %q, got %v:\n%s", command, status, pattern, err, out)
		}
	}
	return ""
}

// status, check, explain and the console say which calls to Kubernetes Services get mutual TLS, and why the others do
// not. Deliberate exceptions fail no check, and a pod that has to stay out does.
func TestServiceDiagnostics(t *testing.T) {
	s := startDiagnosedShop(t, "--services-port=15009") // with target, no policy keeps a pod out of the mesh
	s.awaitCommand(t, "status", 0, `\(no service has a mesh hostname\)`, `shop/web \S+ \S+ yes 80=http 2\+1/3, 6379=tcp 2\+1/3`, `shop/client - \S+ attached on`)
	s.awaitCommand(t, "check", 0,
		"ok 3 of 4 carried by the mesh",
		"shop/sticky: not carried by the mesh: it has sessionAffinity",
		`shop/web: shop/web-3 on \S+ does not use the mesh for Services and gets plaintext calls: it has aether.io/managed=false`)
	s.checkExplainServices(t)
	s.checkExplainAddresses(t)
	s.checkPlaintextMetrics(t)
	s.checkAccessDiagnostics(t)

	s.Apply(t, `{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: web-only, namespace: shop},
  spec: {podSelector: {matchLabels: {app: client}}, ingress: [{ports: [{port: 80}]}]}}`)
	s.awaitCommand(t, "check", 2, "pods FAILED: shop/client: .*NetworkPolicy web-only")
	for _, target := range []string{"secure.shop.svc", "secure"} {
		s.awaitCommand(t, "explain client "+target, 1, "^the call .* goes to kube-proxy .* the caller does not use the mesh for Services: .*NetworkPolicy web-only")
	}
}

func (s *diagnosedShop) checkExplainServices(t *testing.T) {
	t.Helper()
	for _, target := range append(s.web.Addresses(80), "web", "web.shop:80", "web.shop.svc", "WEB.shop.svc.cluster.local.:80") {
		s.awaitCommand(t, "explain client "+target, 0,
			"^shop/client reaches port 80 of the Kubernetes Service shop/web, 1 of 3 endpoints in plaintext .*: shop/web-3 .*managed=false")
	}
	s.awaitCommand(t, "explain client secure:6379", 0, "^shop/client reaches port 6379 of the Kubernetes Service shop/secure with mutual TLS")
	s.awaitCommand(t, "explain client sticky", 1, "^the call .* goes to kube-proxy .*sessionAffinity")
	s.awaitCommand(t, "explain client web:81", 2, "^the Kubernetes Service shop/web has no TCP port 81, only 80→8080, 6379")
	s.awaitCommand(t, "explain client web:8080", 2, "^the Kubernetes Service shop/web has no TCP port 8080, .* so call port 80 ")
	s.awaitCommand(t, "explain client pod/web-1:80", 2, "nothing listens on port 80: a client cannot dial a pod at its Service's port, so call port 8080 ")
	s.awaitCommand(t, "explain client ghost.shop.svc", 2, "^there is no Kubernetes Service shop/ghost")
	s.awaitCommand(t, "explain client ghost", 2, "^no Kubernetes Service has the name ghost")
	s.awaitCommand(t, "explain client web.shop.aether.internal", 2, "cannot call mesh hostnames")
	// A pod that cannot call mesh names means the Kubernetes Service by a short name, and that call does not fail.
	for _, target := range []string{"secure.shop.svc", "secure"} {
		s.awaitCommand(t, "explain web-3 "+target, 1, "^the call .* the caller does not use the mesh for Services: it has aether.io/managed=false")
	}

	// A pod with a mesh name finds no mesh service in the records of pods that have none.
	s.AddPod(t, s.node, node.PodSpec{Name: "named", Annotations: map[string]string{annotation.KeyPorts: "none"}}, "")
	s.awaitCommand(t, "explain named shop.shop", 2, "^shop.shop is interpreted as a mesh hostname: shop.shop.aether.internal does not match any mesh service: shop/.* annotate")
	s.awaitCommand(t, "explain named web.shop", 1, "^the call .* Kubernetes Service shop/web goes to kube-proxy .* kubectl label namespace default")
}

func (s *diagnosedShop) checkExplainAddresses(t *testing.T) {
	t.Helper()
	for _, ip := range s.pods[0].IPs() {
		s.awaitCommand(t, "explain client "+netip.AddrPortFrom(ip, 6379).String(), 0,
			"^shop/client reaches port 6379 of shop/web-1 with mutual TLS", "/ns/shop/sa/shop, listens on port 6379")
		s.awaitCommand(t, "explain client "+netip.AddrPortFrom(ip, 7777).String(), 2, "^shop/web-1: nothing listens on port 7777")
	}
	dashed := strings.ReplaceAll(s.pods[1].IP().String(), ".", "-")
	s.awaitCommand(t, "explain client "+dashed+".peers:8080", 0, ".peers is a pod of the Kubernetes Service shop/peers: shop/client reaches port 8080 of shop/web-2 with mutual TLS")
	s.awaitCommand(t, "explain client peers:8080", 0, "with mutual TLS; .* 2 of 2 receive calls")
	s.awaitCommand(t, "explain client ghost.peers.shop.svc:8080", 2, "has no ready pod with that name")
	s.awaitCommand(t, "explain client "+s.pods[2].IP().String()+":8080", 1, "bypasses the mesh")
}

// checkPlaintextMetrics checks that both metrics of the alert have the label mtls, and that the console reads it.
func (s *diagnosedShop) checkPlaintextMetrics(t *testing.T) {
	t.Helper()
	for _, protocol := range []string{"http", "tcp"} {
		plaintext := regexp.MustCompile(`"service":"shop/web","port":"\d+","protocol":"` + protocol + `","plaintext":true,"results":{"`)
		wait.Within(t, readyTimeout, func() string {
			_, httpErr := s.client.Curl(t.Context(), "http://"+s.web.Address(80)+"/")
			_, tcpErr := s.client.TCP(t.Context(), s.web.Address(6379))
			out, err := exec.CommandContext(t.Context(), s.node.Binary("registrar"), "console", "--node", "-o", "json", "--admin-socket=/run/portolan/admin.sock").Output()
			if err := errors.Join(httpErr, tcpErr, err); err != nil || !plaintext.Match(out) {
				return fmt.Sprintf("the console has no plaintext %s call: %v\n%s", protocol, err, out)
			}
			return ""
		})
	}
}
