package deploy_test

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/yaml"

	"github.com/portolan-mesh/portolan/scripts/harness/page"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
)

// Each patch in the docs changes the manifests, and preserves the init container order and the node selectors. Both
// are easy to break, because a strategic merge patch moves the containers that it names to the front, and a JSON patch
// can replace a whole map.
func TestPatchesOfPages(t *testing.T) {
	t.Parallel()
	stock := renderWorkloads(t, ".")
	for _, name := range []string{"reference/kustomize.md"} {
		blocks := page.FindBlocks(readText(t, filepath.Join(repo.Path("docs"), name)), "yaml", "patches:\n")
		if len(blocks) == 0 {
			t.Errorf("%s has no patch", name)
		}
		for _, patches := range blocks {
			dir := writeOverlay(t)
			addText(t, dir, patches)
			patched := renderWorkloads(t, dir)
			if equality.Semantic.DeepEqual(stock, patched) {
				t.Errorf("%s: this patch changes nothing:\n%s", name, patches)
			}
			for workload, pod := range stock {
				if want, got := containerNames(slices.Concat(pod.InitContainers, pod.Containers)),
					containerNames(slices.Concat(patched[workload].InitContainers, patched[workload].Containers)); !slices.Equal(want, got) {
					t.Errorf("%s: the containers of %s are %q instead of %q after\n%s", name, workload, got, want, patches)
				}
				for key, value := range pod.NodeSelector {
					if patched[workload].NodeSelector[key] != value {
						t.Errorf("%s: %s has lost its node selector %s after\n%s", name, workload, key, patches)
					}
				}
			}
		}
	}
}

// The examples for Argo CD and Flux name the chart's directory and the mesh's namespace. Their values render a mesh with
// the user's image that enforces the shares.
func TestGitOpsExamples(t *testing.T) {
	t.Parallel()
	manifests := page.FindBlocks(readText(t, repo.Path("docs/guides/gitops.md")), "yaml", "")
	examples := parseObjects(t, strings.Join(manifests, "---\n"))
	for _, tt := range []struct{ object, chart, namespace, values string }{
		{"Application/portolan", "spec.source.path", "spec.destination.namespace", "spec.source.helm.valuesObject"},
		{"HelmRelease/portolan", "spec.chart.spec.chart", "spec.targetNamespace", "spec.values"},
	} {
		t.Run(tt.object, func(t *testing.T) {
			t.Parallel()
			example := examples[tt.object]
			chart := filepath.Join(repo.Path(readField[string](t, example, tt.chart)), "Chart.yaml")
			if readText(t, chart) != readText(t, "chart/Chart.yaml") {
				t.Errorf("%s is another chart", chart)
			}
			if got := readField[string](t, example, tt.namespace); got != namespace {
				t.Errorf("%s is %q, want %q", tt.namespace, got, namespace)
			}
			values, err := yaml.Marshal(readField[map[string]any](t, example, tt.values))
			if err != nil {
				t.Fatal(err)
			}
			objects := parseObjects(t, renderChart(t, []string{string(values)}))
			if got := readField[string](t, objects["ConfigMap/portolan"], "data.shares"); got != "enforce" {
				t.Errorf("shares is %q, want enforce", got)
			}
			if want := "registry.example.org/portolan:v1"; !strings.Contains(formatJSON(t, objects["DaemonSet/portolan-registrar"]), want) {
				t.Errorf("the registrar does not use the image %s", want)
			}
		})
	}
}

// readField returns the field of an object at a path with dots.
func readField[T any](t *testing.T, o *unstructured.Unstructured, path string) T {
	t.Helper()
	if o == nil {
		t.Fatalf("the object with the field %s is missing", path)
	}
	field, _, err := unstructured.NestedFieldNoCopy(o.Object, strings.Split(path, ".")...)
	value, ok := field.(T)
	if !ok {
		t.Fatalf("%s of %s is %v (error: %v), want a %T", path, o.GetKind(), field, err, value)
	}
	return value
}

// renderWorkloads returns the pods of the DaemonSets and Deployments that kubectl renders, by name.
func renderWorkloads(t *testing.T, dir string) map[string]corev1.PodSpec {
	t.Helper()
	pods := map[string]corev1.PodSpec{}
	for object := range strings.SplitSeq(renderManifests(t, dir), "\n---\n") {
		if !strings.Contains(object, "\nkind: DaemonSet\n") && !strings.Contains(object, "\nkind: Deployment\n") {
			continue
		}
		var workload appsv1.DaemonSet // a Deployment has its pod template at the same path
		if err := yaml.Unmarshal([]byte(object), &workload); err != nil {
			t.Fatal(err)
		}
		pods[workload.Name] = workload.Spec.Template.Spec
	}
	return pods
}

func containerNames(containers []corev1.Container) []string {
	var out []string
	for _, c := range containers {
		out = append(out, c.Name)
	}
	return out
}
