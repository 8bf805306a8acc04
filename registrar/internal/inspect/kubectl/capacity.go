package kubectl

import (
	"context"
	"net/url"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	resourcehelper "k8s.io/component-helpers/resource"
)

// FullNode is a node without room for the next data plane pod.
type FullNode struct {
	Name string
	// Lacks are the resources that do not suffice, sorted.
	Lacks []string
}

// activePods selects the pods that the scheduler counts against their node.
const activePods = "spec.nodeName!=,status.phase!=Succeeded,status.phase!=Failed"

// FullNodes returns the nodes on which a rollout of the data plane would preempt a pod. It assumes
// that the new pod requests as much as the node's current one.
func (c *Cluster) FullNodes(ctx context.Context) ([]FullNode, error) {
	usage := map[string]*nodeUsage{}
	err := visitObjects(ctx, c, "/api/v1/pods", url.Values{"fieldSelector": {activePods}}, func(p *corev1.Pod) {
		if usage[p.Spec.NodeName] == nil {
			usage[p.Spec.NodeName] = &nodeUsage{others: corev1.ResourceList{}}
		}
		usage[p.Spec.NodeName].addPod(p, p.Namespace == c.Namespace && p.Labels["app.kubernetes.io/name"] == "portolan-dataplane")
	})
	if err != nil {
		return nil, err
	}
	var full []FullNode
	err = visitObjects(ctx, c, "/api/v1/nodes", url.Values{}, func(n *corev1.Node) {
		if u := usage[n.Name]; u != nil {
			if lacks := u.findShortages(n.Status.Allocatable); len(lacks) > 0 {
				full = append(full, FullNode{Name: n.Name, Lacks: lacks})
			}
		}
	})
	return full, err
}

// nodeUsage holds the requests of a node's pods.
type nodeUsage struct {
	// dataPlane belongs to the newest data plane pod, and is nil if the node has none.
	dataPlane corev1.ResourceList
	created   int64
	// others is the sum of all other pods, and of the terminating data plane pods, which can stay for days.
	others corev1.ResourceList
}

func (u *nodeUsage) addPod(p *corev1.Pod, isDataPlane bool) {
	// While a pod is resized in place, the scheduler counts the larger of its old and new requests.
	requests := resourcehelper.PodRequests(p, resourcehelper.PodResourcesOptions{UseStatusResources: true})
	requests[corev1.ResourcePods] = *resource.NewQuantity(1, resource.DecimalSI)
	if isDataPlane {
		if created := p.CreationTimestamp.Unix(); u.dataPlane == nil || created > u.created {
			u.dataPlane, u.created = requests, created
		}
		if p.DeletionTimestamp == nil {
			return
		}
	}
	for name, quantity := range requests {
		quantity.Add(u.others[name])
		u.others[name] = quantity
	}
}

// findShortages returns the resources that do not suffice for two data plane pods.
func (u *nodeUsage) findShortages(allocatable corev1.ResourceList) []string {
	var lacks []string
	for name, request := range u.dataPlane {
		total := u.others[name]
		total.Add(request)
		total.Add(request)
		if !request.IsZero() && total.Cmp(allocatable[name]) > 0 {
			lacks = append(lacks, string(name))
		}
	}
	slices.Sort(lacks)
	return lacks
}
