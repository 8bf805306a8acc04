package node

import (
	"fmt"
	"net/netip"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// addComponent adds a server of the application fs, whose components share a ServiceAccount.
func (c *cluster) addComponent(t *testing.T, component string) *node.Pod {
	t.Helper()
	return c.addEdited(t, servingPod(component, "http:8080", "tcp:5432"), func(p *corev1.Pod) {
		p.Labels = map[string]string{"app.kubernetes.io/name": "fs", "app.kubernetes.io/component": component}
		p.Spec.ServiceAccountName = "storage"
	})
}

// Components have their own names at both ends of a call, and their own keys.
func TestComponents(t *testing.T) {
	c := startServicesCluster(t)
	master, filer, gateway, buyer := c.addComponent(t, "master"), c.addComponent(t, "filer"), c.addComponent(t, "gateway"), c.addBuyer(t)
	masters, filers := c.addService(t, "masters", master), c.addService(t, "filers", filer)
	watcher := startTap(t, c.node, "master")
	awaitService(t, filer, masters, master)
	awaitService(t, gateway, masters, master)
	awaitService(t, buyer, filers, filer)

	for _, caller := range []string{`source_service="fs_filer"`, `source_service="fs_gateway"`} {
		for _, metric := range []string{"portolan_requests_total", "portolan_connections_total"} {
			nodetest.AwaitMetric(t, 1, metric, `reporter="source"`, caller, `destination_service="masters"`)
			nodetest.AwaitMetric(t, 1, metric, `reporter="destination"`, caller, `source_account="storage"`, `destination_service="fs_master"`)
		}
	}
	nodetest.AwaitMetric(t, 1, "portolan_requests_total", `reporter="destination"`, `source_service="buyer"`, `destination_service="fs_filer"`)
	watcher.awaitLine(t, `shop/fs_gateway `)
	for _, ip := range filer.IPs() {
		before := nodetest.SumMetric(t, "portolan_connections_total", `reporter="destination"`, `source_service="fs_master"`)
		route{master, netip.AddrPortFrom(ip, 5432).String(), probeTCP}.await(t, filer)
		nodetest.AwaitMetric(t, int(before)+1, "portolan_connections_total", `reporter="destination"`, `source_service="fs_master"`)
	}
	if out, err := c.node.StatusText(t.Context()); err != nil || !regexp.MustCompile(`shop/master +fs_master `).MatchString(out) {
		t.Errorf("status returns %v and prints\n%s", err, out)
	}

	c.AnnotateNamespace(t, shop, awaitComponentProposals(t, c.node))
	awaitProbe(t, route{buyer, masters.Address(80), probeHTTP}, false)
	awaitProbe(t, route{gateway, filers.Address(80), probeHTTP}, false)
	awaitService(t, gateway, masters, master)
	awaitService(t, buyer, filers, filer)

	// The shared key remains.
	c.Kubectl(t, "annotate", "namespace", shop, annotation.KeyComponentAllowPrefix+"fs_master-")
	awaitService(t, buyer, masters, master)
	awaitProbe(t, route{c.add(t, "other"), masters.Address(80), probeHTTP}, false)
}

// awaitComponentProposals returns the annotations that access --propose prints for TestComponents.
func awaitComponentProposals(t *testing.T, n *node.Node) map[string]string {
	t.Helper()
	const buyer, storage = "ns/shop/sa/buyer", "ns/shop/sa/storage"
	const both = buyer + " " + storage
	want := map[string]string{
		annotation.KeyAllowPrefix + "fs":                 "5432=" + both + "; 8080=" + both + "; *=none",
		annotation.KeyComponentAllowPrefix + "fs_master": "5432=" + storage + "; 8080=" + storage + "; *=none",
		annotation.KeyComponentAllowPrefix + "fs_filer":  "5432=" + both + "; 8080=" + buyer + "; *=none",
	}
	wait.Within(t, readyTimeout, func() string {
		out, err := exec.CommandContext(t.Context(), n.Binary("registrar"), "access", "-n", shop, "fs", "--propose").Output()
		for key, value := range want {
			if !strings.Contains(string(out), "\nkubectl annotate namespace shop --overwrite '"+key+"="+value+"'\n") {
				return fmt.Sprintf("--propose returns %v and prints\n%s\nwant %s=%s", err, out, key, value)
			}
		}
		return ""
	})
	return want
}
