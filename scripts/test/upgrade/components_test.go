package upgrade

import (
	"fmt"
	"net/netip"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
)

// The running pods of v0.6.0 get their component's name and key with the upgrade. Before it and after a rollback, v0.6.0 enforces
// the shared key, and starts pods as if the other keys did not exist.
func TestComponentsOverUpgrade(t *testing.T) {
	const namespace = "shop"
	k := controlplane.Start(t, filepath.Join(nodetest.Bin(t), "registrar"), repo.Path("registrar/deploy"))
	k.CreateNamespace(t, namespace, annotation.KeyServices)
	k.AnnotateNamespace(t, namespace, map[string]string{
		annotation.KeyAllowPrefix + "fs":                     "8080=ns/shop/sa/fs; *=none",
		annotation.KeyComponentAllowPrefix + "fs_master":     "8080=ns/shop/sa/web",
		annotation.KeyComponentDryRunPrefix + "fs_master":    "8080=none",
		annotation.KeyComponentRateLimitPrefix + "fs_master": "8080=1000",
	})
	c := linkPrograms(t, repo.LatestRelease())
	c.Node = nodetest.Start(t, node.Options{Bin: c.bin, RegistrarFlags: append(k.NodeFlags(t), nodetest.MetricsFlag)})
	addPod := func(app, component string) *node.Pod {
		spec := node.PodSpec{Name: component, Namespace: namespace, Servers: []node.Server{{Container: "app", Listen: []string{"http:8080"}}}}
		p := k.AddEditedPod(t, c.Node, spec, func(p *corev1.Pod) {
			p.Labels, p.Spec.ServiceAccountName = map[string]string{"app.kubernetes.io/name": app, "app.kubernetes.io/component": component}, app
		})
		k.SetReady(t, p)
		return p
	}
	master, filer, web := addPod("fs", "master"), addPod("fs", "filer"), addPod("web", "front")
	checkShared := func() {
		awaitAdmitted(t, master, filer, web)
		awaitAdmitted(t, filer, master, web)
		if out, err := c.StatusText(t.Context()); err != nil || strings.Contains(out, "component.") {
			t.Errorf("v0.6.0 does not ignore the keys: %v\n%s", err, out)
		}
	}
	checkShared()
	checkOwn := func(other *node.Pod) {
		awaitAdmitted(t, master, web, other)
		awaitAdmitted(t, other, master, web)
		awaitNamed(t, master, other)
	}
	c.replaceRegistrar(t, today)
	checkOwn(filer)
	volume := addPod("fs", "volume")
	c.replaceRegistrar(t, repo.LatestRelease())
	checkShared()
	awaitAdmitted(t, volume, master, web)
	gateway := addPod("fs", "gateway")
	c.replaceRegistrar(t, today)
	checkOwn(gateway)
}

// awaitNamed waits until both ends count a call between two components under their names. A registrar is ready before Envoy has
// replaced its listeners.
func awaitNamed(t *testing.T, from, to *node.Pod) {
	t.Helper()
	nodetest.Eventually(t, waitTimeout, func() string {
		got, err := from.Curl(t.Context(), "--max-time", "2", "http://"+netip.AddrPortFrom(to.IP(), 8080).String()+"/")
		for _, label := range []string{`source_service="fs_` + from.Spec.Name + `"`, `destination_service="fs_` + to.Spec.Name + `"`} {
			if nodetest.SumMetric(t, "portolan_connections_total", label) == 0 {
				return fmt.Sprintf("no series has %s after %s (%v)", label, got, err)
			}
		}
		return ""
	})
}

// awaitAdmitted waits until a server admits one caller through the mesh, and refuses another.
func awaitAdmitted(t *testing.T, server, admitted, refused *node.Pod) {
	t.Helper()
	address := netip.AddrPortFrom(server.IP(), 8080).String()
	awaitCalls(t, []serviceCall{{admitted, server, address}})
	nodetest.Eventually(t, waitTimeout, func() string {
		if got, _ := refused.Curl(t.Context(), "--max-time", "2", "http://"+address+"/"); got.Echo.Pod != "" {
			return fmt.Sprintf("%s admits %s", server.Spec.Name, refused.Spec.Name)
		}
		return ""
	})
}
