package kubectlplugin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/authority"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/manifest"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/admission"
	"github.com/portolan-mesh/portolan/registrar/internal/setting"
)

// workloadHelp is part of the help of every command that takes a workload.
const workloadHelp = "WORKLOAD is a name from the tables or from a key, a pod, deploy/NAME, sts/NAME, ds/NAME, rs/NAME, job/NAME,\n" +
	"cronjob/NAME, svc/NAME, sa/NAME, or an identity such as ns/shop/sa/web."

// These kinds have no selector, so the pods themselves say whether they belong to one.
const (
	kindAccount explain.Kind = "sa"
	kindCronJob explain.Kind = "cronjob"
)

var errAmbiguous = errors.New("ambiguous")

// workloadRef is a workload as the user wrote it. It has no Kind if that is only a name.
type workloadRef struct {
	explain.Workload

	namespace string
}

// parseWorkloadRef parses NAME, NAMESPACE/NAME, KIND/NAME or ns/NAMESPACE/sa/NAME. namespace is the value of -n.
func parseWorkloadRef(arg, namespace string) (workloadRef, error) {
	ref, short := workloadRef{namespace: namespace}, arg
	if parts := strings.Split(arg, "/"); len(parts) == 4 && parts[0] == "ns" && parts[2] == "sa" {
		ref.namespace = parts[1]
		short = "sa/" + parts[3]
	}
	ref.Workload, _ = explain.ParseWorkload(short) // it parses a Service too, although that is no workload
	switch prefix, _, hasPrefix := strings.Cut(short, "/"); {
	case !hasPrefix:
		ref.Workload = explain.Workload{Name: short}
	case slices.Contains([]string{"sa", "serviceaccount", "serviceaccounts"}, prefix):
		ref.Kind = kindAccount
	case slices.Contains([]string{"cj", "cronjob", "cronjobs", "cronjob.batch"}, prefix):
		ref.Kind = kindCronJob
	case ref.Kind == "":
		ref.namespace = prefix
	}
	switch {
	case explain.ValidateCaller(short) != nil || ref.namespace != namespace && !authority.ValidLabel(ref.namespace):
		return ref, fmt.Errorf("cannot select %.80q: write a name, or a form such as deploy/web, pod/web-0, svc/web or sa/web", arg)
	case namespace != "" && ref.namespace != namespace:
		return ref, fmt.Errorf("%s names the namespace %s, but -n is %s: omit -n, or write a form such as deploy/%s", arg, ref.namespace, namespace, ref.Name)
	}
	return ref, nil
}

// String returns the reference without its namespace.
func (r workloadRef) String() string { return strings.TrimPrefix(r.Workload.String(), "/") }

// podNames holds the ways to name one pod.
type podNames struct {
	pod *corev1.Pod
	// owner is the pod's workload as a command takes it, or else the pod.
	owner string
	// name is the pod's name in tables. main differs from it for a component, and then selects all components.
	name, main string
	account    string
}

// listNames returns the names of the pods that have not finished.
func (f podFinder) listNames(ctx context.Context, pods []corev1.Pod) (names []podNames) {
	if len(pods) == 0 {
		return nil
	}
	// The Namespace's labels decide between two ways to name a pod. A user who may not read them gets the usual one.
	switches := admission.Switches{Services: admission.Switch{Value: annotation.Joined}}
	if namespace, err := getObject[corev1.Namespace](ctx, f, "namespace/"+cmp.Or(f.namespace, pods[0].Namespace)); err == nil {
		switches.Managed = admission.ReadNamespaceSwitches(namespace.Labels).Managed
	}
	for i := range pods {
		if p := &pods[i]; !hasFinished(*p) {
			w := admission.ResolveOptIn(manifest.ConvertPod(p), admission.ReadPodSwitches(p.Labels, p.Annotations), switches)
			pod := admission.PredictPod(w)
			names = append(names, podNames{pod: p, owner: formatOwner(p), name: pod.ReportedName(), main: pod.Service.Name, account: w.Account})
		}
	}
	return names
}

func hasFinished(p corev1.Pod) bool {
	return p.Status.Phase == corev1.PodSucceeded || p.Status.Phase == corev1.PodFailed
}

// formatOwner returns the value of podNames.owner.
func formatOwner(p *corev1.Pod) string {
	kind, name, _ := strings.Cut(manifest.ConvertPod(p).Owner, " ")
	if ref, err := parseWorkloadRef(strings.ToLower(kind)+"/"+name, ""); err == nil && ref.Kind != "" && ref.Kind != explain.KindPod {
		return ref.String()
	}
	return "pod/" + p.Name
}

func filterPods(all []podNames, keep func(podNames) bool) (pods []corev1.Pod) {
	for _, n := range all {
		if keep(n) {
			pods = append(pods, *n.pod)
		}
	}
	return pods
}

// listOwners returns one podNames.owner for each workload of the pods that have not finished.
func listOwners(pods []corev1.Pod) (owners []string) {
	seen := map[string]bool{}
	for i := range pods {
		if key := manifest.ConvertPod(&pods[i]).Owner; !seen[key] && !hasFinished(pods[i]) {
			seen[key] = true
			owners = append(owners, formatOwner(&pods[i]))
		}
	}
	slices.Sort(owners)
	return owners
}

