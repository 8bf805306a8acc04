package node

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// The tools prevent or name the ways in which a rule locks out an application that was labeled while it ran.
func TestAccessLockouts(t *testing.T) {
	const key, dryRunKey = annotation.KeyAllowPrefix + "payments", annotation.KeyDryRunPrefix + "payments"
	c := startServicesCluster(t)
	add := func(name, account string, listen ...string) *node.Pod {
		return c.addEdited(t, servingPod(name, listen...), func(p *corev1.Pod) {
			p.Spec.ServiceAccountName, p.Labels = account, map[string]string{"app": name}
		})
	}
	pool, front, server := add("pool", "pool"), add("front", "default"), add("payments", "default", "http:8080", "tcp:5432")
	database, web := route{pool, podAddress(server, 5432), probeTCP}, route{front, c.addService(t, "payments", server).Address(80), probeHTTP}
	// This node has no container runtime through which it could adopt pods, so they leave and join again.
	nodetest.AwaitCaptured(t, pool, server)
	c.LabelNamespace(t, shop, annotation.KeyServices, "")
	awaitRefused(t, pool, podAddress(server, 9))
	session := openReportedSession(t, pool, database.address)
	c.LabelNamespace(t, shop, annotation.KeyServices, "true")
	nodetest.AwaitCaptured(t, pool, server)
	nodetest.AwaitCaptured(t, front, server)
	awaitProbe(t, web, true)
	byAddress := fmt.Sprintf("5432=%s; 8080=ns/shop/sa/default", pool.IP())

	t.Run("connection from before the label", func(t *testing.T) {
		c.AnnotateNamespace(t, shop, map[string]string{dryRunKey: byAddress})
		awaitAccessText(t, c.node, `ns/shop/sa/pool +would be refused +expected when \S+ reconnects`)
		nodetest.AwaitMetric(t, 1, "portolan_access_would_refuse", `source_service="pool"`, `via="mesh"`, `port="5432"`)
		c.AnnotateNamespace(t, shop, map[string]string{key: byAddress})
		awaitFinding(t, c.node, `warning: shop/payments port 5432: ns/shop/sa/pool .* will be refused if it reconnects`)
		c.Kubectl(t, readProposal(t, c.node, fmt.Sprintf("5432=ns/shop/sa/pool %s/32; 8080=ns/shop/sa/default; *=none", pool.IP()))...)
		awaitProbe(t, database, true)
		session.echo(t)
	})
	t.Run("default ServiceAccount", func(t *testing.T) {
		if out, err := runAccessCommand(t, c.node, "--propose"); !regexp.MustCompile(`# warning: ns/shop/sa/default .*front.*payments`).MatchString(out) {
			t.Errorf("--propose returns %v and prints\n%s", err, out)
		}
	})
	t.Run("last seen", func(t *testing.T) {
		awaitAccessText(t, c.node, `ns/shop/sa/default +allowed +\d+ passed, last seen <?\d+m ago`)
		for since, want := range map[time.Duration]bool{time.Hour: true, time.Nanosecond: false} {
			out, err := runAccessCommand(t, c.node, "--propose", "--since", since.String())
			if err != nil || strings.Contains(out, "8080=") != want || !strings.Contains(out, "5432=") {
				t.Errorf("--since %s returns %v and prints\n%s", since, err, out)
			}
		}
	})
	t.Run("misspelled ServiceAccount", func(t *testing.T) {
		c.AnnotateNamespace(t, shop, map[string]string{key: "5432=mesh; 8080=ns/shop/sa/front"})
		awaitProbe(t, web, false)
		awaitFinding(t, c.node, `warning: shop/payments port 80→8080 .*refuses ns/shop/sa/default.*8080=ns/shop/sa/front`)
	})
	t.Run("undeclared port", func(t *testing.T) {
		// Only a listening socket shows that the rule means the right port, as behind a headless Service.
		add("queue", "queue", "tcp:5672")
		c.AnnotateNamespace(t, shop, map[string]string{annotation.KeyAllowPrefix + "queue": "5672=mesh; 5673=mesh"})
		awaitOutputs(t, c.node, output{"check -o json", anyStatus, `/queue", "pods": 1, "names": \[ "queue" \], "undeclared": \[ 5673 \]`})
		c.Kubectl(t, "annotate", "namespace", shop, annotation.KeyAllowPrefix+"queue-")
	})
	t.Run("label removed", func(t *testing.T) {
		if _, err := c.TryKubectl(t, "label", "namespace", shop, annotation.KeyServices+"-"); err == nil || !strings.Contains(err.Error(), key) {
			t.Errorf("removing the label returns %v", err)
		}
		c.LabelNamespace(t, shop, annotation.KeyServices, "false")
		awaitRefused(t, pool, database.address)
		awaitFinding(t, c.node, `FAILED: shop/payments has left the mesh.*`+key)
		awaitFinding(t, c.node, `warning: shop/payments port 81→5432 .*refuses .*pod shop/pool in plaintext`)
		c.Kubectl(t, "annotate", "namespace", shop, key+"-")
		awaitProbe(t, database, true)
		wait.Until(t, "check forgets the rule", func() bool { return !strings.Contains(nodetest.ListProblems(t, c.node), "has left") })
		c.Kubectl(t, "annotate", "namespace", shop, dryRunKey+"-")
		awaitInspected(t, c.node, "check", 0, "plaintext +ok 0 connections")
	})
}

// awaitFinding waits until a problem or a warning of the node's check matches the pattern.
func awaitFinding(t *testing.T, n *node.Node, pattern string) {
	t.Helper()
	wait.Within(t, readyTimeout, func() string {
		var text strings.Builder
		for _, r := range nodetest.QueryRegistrar[[]struct{ Problems, Warnings []string }](t, n, "check") {
			for _, line := range r.Problems {
				fmt.Fprintln(&text, "FAILED:", line)
			}
			for _, line := range r.Warnings {
				fmt.Fprintln(&text, "warning:", line)
			}
		}
		if !regexp.MustCompile(pattern).MatchString(text.String()) {
			return fmt.Sprintf("check does not report %s:\n%s", pattern, &text)
		}
		return ""
	})
}
