package node

import (
	"fmt"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/checktext"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// The tools name the connections that are older than the label, and reconnect resets exactly those.
func TestConnectionsOlderThanLabel(t *testing.T) {
	c := startControlPlane(t)
	c.CreateNamespace(t, shop, annotation.KeyManaged) // without a container runtime, the registrar cannot adopt pods
	c.startNode(t)
	client := c.addEdited(t, servingPod("client", "http:8080"), func(p *corev1.Pod) {
		p.Spec.ServiceAccountName = "buyer"
		p.OwnerReferences = []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: "StatefulSet", Name: "buyer", UID: "1", Controller: new(true)}}
	})
	server, outsider := c.addServer(t, "web-1"), c.addOutsider(t, "outsider")
	web := c.addService(t, "web", server)
	controlplane.Forward(t, web.Address(80), podAddress(server, 8080))
	wait.Until(t, "both servers", func() bool {
		_, first := probeTCP(t.Context(), client, podAddress(server, 5432))
		_, second := probeTCP(t.Context(), client, podAddress(outsider, 5432))
		return first == nil && second == nil
	})
	older := []*heldStream{holdWebSocket(t, client, web.Address(80), "web"), holdTCP(t, client, podAddress(server, 5432))}
	kept := []*heldStream{holdTCP(t, client, podAddress(outsider, 5432)), holdTCP(t, outsider, podAddress(server, 5432))}

	c.LabelNamespace(t, shop, annotation.KeyServices, "true")
	nodetest.AwaitCaptured(t, client, server)
	awaitIdentity(t, client, web.Address(80), true)
	kept = append(kept, holdTCP(t, client, web.Address(81)), holdTCP(t, client, podAddress(server, 5432)))
	const finding, fix = "sts/buyer in shop still has plaintext connections to pod shop/web-1:5432 and shop/web:80", " .*kubectl portolan reconnect -n shop sts/buyer"
	awaitRegistrarOutput(t, c.node, "check --strict", 2, finding+fix, `port 5432: \d+ admitted, 0 refused, 2 open now`)
	awaitRegistrarOutput(t, c.node, "status", 0, finding+fix)
	awaitVerdict(t, c.node, "shop/client web:80", 0, "with mutual TLS on new connections; .* still has 1 plaintext connection"+fix)
	awaitPage(t, startConsole(t, c.node), "plaintext Clients in shop connected before"+fix)

	awaitRegistrarOutput(t, c.node, "reconnect -n shop --dry-run", 0, "shop/client sts/buyer shop/web:80 1", "would reset 2 ")
	awaitRegistrarOutput(t, c.node, "reconnect -n other", 0, "^reset 0 ")
	awaitRegistrarOutput(t, c.node, "reconnect -n shop web-1", 0, "^reset 0 ")
	wantAlive(t, older...)
	awaitRegistrarOutput(t, c.node, "reconnect -n shop statefulset/buyer", 0, "reset 2 ")
	awaitClosed(t, older...)
	wantAlive(t, kept...)
	awaitVerdict(t, c.node, "shop/client web:80", 0, "with mutual TLS; ")
	awaitRegistrarOutput(t, c.node, "reconnect -A --dry-run", 0, "would reset 0 ")

	t.Run("a selector matches no pod", func(t *testing.T) {
		c.addService(t, "wbe")
		c.CreateService(t, shop, "peers", corev1.ServiceSpec{ClusterIP: corev1.ClusterIPNone, Ports: webPorts()})
		awaitVerdict(t, c.node, "shop/client wbe:80", 2, "its selector app=wbe matches no running pod")
		awaitVerdict(t, c.node, "shop/client peers:80", 2, "its selector app=peers matches no running pod")
		// Only the kubectl plugin verifies the selectors of headless Services.
		if out := awaitRegistrarOutput(t, c.node, "check", 0, "warning: shop/wbe: its selector app=wbe matches no running pod"); strings.Contains(out, "app=peers") {
			t.Errorf("check reports other selectors too: %s", out)
		}
	})
	t.Run("Envoy is down", func(t *testing.T) {
		must(t, c.node.Envoy.Kill())
		awaitRegistrarOutput(t, c.node, "reconnect -A", 2, "skipped the pods on .*Envoy")
	})
}

// awaitRegistrarOutput repeats a registrar command until it has this exit status and its output, as one line, matches all
// patterns.
func awaitRegistrarOutput(t *testing.T, n *node.Node, args string, status int, patterns ...string) (text string) {
	t.Helper()
	wait.Within(t, readyTimeout, func() string {
		cmd := exec.CommandContext(t.Context(), n.Binary("registrar"), append(checktext.AddVerbose(strings.Fields(args)), "--admin-socket=/run/portolan/admin.sock")...)
		out, err := cmd.CombinedOutput()
		text = strings.Join(strings.Fields(checktext.Unfold(string(out))), " ")
		for _, pattern := range patterns {
			if cmd.ProcessState.ExitCode() != status || !regexp.MustCompile(pattern).MatchString(text) {
				return fmt.Sprintf("%s: want exit status %d and %q, got %v:\n%s", args, status, pattern, err, out)
			}
		}
		return ""
	})
	return text
}