// resolve returns the pods that a reference names. It lists all pods of the namespace only if no object has the reference's
// kind and name, so that a user who names one needs no permission for more.
func (f podFinder) resolve(ctx context.Context, ref workloadRef) (podSelection, error) {
	if ref.Kind == kindAccount || ref.Kind == kindCronJob {
		return f.search(ctx, ref, nil)
	}
	object := explain.Workload{Kind: cmp.Or(ref.Kind, explain.KindPod), Name: ref.Name}
	pods, err := f.listPods(ctx, object)
	if isNotFound(err) {
		return f.search(ctx, ref, err)
	}
	return podSelection{podFinder: f, target: object.String(), kind: object.Kind, pods: pods}, err
}

// search looks for a reference among the names of all pods. If it cannot list them, it returns missing, unless that is nil.
func (f podFinder) search(ctx context.Context, ref workloadRef, missing error) (podSelection, error) {
	s := podSelection{podFinder: f, target: ref.String(), kind: ref.Kind}
	list, err := getObject[corev1.PodList](ctx, f, "pods")
	if err != nil {
		return s, cmp.Or(missing, err)
	}
	all := f.listNames(ctx, list.Items)
	s.pods = filterPods(all, func(n podNames) bool {
		return n.owner == s.target || "sa/"+n.account == s.target || n.name == s.target || n.main == s.target
	})
	if ref.Kind == "" {
		err = s.compareMeanings(ctx, all)
	}
	if len(s.pods) == 0 {
		return s, fmt.Errorf("found no pod for %s%s", s.target, suggestWorkloads(all, ref.Name))
	}
	return s, err
}

// compareMeanings completes the selection for a bare name. Tables have the names of Services too, and the name of a workload
// is accepted as well. The first meaning that has pods applies, unless a later one has other pods.
func (s *podSelection) compareMeanings(ctx context.Context, all []podNames) error {
	service := explain.Workload{Kind: explain.KindService, Name: s.target}
	served, _ := s.listPods(ctx, service) // most names have no Service
	served = slices.DeleteFunc(served, hasFinished)
	owned := filterPods(all, func(n podNames) bool { return path.Base(n.owner) == s.target })
	candidates := listOwners(slices.Concat(s.pods, served, owned))
	if len(served) > 0 {
		candidates = append(candidates, service.String())
	}
	for _, pods := range [][]corev1.Pod{served, owned} {
		if len(s.pods) == 0 {
			s.pods = pods
		}
		for _, p := range pods {
			if !slices.ContainsFunc(s.pods, func(selected corev1.Pod) bool { return selected.Name == p.Name }) {
				return newAmbiguousError(s.target, candidates)
			}
		}
		if len(pods) > 0 && len(pods) < len(s.pods) {
			s.candidates = candidates
		}
	}
	return nil
}

func newAmbiguousError(target string, candidates []string) error {
	return fmt.Errorf("%s is %w: choose one of %s", target, errAmbiguous, text.JoinNames(candidates))
}

// suggestWorkloads returns the end of the error for a name that selects no pod.
func suggestWorkloads(all []podNames, name string) string {
	for _, isMeant := range []func(string) bool{
		func(other string) bool { return other == name },
		func(other string) bool { return setting.IsTypo(other, name) },
	} {
		meant := listOwners(filterPods(all, func(n podNames) bool {
			return slices.ContainsFunc([]string{path.Base(n.owner), n.name, n.main, n.account, n.pod.Name}, isMeant)
		}))
		if len(meant) > 0 {
			return ": write " + strings.Join(meant[:min(len(meant), text.MaxNamed)], " or ")
		}
	}
	if len(all) == 0 {
		return ", and no other running pod: pass the workload's namespace with -n"
	}
	return ": choose among " + text.JoinNames(listOwners(filterPods(all, func(podNames) bool { return true })))
}

// checkOneWorkload returns an error if the selection spans several workloads, or if its name can also mean fewer pods.
func (s podSelection) checkOneWorkload() error {
	if len(s.candidates) > 0 {
		return newAmbiguousError(s.target, s.candidates)
	}
	if owners := listOwners(s.pods); len(owners) > 1 {
		return newAmbiguousError(s.target, owners)
	}
	return nil
}

// unknownName is the argument of a command that has not found it among the names in the mesh's reports.
type unknownName struct {
	text string
	// namespace is the value of -n, and is empty with allNamespaces.
	namespace     string
	allNamespaces bool
	// err is the command's own error. It may be nil if text is not a bare name.
	err error
}

// selectUnknown returns the running pods that the name selects in Kubernetes. The mesh's own names take precedence, because
// they need no permission in the namespace, and because a namespace can have the name of a kind.
func (p podCommand) selectUnknown(ctx context.Context, c *kubectl.Cluster, n unknownName) (s podSelection, err error) {
	ref, err := parseWorkloadRef(n.text, n.namespace)
	if err == nil && n.allNamespaces && ref.namespace == "" {
		err = fmt.Errorf("cannot find %s with -A: pass its namespace with -n", n.text)
	}
	if err == nil {
		s, err = p.selectPods(ctx, c, n.namespace, []string{n.text}, "")
	}
	if err == nil {
		s.pods, err = s.listRunning()
	}
	if err != nil && ref.Kind == "" && !errors.Is(err, errAmbiguous) {
		return s, cmp.Or(n.err, err) // it lists the names that the command takes
	}
	return s, err
}

// listRefs returns the pods as namespace/name.
func (s podSelection) listRefs() []string {
	refs := make([]string, len(s.pods))
	for i, p := range s.pods {
		refs[i] = s.namespace + "/" + p.Name
	}
	return refs
}
