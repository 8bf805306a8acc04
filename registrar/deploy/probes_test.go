package deploy_test

import (
	"cmp"
	"maps"
	"slices"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
)

// On a node that is short of CPU, a restart only adds load. Every probe therefore accepts a slow response, and only a process that
// is stuck for about a minute restarts.
func TestProbesTolerateSlowNodes(t *testing.T) {
	t.Parallel()
	for source, text := range map[string]string{
		"manifests": renderManifests(t, writeOverlay(t, "federation")), "chart": renderChart(t, []string{allComponents}),
	} {
		restarted := map[string]bool{}
		for _, o := range parseObjects(t, text) {
			if !slices.Contains([]string{"DaemonSet", "Deployment", "Job"}, o.GetKind()) {
				continue
			}
			var workload appsv1.DaemonSet // the other kinds have their pod template at the same path
			if err := runtime.DefaultUnstructuredConverter.FromUnstructured(o.Object, &workload); err != nil {
				t.Fatal(err)
			}
			pod := workload.Spec.Template.Spec
			for _, c := range slices.Concat(pod.InitContainers, pod.Containers) {
				checkProbes(t, source+": "+o.GetName()+"/"+c.Name, c)
				if c.LivenessProbe != nil {
					restarted[o.GetName()] = true
				}
			}
		}
		got, want := slices.Sorted(maps.Keys(restarted)), []string{"portolan-dataplane", "portolan-federation", "portolan-registrar", "portolan-signer"}
		if !slices.Equal(got, want) {
			t.Errorf("%s: %q have a liveness probe, want %q", source, got, want)
		}
	}
}

// checkProbes checks one container's probes, with the defaults of Kubernetes for their unset fields.
func checkProbes(t *testing.T, name string, c corev1.Container) {
	t.Helper()
	for kind, p := range map[string]*corev1.Probe{"startup": c.StartupProbe, "liveness": c.LivenessProbe, "readiness": c.ReadinessProbe} {
		if p == nil {
			continue
		}
		timeout, limit := cmp.Or(p.TimeoutSeconds, 1), cmp.Or(p.PeriodSeconds, 10)*cmp.Or(p.FailureThreshold, 3)
		if timeout < 5 {
			t.Errorf("%s: the %s probe times out after %d seconds, want at least 5", name, kind, timeout)
		}
		if kind == "liveness" && c.Lifecycle != nil && p.TerminationGracePeriodSeconds == nil {
			t.Errorf("%s: a hung process is killed only after the pod's grace period, which is meant for its preStop hook", name)
		}
		if kind != "readiness" && limit < 60 || kind == "liveness" && limit > 90 {
			t.Errorf("%s: the %s probe restarts the container after %d seconds, want about a minute", name, kind, limit)
		}
	}
}
