package pluginpolicy

import (
	"context"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/rest"
)

// kind is one resource whose objects are policies.
type kind struct {
	schema.GroupResource
	// title precedes an object's name in messages.
	title string
}

// Calico stores its policies in calicoStorage, and an optional aggregated API server shows the same objects in calicoAPI. Without
// calicoStorage, the policies are CRDs in calicoAPI.
const calicoStorage, calicoAPI = "crd.projectcalico.org", "projectcalico.org"

// listKinds returns the watched kinds. The registrar's ClusterRole names each of them.
func listKinds() []kind {
	newKind := func(group, resource, title string) kind {
		return kind{schema.GroupResource{Group: group, Resource: resource}, title}
	}
	return []kind{
		newKind(calicoStorage, "networkpolicies", "Calico NetworkPolicy"),
		newKind(calicoStorage, "globalnetworkpolicies", "Calico GlobalNetworkPolicy"),
		newKind(calicoAPI, "networkpolicies", "Calico NetworkPolicy"),
		newKind(calicoAPI, "globalnetworkpolicies", "Calico GlobalNetworkPolicy"),
		newKind("cilium.io", "ciliumnetworkpolicies", "CiliumNetworkPolicy"),
		newKind("cilium.io", "ciliumclusterwidenetworkpolicies", "CiliumClusterwideNetworkPolicy"),
		newKind("crd.antrea.io", "networkpolicies", "Antrea NetworkPolicy"),
		newKind("crd.antrea.io", "clusternetworkpolicies", "Antrea ClusterNetworkPolicy"),
		newKind("policy.networking.k8s.io", "adminnetworkpolicies", "AdminNetworkPolicy"),
		newKind("policy.networking.k8s.io", "baselineadminnetworkpolicies", "BaselineAdminNetworkPolicy"),
		newKind("policy.networking.k8s.io", "clusternetworkpolicies", "ClusterNetworkPolicy"),
	}
}

// discoveryTimeout limits the requests of one search for CRDs.
const discoveryTimeout = 10 * time.Second

// findVersions returns the served version of each wanted kind whose CRD is installed. It uses discovery, which needs no
// permission, because the API server refuses an unauthorized list whether or not the CRD exists. After an error, it still returns
// the kinds of the other groups.
func findVersions(ctx context.Context, client rest.Interface, wanted []kind) (found map[kind]string, err error) {
	ctx, cancel := context.WithTimeout(ctx, discoveryTimeout)
	defer cancel()
	var all metav1.APIGroupList
	if err := client.Get().AbsPath("/apis").Do(ctx).Into(&all); err != nil {
		return nil, err
	}
	if slices.ContainsFunc(all.Groups, func(g metav1.APIGroup) bool { return g.Name == calicoStorage }) {
		all.Groups = slices.DeleteFunc(all.Groups, func(g metav1.APIGroup) bool { return g.Name == calicoAPI })
	}
	found = map[kind]string{}
	for _, group := range all.Groups {
		missing := slices.DeleteFunc(slices.Clone(wanted), func(k kind) bool { return k.Group != group.Name })
		for _, version := range group.Versions { // the preferred version is first
			if len(missing) == 0 {
				break
			}
			var served metav1.APIResourceList
			if failure := client.Get().AbsPath("/apis", version.GroupVersion).Do(ctx).Into(&served); failure != nil {
				err = failure
			}
			missing = slices.DeleteFunc(missing, func(k kind) bool {
				isServed := slices.ContainsFunc(served.APIResources, func(r metav1.APIResource) bool { return r.Name == k.Resource })
				if isServed {
					found[k] = version.Version
				}
				return isServed
			})
		}
	}
	return found, err
}
