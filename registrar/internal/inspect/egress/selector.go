package egress

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/utils/ptr"

	"github.com/portolan-mesh/portolan/api/authority"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
	"github.com/portolan-mesh/portolan/registrar/internal/manifest"
)

const (
	// namePrefix keeps a proposal from replacing a policy that somebody wrote.
	namePrefix     = "portolan-outside-"
	nameLabel      = "app.kubernetes.io/name"
	componentLabel = "app.kubernetes.io/component"
)

var (
	// identityLabel matches the keys that conventionally name a workload.
	identityLabel = regexp.MustCompile(`^(app\.kubernetes\.io/(name|instance|component)|app|component|k8s-app)$`)
	// unstableLabel matches the keys whose values change with each pod, run or release, and those that Cilium ignores.
	unstableLabel = regexp.MustCompile(`hash|revision|generation|version|chart|checksum|uid$|index$|pod-name$|job-name$|aether\.io/|` +
		`^(annotation|etcd_node|io\.kubernetes|kubernetes\.io|k8s\.io|topology\.kubernetes\.io)|beta\.kubernetes\.io`)
	// variantLabel matches the unstable keys that can still tell two workloads apart.
	variantLabel = regexp.MustCompile(`^(version|aether\.io/(services|managed))$`)
)

// member is a pod, or the template of future pods.
type member struct {
	// owner is the workload, such as "Deployment web".
	owner  string
	labels labels.Set
	// spec is nil for a template.
	spec *corev1.PodSpec
	// caller is empty if the member's calls are unknown.
	caller string
	// missesStart is set if the rows lack the calls that the pod made when it started.
	missesStart bool
}

// group holds the pods that one policy selects.
type group struct {
	name, caller string
	// callers has caller, and the former names of the pods.
	callers  map[string]bool
	members  []member
	selector metav1.LabelSelector
	// conflict is a workload that the selector cannot exclude, if any.
	conflict string
}

// findGroups returns the groups of the observed pods, sorted by name, and the other workloads that have pods.
func (o Observation) findGroups(network kubectl.Network) (groups []*group, unobserved []string) {
	members, formerNames := o.listMembers(network)
	byOwner := map[[2]string][]member{}
	for _, m := range members {
		if m.caller != "" {
			key := [2]string{m.caller, m.owner}
			byOwner[key] = append(byOwner[key], m)
		} else if m.spec != nil && !o.Query.HasWorkload() {
			unobserved = append(unobserved, m.owner)
		}
	}
	bySelector := map[[2]string]*group{}
	for _, key := range slices.SortedFunc(maps.Keys(byOwner), func(a, b [2]string) int { return slices.Compare(a[:], b[:]) }) {
		caller, selector := key[0], buildSelector(byOwner[key])
		id := [2]string{caller, metav1.FormatLabelSelector(&selector)}
		if bySelector[id] == nil {
			bySelector[id] = &group{caller: caller, callers: map[string]bool{caller: true}, selector: selector}
			maps.Copy(bySelector[id].callers, formerNames[caller])
			groups = append(groups, bySelector[id])
		}
		bySelector[id].members = append(bySelector[id].members, byOwner[key]...)
	}
	nameGroups(groups)
	for _, g := range groups {
		g.excludeOthers(members)
	}
	slices.SortFunc(groups, func(a, b *group) int { return cmp.Compare(a.name, b.name) })
	return groups, unobserved
}

// listMembers returns all that a policy could select, and the finished pods that have made calls. It also returns the other
// names under which each caller's pods have rows.
func (o Observation) listMembers(network kubectl.Network) (members []member, formerNames map[string]map[string]bool) {
	formerNames = map[string]map[string]bool{}
	callerOf := map[string]string{}
	for i := range network.Pods {
		p := &network.Pods[i]
		m := member{owner: manifest.ConvertPod(p).Owner, labels: p.Labels, spec: &p.Spec, caller: o.counted[p.Name].Caller}
		if metav1.GetControllerOfNoCopy(p) == nil {
			m.owner = "Pod " + p.Name
		}
		m.missesStart = o.missesStart(p)
		last := o.lastCallers[p.Name]
		if p.Status.Phase == corev1.PodSucceeded || p.Status.Phase == corev1.PodFailed {
			if m.caller = cmp.Or(m.caller, last); m.caller == "" {
				continue
			}
		}
		if m.caller != "" {
			callerOf[m.owner] = m.caller
			if formerNames[m.caller] == nil {
				formerNames[m.caller] = map[string]bool{}
			}
			formerNames[m.caller][cmp.Or(last, m.caller)] = true
		}
		if !p.Spec.HostNetwork { // policies do not apply to such a pod
			members = append(members, m)
		}
	}
	for _, w := range network.Workloads {
		m := member{owner: w.Kind + " " + w.Metadata.Name, labels: w.Template.Labels}
		if w.Kind == "CronJob" {
			m.labels = labels.Merge(m.labels, labels.Set{batchv1.JobNameLabel: w.Metadata.Name})
		}
		if w.Kind != "Job" && callerOf[m.owner] == "" { // otherwise its pods stand for it
			members = append(members, m)
		}
	}
	for i, m := range members { // a replica that is still starting makes the same calls as the others
		members[i].caller = cmp.Or(m.caller, callerOf[m.owner])
	}
	return members, formerNames
}

