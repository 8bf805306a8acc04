package kubectl

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"slices"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	"k8s.io/apimachinery/pkg/version"
)

// Admission is what the API server enforces with admission policies.
type Admission struct {
	// Version is the API server's version, such as v1.33.5-eks-abc.
	Version string
	// Resources holds the resources that each policy matches, by the policy's name. Bindings holds each binding's policy.
	Resources map[string][]string
	Bindings  map[string]string
	// Roles holds the mesh's ClusterRoles that exist, among ControllerRole, RegistrarRole and FederationRole. It is nil if the user
	// may not list them.
	Roles map[string]bool
	// PatchesNodes is set if the mesh's controller may patch Nodes and pods, which that of v0.6.0 may not.
	PatchesNodes bool
}

// The ClusterRoles that show which parts of the mesh are installed.
const (
	ControllerRole = "portolan-controller"
	RegistrarRole  = "portolan-registrar"
	FederationRole = "portolan-federation"
)

// ReadAdmission reads the cluster's admission policies.
func (c *Cluster) ReadAdmission(ctx context.Context) (a Admission, err error) {
	const group = "/apis/admissionregistration.k8s.io/v1/"
	a.Resources, a.Bindings = map[string][]string{}, map[string]string{}
	err = visitObjects(ctx, c, group+"validatingadmissionpolicybindings", url.Values{}, func(b *admissionv1.ValidatingAdmissionPolicyBinding) {
		a.Bindings[b.Name] = b.Spec.PolicyName
	})
	if err != nil {
		return a, err
	}
	err = visitObjects(ctx, c, group+"validatingadmissionpolicies", url.Values{}, func(p *admissionv1.ValidatingAdmissionPolicy) {
		for _, rule := range cmp.Or(p.Spec.MatchConstraints, &admissionv1.MatchResources{}).ResourceRules {
			a.Resources[p.Name] = append(a.Resources[p.Name], rule.Resources...)
		}
	})
	if err != nil {
		return a, err
	}
	a.Roles, a.PatchesNodes = c.readRoles(ctx)
	a.Version, err = c.readVersion(ctx)
	return a, err
}

// readRoles returns Admission.Roles and Admission.PatchesNodes.
func (c *Cluster) readRoles(ctx context.Context) (roles map[string]bool, patchesNodes bool) {
	roles = map[string]bool{}
	for _, name := range []string{ControllerRole, FederationRole, RegistrarRole} {
		if name == RegistrarRole && len(roles) > 0 { // it would only show that the mesh is installed
			break
		}
		query := url.Values{"fieldSelector": {"metadata.name=" + name}}
		if visitObjects(ctx, c, "/apis/rbac.authorization.k8s.io/v1/clusterroles", query, func(role *rbacv1.ClusterRole) {
			roles[name] = true
			patchesNodes = patchesNodes || name == ControllerRole && slices.ContainsFunc(role.Rules, func(r rbacv1.PolicyRule) bool {
				return slices.Contains(r.Resources, "nodes") && slices.Contains(r.Verbs, "patch")
			})
		}) != nil {
			return nil, false
		}
	}
	return roles, patchesNodes
}

func (c *Cluster) readVersion(ctx context.Context) (string, error) {
	out, err := c.Output(ctx, "get", "--raw", "/version")
	if err != nil {
		return "", err
	}
	var info version.Info
	if err := json.Unmarshal([]byte(out), &info); err != nil {
		return "", fmt.Errorf("decode /version: %w", err)
	}
	return info.GitVersion, nil
}
