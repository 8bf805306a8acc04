package collect

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/attach"
)

// addRules adds the access rules of the called pods on this node. Only its own node knows the rule that a pod has in
// force, so for another node's pod the API can only show that it has none.
func (c *Explain) addRules(ctx context.Context, f *explain.Facts, local []attach.Status) {
	attachments := make([]status.Attachment, len(local))
	for i, a := range local {
		attachments[i] = convertAttachment(a, c.src.describeAccess(a.Pod))
	}
	if c.src.Cluster != nil && f.Kube != nil && len(f.Caller.Addresses) == 0 {
		f.Caller.Addresses = c.lookupAddresses(ctx, f.Caller.Pod)
	}
	f.LearnRules(f.Node, attachments)
	byNamespace := map[string][]explain.Target{}
	for _, pod := range f.ListUnknownRules() {
		namespace, _, _ := strings.Cut(pod.Pod, "/")
		byNamespace[namespace] = append(byNamespace[namespace], pod)
	}
	for namespace, pods := range byNamespace {
		hasKeys := c.listRemoteKeys(ctx, namespace)
		for _, pod := range pods {
			if has, known := hasKeys[pod]; known && !has {
				f.SetRule(pod, status.Access{})
			}
		}
	}
}

// listRemoteKeys reports whether each of a namespace's pods on other nodes has an access key, or inherits any.
func (c *Explain) listRemoteKeys(ctx context.Context, namespace string) map[explain.Target]bool {
	if c.src.Cluster == nil {
		return nil
	}
	if _, synced := c.src.Cluster.Source.ListNamespaceKeys(); !synced {
		return nil
	}
	pods, err := c.src.Cluster.Source.Elsewhere(ctx, namespace)
	if err != nil {
		c.src.Log.Warn("cannot list the pods of other nodes for explain", "error", err)
	}
	out := map[explain.Target]bool{}
	for _, p := range pods {
		out[explain.Target{Pod: p.Ref(), Node: p.Node}] = len(p.NamespaceAccess) > 0 || slices.ContainsFunc(slices.Collect(maps.Keys(p.Annotations)), annotation.IsAccessKey)
	}
	return out
}

// lookupAddresses returns the addresses of a pod outside the mesh, which the registrar does not store. It returns nil
// for a pod on the host's network, whose source address depends on the route.
func (c *Explain) lookupAddresses(ctx context.Context, pod string) []netip.Addr {
	namespace, name, _ := strings.Cut(pod, "/")
	// The registrar may list pods, but not get them.
	list, err := c.src.Cluster.Client.CoreV1().Pods(namespace).List(ctx, metav1.ListOptions{FieldSelector: "metadata.name=" + name})
	if err != nil {
		c.src.Log.Warn("cannot look up the caller's addresses for explain", "pod", pod, "error", err)
		return nil
	}
	var out []netip.Addr
	for _, p := range slices.DeleteFunc(list.Items, func(p corev1.Pod) bool { return p.Spec.HostNetwork }) {
		for _, ip := range p.Status.PodIPs {
			if address, err := netip.ParseAddr(ip.IP); err == nil {
				out = append(out, address)
			}
		}
	}
	return out
}
