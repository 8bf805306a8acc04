package explain

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/portolan-mesh/portolan/registrar/internal/setting"
)

// Workload names a caller as kubectl does, such as deploy/orders or pod/orders-7d9f.
type Workload struct {
	Kind Kind
	Name string
}

// ParseWorkload parses KIND/NAME. ok is false for any other text, such as namespace/pod.
func ParseWorkload(text string) (w Workload, ok bool) {
	kind, name, _ := strings.Cut(text, "/")
	w = Workload{Kind: parseKind(kind), Name: name}
	return w, w.Kind != "" && w.Kind != KindService && name != ""
}

// ValidateCaller returns an error unless text has the form NAME or PREFIX/NAME. It does not quote text that may be a URL
// with a password.
func ValidateCaller(text string) error {
	const forms = "write POD, NAMESPACE/POD or a workload such as deploy/orders"
	if strings.ContainsAny(text, ":@=") {
		return fmt.Errorf("the first argument is the caller, and the second is the target: for the caller, %s", forms)
	}
	parts := strings.Split(text, "/")
	if len(parts) > 2 || slices.ContainsFunc(parts, func(p string) bool { return !consistsOf(p, "-._") || p[0] == '-' || len(p) > maxHostLength }) {
		return fmt.Errorf("%.80q is not a valid caller: %s", text, forms)
	}
	return nil
}

// String returns KIND/NAME.
func (w Workload) String() string { return string(w.Kind) + "/" + w.Name }

// CanRestart reports whether `kubectl rollout restart` supports the workload.
func (w Workload) CanRestart() bool {
	return slices.ContainsFunc(setting.ListRollingKinds(), func(kind string) bool { return parseKind(kind) == w.Kind })
}

// ChoosePod returns the workload's pod that best represents it: a Ready pod before a starting or terminating pod, and
// the newest among equals. It ignores pods that have no node or have finished.
func (w Workload) ChoosePod(pods []corev1.Pod) (*corev1.Pod, error) {
	var best *corev1.Pod
	for i := range pods {
		p := &pods[i]
		switch {
		case !w.Owns(p) || p.Spec.NodeName == "" || p.Status.Phase == corev1.PodSucceeded || p.Status.Phase == corev1.PodFailed:
		case best != nil && best.Namespace != p.Namespace:
			return nil, fmt.Errorf("%s exists in both namespaces %s and %s: write NAMESPACE/POD", w, best.Namespace, p.Namespace)
		case best == nil || cmp.Or(rankPod(p)-rankPod(best), p.CreationTimestamp.Compare(best.CreationTimestamp.Time), cmp.Compare(best.Name, p.Name)) > 0:
			best = p
		}
	}
	if best == nil {
		return nil, fmt.Errorf("%s has no running pod", w)
	}
	return best, nil
}

// Owns reports whether the pod belongs to the workload. It checks the controller, because the selectors of two workloads can overlap.
// The zero Workload owns every pod.
func (w Workload) Owns(p *corev1.Pod) bool {
	owner := metav1.GetControllerOfNoCopy(p)
	switch {
	case w.Kind == "":
		return true
	case w.Kind == KindPod:
		return p.Name == w.Name
	case owner == nil:
		return false
	case w.Kind == KindDeployment:
		return parseKind(owner.Kind) == KindReplicaSet && owner.Name == w.Name+"-"+p.Labels["pod-template-hash"]
	}
	return parseKind(owner.Kind) == w.Kind && owner.Name == w.Name
}

func rankPod(p *corev1.Pod) int {
	switch {
	case p.DeletionTimestamp != nil:
		return 0
	case p.Status.Phase != corev1.PodRunning:
		return 1
	case !slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue
	}):
		return 2
	}
	return 3
}
