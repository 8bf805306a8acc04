package check

import (
	"context"
	"slices"

	"k8s.io/apimachinery/pkg/util/version"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
)

// checkAdmission compares the mesh's admission policies with those that suit the API server's version. A user who may not read
// them gets no warning, because few users may.
func checkAdmission(ctx context.Context, f ClusterFacts) *Result {
	a, err := f.API.ReadAdmission(ctx)
	if err != nil {
		return &Result{Found: foundUntested + "the admission policies cannot be listed: " + text.OneLine(err.Error()), Untested: true}
	}
	if a == nil {
		return nil
	}
	return judgeAdmission(*a)
}

// judgeAdmission returns nil if all policies exist, and check all objects.
func judgeAdmission(a kubectl.Admission) *Result {
	out := &Result{}
	addMissing := func(isProblem bool, effect string, names ...string) {
		for _, name := range names {
			if len(a.Resources[name]) == 0 {
				out.add(isProblem, Finding{Cause: "the policy " + name + " or its binding is missing, so " + effect, Fix: "apply the chart or the manifests again"})
			}
		}
	}
	addMissing(true, "a registrar can change other nodes' objects", "portolan-serviceendpoints", "portolan-certificaterequests")
	if a.PatchesNodes {
		addMissing(true, "the mesh can change any field of any Node", "portolan-startup-taint")
		addMissing(true, "the controller can change the images of the mesh's pods", "portolan-old-pods")
	}
	ofWorkloads := []string{"portolan-misplaced-keys", "portolan-stray-keys", "portolan-invalid-values"}
	addMissing(false, "the API server accepts some mistakes", append([]string{"portolan-access-rules", "portolan-services-label"}, ofWorkloads...)...)

	matchesWorkloads := slices.ContainsFunc(ofWorkloads, func(name string) bool {
		return slices.ContainsFunc(a.Resources[name], func(resource string) bool { return resource != "namespaces" })
	})
	switch isAffected := FailsInNewNamespaces(a.Version); {
	case isAffected && matchesWorkloads:
		out.Warnings = append(out.Warnings, Finding{
			Cause: "on Kubernetes " + a.Version + ", the mesh's policies can fail the creation of any workload in a new namespace with 404",
			Fix:   "upgrade Kubernetes, or set admissionScope=namespaces (with Kustomize, add the component admission-namespaces)",
		})
	case isAffected:
		out.Found = "only Namespaces are checked on Kubernetes " + a.Version + ", so run kubectl portolan lint for workloads"
	case !matchesWorkloads && len(out.Warnings) == 0: // a missing policy has another fix
		out.Warnings = append(out.Warnings, Finding{
			Cause: "the API server does not check the mesh's keys on workloads, although Kubernetes " + a.Version + " can",
			Fix:   "run helm upgrade, or set admissionScope=all (with Kustomize, remove the component admission-namespaces)",
		})
	case len(out.Problems)+len(out.Warnings) == 0:
		return nil
	}
	return out
}

// FailsInNewNamespaces reports whether an API server has the bug kubernetes/kubernetes#135352. The chart's manifests.yaml has the
// same versions.
func FailsInNewNamespaces(gitVersion string) bool {
	v, err := version.ParseGeneric(gitVersion) // it ignores a vendor's suffix
	if err != nil || v.AtLeast(version.MajorMinor(1, 35)) {
		return false
	}
	firstFixed, hasFix := map[uint]uint{32: 11, 33: 7, 34: 3}[v.Minor()]
	return !hasFix || v.Patch() < firstFixed
}
