package node

import (
	"errors"
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// After a tool has applied another domain and range without the chart's checks, the signer, a running node and a new
// node keep the old values and report the change. Old and new pods keep working. The flag makes the change.
func TestChangedSettingsAreRefused(t *testing.T) {
	const (
		oldRange, newRange = "198.18.0.0/15", "100.64.0.0/16"
		allow              = "--allow-disruptive-change"
	)
	c := startControlPlane(t)
	registrar := filepath.Join(nodetest.Bin(t), "registrar")
	restartSigner := func(flags ...string) {
		c.Signer.Signal(t, syscall.SIGTERM)
		<-c.Signer.Ended()
		c.StartSigner(t, registrar, flags...)
	}
	awaitRecorded := func(want string) {
		wait.Until(t, "the signer has recorded "+want, func() bool {
			got, _ := c.TryKubectl(t, "get", "configmap/portolan-roots", "-o", "jsonpath={.data.vipRange}")
			return got == want
		})
	}
	restartRegistrar := func(flags ...string) {
		must(t, c.node.Registrar.Stop(t.Context()))
		c.node.Registrar.AppendArgs(flags...)
		must(t, c.node.StartRegistrar(t.Context()))
	}
	add := func(spec node.PodSpec) *node.Pod {
		return c.addEdited(t, spec, func(p *corev1.Pod) { p.Spec.ServiceAccountName = spec.Name })
	}
	noPorts := map[string]string{"endpoint.aether.io/ports": "none"}
	restartSigner("--vip-range=" + oldRange)
	awaitRecorded(oldRange)
	c.CreateNamespace(t, shop)
	c.startNode(t)
	add(multiPort("payments-1"))
	client := add(node.PodSpec{Name: "old", Annotations: noPorts})

	changed := []string{"--mesh-domain=b.example", "--vip-range=" + newRange}
	restartSigner("--trust-domain=b.example", "--vip-range="+newRange)
	restartRegistrar(changed...)
	const secondDir = "/run/node2"
	c.StartSecondNode(t, registrar, secondDir, changed...)
	wantAll := []string{`meshDomain (--mesh-domain) from "aether.internal" to "b.example"`, `"` + oldRange + `" to "` + newRange + `"`, allow}
	for _, socket := range []string{"/run/portolan/admin.sock", secondDir + "/admin-socket"} {
		wait.For(t, func() string {
			out, err := exec.CommandContext(t.Context(), registrar, "check", "--admin-socket="+socket).CombinedOutput()
			if err == nil || slices.ContainsFunc(wantAll, func(part string) bool { return !strings.Contains(string(out), part) }) {
				return fmt.Sprintf("check on %s does not fail with %q: %v\n%s", socket, wantAll, err, out)
			}
			return ""
		})
	}
	wait.Until(t, "pods can join", func() bool {
		return strings.Contains(scrapeMetrics(t, "http://127.0.0.1:15070/metrics"), "\nportolan_ready 1\n")
	})
	// This pod needs a new certificate from the signer.
	late := add(node.PodSpec{Name: "new", Annotations: noPorts})
	for _, from := range []*node.Pod{client, late} {
		wait.For(t, func() string {
			reply, httpErr := from.Curl(t.Context(), "http://payments.shop.aether.internal/")
			raw, tcpErr := from.TCP(t.Context(), "payments.shop.aether.internal:5432", "hello")
			if err := errors.Join(httpErr, tcpErr); err != nil || reply.Status != http.StatusOK || raw.Echo != "hello" {
				return fmt.Sprintf("%s got %s and %+v: %v", from.Spec.Name, reply, raw, err)
			}
			return ""
		})
	}
	if text := scrapeMetrics(t, "http://127.0.0.1:15070/readyz"); !strings.Contains(text, wantAll[0]) {
		t.Errorf("/readyz does not stop the rollout: %s", text)
	}
	wait.Until(t, "the node has an event", func() bool {
		return c.Kubectl(t, "get", "events", "-A", "--field-selector=reason=SettingsRefused", "-o", "name") != ""
	})
	awaitRecorded(oldRange)

	// The steps of docs/reference/settings.md.
	restartRegistrar(allow)
	c.Kubectl(t, "delete", "secret/portolan-ca")
	restartSigner("--trust-domain=b.example", "--vip-range="+newRange, allow)
	awaitRecorded(newRange)
	must(t, c.node.WaitReady(t.Context()))
	wait.For(t, func() string {
		found, _ := client.Lookup(t.Context(), "payments.shop.b.example")
		reply, err := client.Curl(t.Context(), "http://payments.shop.b.example/")
		if !strings.Contains(fmt.Sprint(found.Addresses), "100.64.") || reply.Status != http.StatusOK {
			return fmt.Sprintf("the new name resolves to %v and responds with %s (%v)", found.Addresses, reply, err)
		}
		return ""
	})
}
