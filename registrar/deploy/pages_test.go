package deploy_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"sigs.k8s.io/yaml"

	"github.com/portolan-mesh/portolan/scripts/harness/repo"
)

// Each patch in the docs changes the manifests, and preserves the init container order and the node selectors. Both
// are easy to break, because a strategic merge patch moves the containers that it names to the front, and a JSON patch
// can replace a whole map.
func TestPatchesOfPages(t *testing.T) {
	t.Parallel()
	stock := renderWorkloads(t, ".")
	for _, name := range []string{"guides/kustomize.md"} {
		page, err := os.ReadFile(filepath.Join(repo.Path("docs"), name))
		if err != nil {
			t.Fatal(err)
		}
		blocks := strings.Split(string(page), "\n```yaml\npatches:\n")[1:]
		if len(blocks) == 0 {
			t.Errorf("%s has no patch", name)
		}
		for _, block := range blocks {
			patches, _, _ := strings.Cut(block, "\n```\n")
			dir := writeOverlay(t)
			addText(t, dir, "patches:\n"+patches+"\n")
			patched := renderWorkloads(t, dir)
			if equality.Semantic.DeepEqual(stock, patched) {
				t.Errorf("%s: this patch changes nothing:\n%s", name, patches)
			}
			for workload, pod := range stock {
				if want, got := containerNames(pod.InitContainers), containerNames(patched[workload].InitContainers); !slices.Equal(want, got) {
					t.Errorf("%s: the init containers of %s are %q instead of %q after\n%s", name, workload, got, want, patches)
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
