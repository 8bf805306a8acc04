package check

import (
	"cmp"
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
	return judgeAdmission(a)
}

// ownPolicy is one of the mesh's admission policies.
type ownPolicy struct {
	name string
	// bindings is nil if the only binding has the policy's name.
	bindings []string
	// risk is what the mesh can do without the policy. It is empty if the policy only rejects mistakes.
	risk string
	// isNew is set if v0.6.0 lacks the policy, and isFederated if only a mesh with federation has it.
	isNew, isFederated bool
}

func listOwnPolicies() []ownPolicy {
	const otherNodes = "a registrar can change other nodes' objects"
	return []ownPolicy{
		{name: "portolan-serviceendpoints", risk: otherNodes},
		{name: "portolan-certificaterequests", risk: otherNodes},
		{name: "portolan-startup-taint", risk: "the mesh can change any field of any Node", isNew: true},
		{name: "portolan-old-pods", risk: "the controller can change the images of the mesh's pods", isNew: true},
		{name: "portolan-importedservices", risk: "whoever may write ImportedServices can redirect calls", isFederated: true},
		{name: "portolan-federationpeers", isNew: true, isFederated: true},
		{name: "portolan-access-rules"},
		{name: "portolan-services-label", bindings: []string{"portolan-services-label-removed", "portolan-services-label-changed"}},
		{name: "portolan-misplaced-keys"},
		{name: "portolan-stray-keys"},
		{name: "portolan-invalid-values"},
	}
}

// listMissing returns the names of the policy and its bindings, as far as the cluster lacks them.
func (p ownPolicy) listMissing(a kubectl.Admission) (missing []string) {
	if len(a.Resources[p.name]) == 0 {
		return []string{"the policy " + p.name}
	}
	if p.bindings == nil {
		p.bindings = []string{p.name}
	}
	for _, name := range p.bindings {
		if a.Bindings[name] != p.name {
			missing = append(missing, "the policy binding "+name)
		}
	}
	return missing
}

// listExpectedPolicies returns the policies of the installed release and components. Where the roles do not show those, as after a
// failed installation or without permission, the other policies do.
func listExpectedPolicies(a kubectl.Admission) []ownPolicy {
	all := listOwnPolicies()
	hasAny := func(selects func(ownPolicy) bool) bool {
		return slices.ContainsFunc(all, func(p ownPolicy) bool {
			return selects(p) && (len(a.Resources[p.name]) > 0 || a.Bindings[p.name] != "")
		})
	}
	if len(a.Roles) == 0 && !hasAny(func(ownPolicy) bool { return true }) {
		return nil
	}
	isNew := a.PatchesNodes || !a.Roles[kubectl.ControllerRole] && hasAny(func(p ownPolicy) bool { return p.isNew })
	isFederated := a.Roles[kubectl.FederationRole] || a.Roles == nil && hasAny(func(p ownPolicy) bool { return p.isFederated })
	return slices.DeleteFunc(all, func(p ownPolicy) bool { return p.isNew && !isNew || p.isFederated && !isFederated })
}

// judgeAdmission returns nil if all policies exist and check all objects, or if the mesh's manifests are not installed.
func judgeAdmission(a kubectl.Admission) *Result {
	expected, out := listExpectedPolicies(a), &Result{}
	if expected == nil && a.Roles == nil {
		return &Result{Found: foundUntested + "the mesh has no admission policy, and its ClusterRoles cannot be listed", Untested: true}
	} else if expected == nil {
		return nil
	}
	for _, p := range expected {
		for _, missing := range p.listMissing(a) {
			effect := cmp.Or(p.risk, "the API server accepts some mistakes")
			out.add(p.risk != "", Finding{Cause: missing + " is missing, so " + effect, Fix: "apply the chart or the manifests again"})
		}
	}
	ofWorkloads := []string{"portolan-misplaced-keys", "portolan-stray-keys", "portolan-invalid-values"}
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
