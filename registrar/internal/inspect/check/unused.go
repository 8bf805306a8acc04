package check

import (
	"cmp"
	"context"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
	"github.com/portolan-mesh/portolan/registrar/internal/manifest"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/admission"
	"github.com/portolan-mesh/portolan/registrar/internal/setting"
)

// verifyUnusedKeys replaces the result's Keys, which select no pod on any node, with a problem for each one that no workload
// needs either. The plugin does this with the user's permissions, because the registrars may not read workloads.
func verifyUnusedKeys(ctx context.Context, cluster *kubectl.Cluster, r Result) Result {
	keys := map[string][]string{} // by namespace
	for _, use := range r.Keys {
		keys[use.Namespace] = append(keys[use.Namespace], use.Key)
	}
	r.Keys = nil
	for _, namespace := range slices.Sorted(maps.Keys(keys)) {
		contents, err := cluster.ReadNamespace(ctx, namespace)
		inventory := newInventory(namespace, contents)
		if err == nil {
			inventory.Scope = setting.AllWorkloads
		}
		for _, key := range keys[namespace] {
			p, isUnused := inventory.ReviewUnusedKey(key, inventory.outside)
			i := slices.IndexFunc(inventory.running, func(w setting.Workload) bool { return w.Selects(key) })
			switch {
			case isUnused:
				r.Problems = append(r.Problems, newFinding(namespace, p))
			case i >= 0: // or the pod has started since its node reported
				r.Warnings = append(r.Warnings, Finding{
					Cause: namespace + ": " + key + " matches no pod in the mesh", Detail: inventory.running[i].Object.String() + " had another name when it joined",
					Fix: "restart the pod, because a running pod keeps its names",
				})
			case err != nil:
				r.Warnings = append(r.Warnings, describeUnchecked(" whether "+key+" in "+namespace+", which matches no running pod, belongs to a workload without pods", err))
			}
		}
	}
	return r
}

// inventory holds the pods and the pod templates of a namespace.
type inventory struct {
	setting.Namespace

	// outside do not ask to join the mesh, and running are the pods among Workloads that run.
	outside, running []setting.Workload
}

func newInventory(namespace string, c kubectl.NamespaceContents) inventory {
	out := inventory{Name: namespace, Annotations: c.Metadata.Annotations}
	for i := range c.Services {
		out.Services = append(out.Services, manifest.ConvertService(&c.Services[i]))
	}
	add := func(p *corev1.Pod, object model.ObjectRef, owner string) {
		w := admission.ResolveOptIn(manifest.ConvertPod(p), admission.ReadPodSwitches(p.Labels, p.Annotations), admission.ReadNamespaceSwitches(c.Metadata.Labels))
		w.NamespaceAccess = c.Metadata.Annotations
		described := admission.DescribeWorkload(admission.PredictPod(w), w)
		described.Object = object
		described.Owner = cmp.Or(owner, w.Owner)
		for _, s := range c.Services { // a template lacks the ports, which do not matter here
			if len(s.Spec.Selector) > 0 && labels.SelectorFromSet(s.Spec.Selector).Matches(labels.Set(p.Labels)) {
				described.Forwards = append(described.Forwards, model.Forward{Service: s.Name})
			}
		}
		if joins, _ := (admission.Rules{}).Outside(w); !joins {
			out.outside = append(out.outside, described)
			return
		}
		out.Workloads = append(out.Workloads, described)
		if p.Status.Phase == corev1.PodRunning && p.DeletionTimestamp == nil {
			out.running = append(out.running, described)
		}
	}
	for _, w := range c.Workloads {
		template := &corev1.Pod{ObjectMeta: w.Template, Spec: corev1.PodSpec{ServiceAccountName: w.Account}}
		add(template, model.ObjectRef{Kind: w.Kind, Namespace: namespace, Name: w.Metadata.Name}, w.Kind+" "+w.Metadata.Name)
	}
	for i, p := range c.Pods {
		add(&c.Pods[i], model.ObjectRef{Kind: "Pod", Namespace: namespace, Name: p.Name}, "")
	}
	return out
}
