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
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/admission"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/attach"
)

// addRules adds the access rules of the called pods on this node. Only its own node knows the rule that a pod has in
// force, so for another node's pod the API can only show that it has none, whether it then refuses its hostnames, and which
// settings it asks for.
func (c *Explain) addRules(ctx context.Context, f *explain.Facts, local []attach.Status, records []model.Endpoint) {
	attachments := make([]status.Attachment, len(local))
	for i, a := range local {
		attachments[i] = convertAttachment(a, c.src.describeAccessWithSource(a.Pod))
	}
	if c.src.Cluster != nil && len(f.Caller.Addresses) == 0 && f.MayUsePlaintext() {
		f.Caller.Addresses = c.lookupAddresses(ctx, f.Caller.Pod)
	}
	f.LearnRules(f.Node, attachments)
	byNamespace := map[string][]explain.Target{}
	for _, pod := range f.ListUnknownRules() {
		namespace, _, _ := strings.Cut(pod.Pod, "/")
		byNamespace[namespace] = append(byNamespace[namespace], pod)
	}
	for namespace, pods := range byNamespace {
		workloads := c.listRemoteWithoutKeys(ctx, namespace)
		for _, pod := range pods {
			w, ok := workloads[pod]
			if !ok {
				continue
			}
			joined := admission.PredictPod(w)
			if _, invalid := annotation.ResolveRateLimits(admission.DescribeAccess(joined, w), nil); len(invalid) > 0 {
				continue // only the pod's node knows which limit the pod has kept
			}
			predicted, _ := admission.UpdateAccess(joined, w) // the pod's node reports the problems
			var a status.Access
			a.AddSettings(predicted, f.Time)
			if f.Kube == nil {
				a.HostnameRefusal, ok = predictHostnameRefusal(w, records)
			}
			if ok {
				f.SetRule(pod, a)
			}
		}
	}
}

// predictHostnameRefusal returns status.Access.HostnameRefusal for another node's pod that has no access rule. known is false
// if the policies or that node's value of services.port are unknown.
func predictHostnameRefusal(w model.Workload, records []model.Endpoint) (refusal string, known bool) {
	if !w.Isolation.Pending && w.Isolation.Ingress == "" {
		return "", true
	}
	i := slices.IndexFunc(records, func(ep model.Endpoint) bool { return podName(ep) == w.Ref() && len(ep.Ports) > 0 })
	if i < 0 {
		return "", false
	}
	pod := model.Pod{Ports: []port.Port{records[i].Ports[0].Port}, Access: model.PodAccess{Isolated: true}}
	mode, stated := records[i].ReadPortMode()
	if !pod.Access.RefusesHostnames(mode) || w.Isolation.Pending {
		return "", stated && mode != model.PortModeTarget
	}
	return admission.DescribeIsolation(pod, w, mode).String(), true
}

// listRemoteWithoutKeys returns a namespace's pods on other nodes that neither have an access key nor inherit any.
func (c *Explain) listRemoteWithoutKeys(ctx context.Context, namespace string) map[explain.Target]model.Workload {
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
	out := map[explain.Target]model.Workload{}
	for _, p := range pods {
		if keys := slices.AppendSeq(slices.Collect(maps.Keys(p.Annotations)), maps.Keys(p.NamespaceAccess)); !slices.ContainsFunc(keys, annotation.IsAccessKey) {
			out[explain.Target{Pod: p.Ref(), Node: p.Node}] = p.Workload
		}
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
