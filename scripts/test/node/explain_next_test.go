package node

import (
	"os/exec"
	"regexp"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// One of a Service's two workloads returns 500, because the rule of catalog denies it. explain names that denial and not
// the delay that is injected at catalog, and stops naming it when the rule admits the workload.
func TestExplainNextCall(t *testing.T) {
	c := startControlPlane(t)
	c.CreateNamespace(t, shop, annotation.KeyServices)
	c.startNode(t)
	s := limitScene{cluster: c, web: c.addNamed(t, shop, servingPod("client"))}
	catalog := s.addLimited(t, "catalog", nil)
	s.setFault(t, catalog, "delay=1ms", time.Now().Add(time.Hour))
	server := "http:8080,needs=http://" + catalog.service.Address(80) + "/"
	stable, canary := c.addNamed(t, shop, servingPod("web", server)), c.addNamed(t, shop, servingPod("web-v2", server))
	nodetest.AwaitCaptured(t, s.web, stable)
	nodetest.AwaitCaptured(t, s.web, canary)
	web := c.CreateService(t, shop, "web", corev1.ServiceSpec{Ports: routedPorts()[:1]})
	web.SetEndpoints(t, stable, canary)
	send := httpCall{from: s.web, address: web.Address(80)}.dialEach(t)
	awaitOpening := func(requests int, pattern string) {
		t.Helper()
		wait.Within(t, readyTimeout, func() string {
			send.count(requests)
			out, _ := exec.CommandContext(t.Context(), c.node.Binary("registrar"), "explain", "--admin-socket=/run/portolan/admin.sock", "shop/client", "web:80").CombinedOutput()
			if !regexp.MustCompile(pattern).Match(out) {
				return string(out)
			}
			t.Logf("%s", out)
			return ""
		})
	}
	const key = annotation.KeyAllowPrefix + "catalog"
	c.AnnotateNamespace(t, shop, map[string]string{key: "8080=ns/shop/sa/web"})
	awaitOpening(20, `^\d+ of \d+ calls failed: shop/web-v2 fails, probably because the access rule of shop/catalog denies ns/shop/sa/web-v2 on port 8080\n`+
		`next: admit it: kubectl .*`+key+`=8080=ns/shop/sa/web ns/shop/sa/web-v2`)
	c.AnnotateNamespace(t, shop, map[string]string{key: "8080=ns/shop/sa/web ns/shop/sa/web-v2"})
	awaitOpening(0, `^\d+ of \d+ calls failed: the application returned an error\n`)
}
