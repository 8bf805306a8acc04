// Package lastdata decides whether a pod keeps its network until its peers have read the data that it wrote before it exited.
//
// One DEL waits only briefly for that data. For a longer wait it fails, and the kubelet tries again. Meanwhile the kubelet
// keeps the pod's phase at Running, so no controller deletes the pod or reuses its address.
package lastdata

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Timeout is how long after its exit a pod may keep its network. Soon after that, the kernel gives up on the data in a socket that
// its application has closed.
const Timeout = 5 * time.Minute

// nodeTimeout limits the request for the Node, so that the plugin gets a response even without the API server.
const nodeTimeout = 500 * time.Millisecond

// Postponer is safe for concurrent use.
type Postponer struct {
	// Node is the name of this node in Nodes.
	Node  string
	Nodes typedcorev1.NodeInterface
	// FindWorkload returns a pod of this node without waiting.
	FindWorkload func(namespace, name, uid string) (model.Workload, bool)
	// Report records an event.
	Report func(w model.Workload, reason, message string)
}

// Postpone reports whether the pod may keep its network. If not, it records an event about the loss. peer is an address that has
// not read its data, or empty.
func (p Postponer) Postpone(ctx context.Context, pod model.Pod, peer string) bool {
	w, ok := p.FindWorkload(pod.Namespace, pod.Name, cmp.Or(pod.RuntimeUID, pod.UID))
	if !ok {
		return false
	}
	obstacle := p.findObstacle(ctx, w)
	if obstacle != "" {
		p.Report(w, model.ReasonUndelivered, fmt.Sprintf("%s did not read the pod's last data in time, and the mesh cannot wait any longer, because %s: "+
			"make the application wait for a response before it exits", cmp.Or(peer, "a peer"), obstacle))
	}
	return obstacle == ""
}

// findObstacle returns why the pod must lose its network now, or "".
func (p Postponer) findObstacle(ctx context.Context, w model.Workload) string {
	switch age := time.Since(w.Exit.Time); {
	case w.Ending != model.Living || w.Exit.Time.IsZero():
		// The API shows an eviction by the kubelet only after DEL. Until then, the containers seem to be running.
		return "the pod is being deleted, evicted or restarted"
	case w.Exit.Runtime != "containerd":
		// After a failed DEL, CRI-O never calls the other plugins, which would leak the pod's address.
		return fmt.Sprintf("only containerd can keep the network of a finished pod, and this node uses %s", w.Exit.Runtime)
	case age < 0 || age >= Timeout: // a negative age means that the clock was stepped back
		return fmt.Sprintf("the pod exited more than %.0f minutes ago", Timeout.Minutes())
	case p.mayEvict(ctx):
		return "the node is under pressure or not Ready"
	}
	return ""
}

// mayEvict reports whether the kubelet may be evicting pods. It evicts one pod at a time, and can choose a finished pod again
// and again without freeing anything. If the Node cannot be read, the data takes precedence.
func (p Postponer) mayEvict(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	node, err := p.Nodes.Get(ctx, p.Node, metav1.GetOptions{ResourceVersion: "0"})
	pressures := []corev1.NodeConditionType{corev1.NodeMemoryPressure, corev1.NodeDiskPressure, corev1.NodePIDPressure}
	return err == nil && slices.ContainsFunc(node.Status.Conditions, func(c corev1.NodeCondition) bool {
		return c.Status == corev1.ConditionTrue && slices.Contains(pressures, c.Type) || c.Status == corev1.ConditionFalse && c.Type == corev1.NodeReady
	})
}
