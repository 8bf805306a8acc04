package kubectl

import (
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
	// Resources holds the resources that each policy matches, by the policy's name. It omits the policies without a binding.
	Resources map[string][]string
	// PatchesNodes is set if the mesh's controller may patch Nodes and pods, which that of v0.6.0 may not.
	PatchesNodes bool
}

// ReadAdmission reads the cluster's admission policies. It returns nil if the mesh's manifests are not installed.
func (c *Cluster) ReadAdmission(ctx context.Context) (a *Admission, err error) {
	query := url.Values{"fieldSelector": {"metadata.name=portolan-controller"}}
	err = visitObjects(ctx, c, "/apis/rbac.authorization.k8s.io/v1/clusterroles", query, func(role *rbacv1.ClusterRole) {
		a = &Admission{PatchesNodes: slices.ContainsFunc(role.Rules, func(r rbacv1.PolicyRule) bool {
			return slices.Contains(r.Resources, "nodes") && slices.Contains(r.Verbs, "patch")
		})}
	})
	if err != nil || a == nil {
		return nil, err
	}
	if a.Resources, err = c.listMatchedResources(ctx); err != nil {
		return nil, err
	}
	if a.Version, err = c.readVersion(ctx); err != nil {
		return nil, err
	}
	return a, nil
}

func (c *Cluster) listMatchedResources(ctx context.Context) (map[string][]string, error) {
	const group = "/apis/admissionregistration.k8s.io/v1/"
	isBound := map[string]bool{}
	err := visitObjects(ctx, c, group+"validatingadmissionpolicybindings", url.Values{}, func(b *admissionv1.ValidatingAdmissionPolicyBinding) {
		isBound[b.Spec.PolicyName] = true
	})
	if err != nil {
		return nil, err
	}
	resources := map[string][]string{}
	err = visitObjects(ctx, c, group+"validatingadmissionpolicies", url.Values{}, func(p *admissionv1.ValidatingAdmissionPolicy) {
		if !isBound[p.Name] || p.Spec.MatchConstraints == nil {
			return
		}
		for _, rule := range p.Spec.MatchConstraints.ResourceRules {
			resources[p.Name] = append(resources[p.Name], rule.Resources...)
		}
	})
	return resources, err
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
