package deploy_test

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

// renderDataplane returns the bootstrap and envoy containers of the unmodified manifests.
func renderDataplane(t *testing.T) (bootstrap, envoy corev1.Container) {
	t.Helper()
	pod := renderWorkloads(t, ".")["portolan-dataplane"]
	containers := slices.Concat(pod.InitContainers, pod.Containers)
	if got := containerNames(containers); !slices.Equal(got, []string{"bootstrap", "dns", "envoy"}) {
		t.Fatalf("the containers are %q; overlays patch them by index", got)
	}
	return containers[0], containers[2]
}

// The bootstrap gets the memory limit that an overlay sets for Envoy.
func TestHeapFollowsMemoryLimit(t *testing.T) {
	t.Parallel()
	bootstrap, envoy := renderDataplane(t)
	if !slices.ContainsFunc(bootstrap.Env, func(env corev1.EnvVar) bool {
		if env.Name != "ENVOY_MEMORY_LIMIT" || env.ValueFrom == nil {
			return false
		}
		ref := env.ValueFrom.ResourceFieldRef
		return ref != nil && ref.ContainerName == envoy.Name && ref.Resource == "limits.memory"
	}) {
		t.Errorf("ENVOY_MEMORY_LIMIT is not Envoy's limit: %v", bootstrap.Env)
	}
}

// Envoy's CPU limit gives it at most 4 workers, and no argument overrides that.
func TestWorkersAreLimited(t *testing.T) {
	t.Parallel()
	_, envoy := renderDataplane(t)
	if limit := envoy.Resources.Limits.Cpu(); limit.String() != "4" || slices.Contains(envoy.Args, "--concurrency") {
		t.Errorf("Envoy has the CPU limit %s and the arguments %q", limit, envoy.Args)
	}
}
