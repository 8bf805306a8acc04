package upgrade

import (
	"fmt"
	"net/http"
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

// beforeLimits is the last release without rate limits and faults.
const beforeLimits = "4"

// After a rollback to a release without rate limits and faults, requests pass and new pods start, although the keys exist and
// the namespace has an access rule. After the next upgrade, the keys apply again.
func TestLimitsOverRollback(t *testing.T) {
	c, k := linkPrograms(t, beforeLimits), controlplane.Start(t, filepath.Join(nodetest.Bin(t), "registrar"), repo.Path("registrar/deploy"))
	k.CreateNamespace(t, "shop", annotation.KeyManaged, annotation.KeyServices)
	k.AnnotateNamespace(t, "shop", map[string]string{
		annotation.KeyAllow: "*=mesh", annotation.KeyRateLimitPrefix + "old": "8080 each=1", annotation.KeyRateLimitPrefix + "new": "8080 each=1",
	})
	c.Node = nodetest.Start(t, node.Options{Bin: c.bin, RegistrarFlags: append(k.NodeFlags(t), "--sweep-interval=200ms")})
	c.replaceRegistrar(t, today)
	addPod := func(name string) *node.Pod {
		spec := node.PodSpec{Name: name, Namespace: "shop", Servers: []node.Server{{Container: "app", Listen: []string{"http:8080"}}}, Annotations: map[string]string{
			annotation.KeyRateLimit: "8080=1", annotation.KeyFault: "8080 from=ns/shop/sa/cli abort=503 until=2199-01-01T00:00:00Z",
		}}
		p := nodetest.AddPod(t, c.Node, k.CreatePod(t, spec, func(p *corev1.Pod) {
			p.Spec.ServiceAccountName, p.Spec.Containers[0].Ports = name, []corev1.ContainerPort{{ContainerPort: 8080}}
		}))
		k.SetReady(t, p)
		return p
	}
	web, cli, servers := addPod("web"), addPod("cli"), []*node.Pod{addPod("old")}
	await := func(isApplied bool) {
		t.Helper()
		for _, server := range servers {
			for _, target := range []string{formatHostname(server), formatAddress(server)} {
				if isApplied {
					awaitHTTPStatus(t, cli, target, http.StatusServiceUnavailable)
				}
				nodetest.Eventually(t, waitTimeout, func() string {
					got, err := web.Get(t.Context(), "-n", "20", "http://"+target+"/")
					if err != nil || isApplied && got.Answers["429"] == 0 || !isApplied && got.Answers["200 "+server.Spec.Name+":8080"] != 20 {
						return fmt.Sprintf("web calls %s: %v (%v)", target, got.Answers, err)
					}
					return ""
				})
				if !isApplied {
					awaitHTTPStatus(t, cli, target, http.StatusOK)
				}
			}
		}
	}
	await(true)

	c.replaceRegistrar(t, beforeLimits)
	servers = append(servers, addPod("new"))
	await(false)
	if log := c.Registrar.Log(); strings.Contains(log, "level=ERROR") {
		t.Errorf("the release logs an error:\n%s", log)
	}

	c.replaceRegistrar(t, today)
	await(true)
}