// missesStart reports whether a pod's first container started before the period that its rows cover.
func (o Observation) missesStart(p *corev1.Pod) bool {
	counted, ok := o.counted[p.Name]
	return ok && slices.ContainsFunc(slices.Concat(p.Status.InitContainerStatuses, p.Status.ContainerStatuses), func(c corev1.ContainerStatus) bool {
		started := cmp.Or(ptr.Deref(c.State.Running, corev1.ContainerStateRunning{}).StartedAt, ptr.Deref(c.State.Terminated, corev1.ContainerStateTerminated{}).StartedAt)
		latest := started.Add(time.Second) // the API rounds down
		return !started.IsZero() && (latest.Before(counted.Since) || latest.Before(o.oldest))
	})
}

// buildSelector returns a selector for the pods of one workload that also matches their successors. It excludes future
// components and Jobs, such as a chart's hooks, which often have the same labels and make other calls.
func buildSelector(members []member) (s metav1.LabelSelector) {
	common := maps.Clone(members[0].labels)
	maps.DeleteFunc(common, func(key, value string) bool {
		return unstableLabel.MatchString(key) || slices.ContainsFunc(members, func(m member) bool { return !m.labels.Has(key) || m.labels[key] != value })
	})
	if slices.ContainsFunc(slices.Collect(maps.Keys(common)), identityLabel.MatchString) {
		maps.DeleteFunc(common, func(key, _ string) bool { return !identityLabel.MatchString(key) })
	}
	s.MatchLabels = common
	if common.Has(nameLabel) && countWith(members, componentLabel) == 0 {
		s.MatchExpressions = append(s.MatchExpressions, metav1.LabelSelectorRequirement{Key: componentLabel, Operator: metav1.LabelSelectorOpDoesNotExist})
	}
	job := metav1.LabelSelectorRequirement{Key: batchv1.JobNameLabel, Operator: metav1.LabelSelectorOpDoesNotExist}
	if countWith(members, job.Key) > 0 {
		job.Operator = metav1.LabelSelectorOpExists
	}
	s.MatchExpressions = append(s.MatchExpressions, job)
	return s
}

func countWith(members []member, key string) (n int) {
	for _, m := range members {
		if m.labels.Has(key) {
			n++
		}
	}
	return n
}

func (g *group) hasJobs() bool { return countWith(g.members, batchv1.JobNameLabel) > 0 }

// nameGroups names each group after its caller. Groups that would have the same name get a hash of what distinguishes them.
func nameGroups(groups []*group) {
	uses := map[string]int{}
	for _, g := range groups {
		if g.name = namePrefix + authority.ToLabel(g.caller); g.hasJobs() {
			g.name += ".jobs"
		}
		uses[g.name]++
	}
	for _, g := range groups {
		if uses[g.name] > 1 {
			sum := sha256.Sum256([]byte(g.caller + " " + metav1.FormatLabelSelector(&g.selector)))
			g.name += fmt.Sprintf(".%x", sum[:4])
		}
	}
}

// excludeOthers narrows the selector until it matches only members with the group's caller, or else sets conflict.
func (g *group) excludeOthers(all []member) {
	if len(g.selector.MatchLabels) == 0 {
		g.conflict = "any new pod"
		return
	}
	selector := compileSelector(&g.selector)
	for _, other := range all {
		if other.caller == g.caller || !selector.Matches(other.labels) {
			continue
		}
		requirement, ok := g.findDifference(other.labels)
		if !ok {
			g.conflict = other.owner
			return
		}
		g.selector.MatchExpressions = append(g.selector.MatchExpressions, requirement)
		selector = compileSelector(&g.selector)
	}
}

// findDifference returns a requirement that all members meet, and other does not.
func (g *group) findDifference(other labels.Set) (metav1.LabelSelectorRequirement, bool) {
	for _, key := range slices.Sorted(maps.Keys(labels.Merge(other, g.members[0].labels))) {
		value, isSet := other[key]
		switch {
		case unstableLabel.MatchString(key) && !variantLabel.MatchString(key):
		case isSet && !slices.ContainsFunc(g.members, func(m member) bool { return m.labels.Has(key) && m.labels[key] == value }):
			return metav1.LabelSelectorRequirement{Key: key, Operator: metav1.LabelSelectorOpNotIn, Values: []string{value}}, true
		case !isSet && countWith(g.members, key) == len(g.members):
			return metav1.LabelSelectorRequirement{Key: key, Operator: metav1.LabelSelectorOpExists}, true
		}
	}
	return metav1.LabelSelectorRequirement{}, false
}

// overlaps reports whether another policy's selector matches one of the members.
func (g *group) overlaps(s *metav1.LabelSelector) bool {
	selector := compileSelector(s)
	return slices.ContainsFunc(g.members, func(m member) bool { return selector.Matches(m.labels) })
}

// listOwners returns the group's workloads as one line.
func (g *group) listOwners() string {
	owners := map[string]bool{}
	for _, m := range g.members {
		owners[m.owner] = true
	}
	return strings.Join(slices.Sorted(maps.Keys(owners)), ", ")
}

// compileSelector treats an invalid selector as one that matches all pods.
func compileSelector(s *metav1.LabelSelector) labels.Selector {
	selector, err := metav1.LabelSelectorAsSelector(s)
	if err != nil {
		return labels.Everything()
	}
	return selector
}
