package deploy_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	kubeschema "k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"

	"github.com/portolan-mesh/portolan/scripts/harness/apiservertest"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// unrelatedPod is the metadata and the spec of another team's pod.
const unrelatedPod = `metadata: {name: web, namespace: default, labels: {app: web, team: shop, tier: frontend, version: v1},
    annotations: {prometheus.io/scrape: "true", prometheus.io/port: "9090"}},
  spec: {containers: [{name: app, image: app, ports: [{containerPort: 8080}], env: [{name: A, value: a}, {name: B, value: b}],
    resources: {requests: {cpu: 100m, memory: 64Mi}}, readinessProbe: {httpGet: {port: 8080, path: /ready}}}]}`

const unrelatedObjects = `{apiVersion: v1, kind: ServiceAccount, metadata: {name: default, namespace: default}}
---
{apiVersion: v1, kind: Pod, ` + unrelatedPod + `}
---
{apiVersion: apps/v1, kind: Deployment, metadata: {name: web, namespace: default, labels: {app: web, team: shop}},
  spec: {selector: {matchLabels: {app: web}}, template: {` + unrelatedPod + `}}}`

// BenchmarkUnrelatedPatch measures an API server's CPU time for a patch of an object without the mesh's keys. It compares the policies
// of the latest release and of this tree with no policies. The three servers take turns, so that other load affects them equally.
func BenchmarkUnrelatedPatch(b *testing.B) {
	released := b.TempDir()
	extract := exec.CommandContext(b.Context(), "bash", "-c",
		`scripts/tools/source.sh "$(printf '%s\n' testdata/releases/*/ | sort -V | tail -1)" "$0" registrar/deploy`, released)
	extract.Dir = repo.Path(".")
	if out, err := extract.CombinedOutput(); err != nil {
		b.Fatalf("%v: %s", err, out)
	}
	servers := []*apiservertest.Server{startWithPolicies(b, ""), startWithPolicies(b, filepath.Join(released, "registrar/deploy")), startWithPolicies(b, ".")}
	for _, resource := range []kubeschema.GroupVersionResource{{Group: "apps", Version: "v1", Resource: "deployments"}, {Version: "v1", Resource: "pods"}} {
		b.Run(resource.Resource, func(b *testing.B) {
			const patchesPerTurn = 200
			ticks, patches := make([]float64, len(servers)), 0
			for b.Loop() {
				for i, server := range servers {
					objects := dynamic.NewForConfigOrDie(server.Admin()).Resource(resource)
					ticks[i] -= readCPUTicks(b, server)
					for n := range patchesPerTurn {
						patch := fmt.Sprintf(`{"metadata": {"annotations": {"example.org/count": "%d"}}}`, patches+n)
						if _, err := objects.Namespace("default").Patch(b.Context(), "web", types.MergePatchType, []byte(patch), metav1.PatchOptions{}); err != nil {
							b.Fatal(err)
						}
					}
					ticks[i] += readCPUTicks(b, server)
				}
				patches += patchesPerTurn
			}
			const millisecondsPerTick = 10
			b.ReportMetric(ticks[0]*millisecondsPerTick/float64(patches), "ms-without-policies")
			b.ReportMetric(ticks[1]/ticks[0], "ratio-released")
			b.ReportMetric(ticks[2]/ticks[0], "ratio-current")
		})
	}
}

// startWithPolicies returns a server with unrelatedObjects, and with the policies in dir unless that is empty.
func startWithPolicies(b *testing.B, dir string) *apiservertest.Server {
	b.Helper()
	server := apiservertest.Start(b)
	server.Apply(b, unrelatedObjects)
	if dir == "" {
		return server
	}
	files, _ := filepath.Glob(filepath.Join(dir, "*policy.yaml")) // the last one is valuepolicy.yaml
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			b.Fatal(err)
		}
		server.Apply(b, string(text))
	}
	pods := dynamic.NewForConfigOrDie(server.Admin()).Resource(corev1.SchemeGroupVersion.WithResource("pods")).Namespace("default")
	wait.Until(b, "the policies are in force", func() bool {
		const invalid = `{"metadata": {"labels": {"aether.io/services": "enabled"}}}`
		_, err := pods.Patch(b.Context(), "web", types.MergePatchType, []byte(invalid), metav1.PatchOptions{DryRun: []string{metav1.DryRunAll}})
		return err != nil
	})
	return server
}

// readCPUTicks returns the sum of the API server's user and system time.
func readCPUTicks(b *testing.B, server *apiservertest.Server) (ticks float64) {
	b.Helper()
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", server.Pid()))
	if err != nil {
		b.Fatal(err)
	}
	for _, field := range strings.Fields(string(stat))[13:15] {
		n, err := strconv.ParseFloat(field, 64)
		if err != nil {
			b.Fatal(err)
		}
		ticks += n
	}
	return ticks
}
