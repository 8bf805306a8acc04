package check

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/admission"
	"github.com/portolan-mesh/portolan/registrar/internal/portpair"
	"github.com/portolan-mesh/portolan/registrar/internal/setting"
)

// NamespaceFacts holds the Namespaces' access keys and rate limits, and the pods of one node.
type NamespaceFacts struct {
	// Keys holds the access annotations of each Namespace that has any, or has a key in Misplaced.
	Keys      map[string]map[string]string
	Misplaced map[string]annotation.Errors
	Pods      []NamespacePod
}

// NamespacePod is a pod to which the keys of its Namespace may apply.
type NamespacePod struct {
	Namespace, Name string
	// Names and Aliases select the Namespace's keys for one service; see annotation.AccessSource.
	Names, Aliases []string
	// Ports are the ports that the pod declares or listens on. Forwards are the ports of its Services.
	Ports    []uint16
	Forwards []model.Forward
	// MayServeOthers is set if the ports on which the pod listens could not be read.
	MayServeOthers bool
	// Outside is why the pod is not in the mesh, or zero if it is. OptedOut is set if that is deliberate.
	Outside  model.Problem
	OptedOut bool
}

func (p NamespacePod) toAccessSource(keys map[string]string) annotation.AccessSource {
	return annotation.AccessSource{Namespace: keys, Names: p.Names, Aliases: p.Aliases}
}

// KeyUse says which of a node's pods a Namespace's key applies to.
type KeyUse struct {
	Namespace string `json:"namespace"`
	Key       string `json:"key"`
	Pods      int    `json:"pods"`
	// Names are the main names of these pods, if the key is for one service.
	Names []string `json:"names,omitempty"`
	// Undeclared are the key's ports that none of these pods has.
	Undeclared []uint16 `json:"undeclared,omitempty"`
	// Value is the key's value, and Pairs are the Service ports that lead to these pods. They are set only with Undeclared.
	Value string          `json:"value,omitempty"`
	Pairs []portpair.Pair `json:"servicePorts,omitempty"`
}

// checkNamespaceRules reports invalid keys, and pods that a rule does not protect. Whether a key matches a pod depends on
// the other nodes too, so mergeNamespaceRules decides that.
func checkNamespaceRules(node NodeFacts) *Result {
	f := node.Namespaces
	if len(f.Keys) == 0 {
		return nil
	}
	out := &Result{Found: "`kubectl portolan check` also matches the keys against the pods of all nodes"}
	for _, namespace := range slices.Sorted(maps.Keys(f.Keys)) {
		parsed := annotation.ParseNamespaceAccess(f.Keys[namespace])
		for _, err := range slices.Concat(parsed.Errors, f.Misplaced[namespace]) {
			out.Problems = append(out.Problems, newFinding(namespace, model.NewKeyProblem(model.ReasonInvalid, model.SeverityError, err)))
		}
		for _, key := range parsed.Unknown {
			if len(parsed.Errors) == 0 { // a key with the prefix is a rule that matches no pod
				out.add(annotation.HasAllowPrefix(key), newFinding(namespace, admission.UnknownNamespaceKey(key)))
			}
		}
		for _, key := range slices.Sorted(maps.Keys(parsed.Rules)) {
			out.Keys = append(out.Keys, f.matchKey(namespace, key, node.Now))
		}
		f.matchSettings(namespace, node.Now, out)
	}
	for _, p := range f.Pods {
		keys := f.Keys[p.Namespace]
		if p.Outside.IsZero() {
			p.checkNames(keys, out)
		}
		if p.Outside.IsZero() || !annotation.HasRule(keys, true) {
			continue
		}
		finding := newFinding(p.Namespace+"/"+p.Name+" is not in the mesh, so the access rules of its namespace do not protect it", p.Outside)
		// An invalid key is reported above.
		if resolved, _ := annotation.ResolveAccess(p.toAccessSource(keys)); resolved.Rule.Restricts() && !p.OptedOut {
			out.Problems = append(out.Problems, finding)
		} else {
			out.Notes = append(out.Notes, finding.toNote())
		}
	}
	out.Notes = limitNotes(out.Notes)
	return out
}

// checkNames adds a note if a mesh pod's rule comes from the key of an alias, which may have been meant for another
// workload. It warns if the pod has no key although its name suggests that it replaces pods that have one.
func (p NamespacePod) checkNames(keys map[string]string, out *Result) {
	hasKey := func(name string) bool {
		_, ok := keys[annotation.FormatKey(annotation.KeyAllowPrefix, name)]
		return ok
	}
	components, names := annotation.SplitNames(p.Names)
	if len(names) == 0 || slices.ContainsFunc(names, hasKey) {
		return
	}
	name := names[0]
	if i := slices.IndexFunc(p.Aliases, hasKey); i >= 0 {
		out.addNoteOnce(status.Note{Text: fmt.Sprintf("%s: %s applies to the pods named %s, through their labels, annotations or ServiceAccount",
			p.Namespace, annotation.KeyAllowPrefix+p.Aliases[i], name)})
	} else if original, ok := strings.CutSuffix(name, model.PrimarySuffix); ok && hasKey(original) && !slices.ContainsFunc(components, hasKey) {
		f := Finding{Cause: fmt.Sprintf("%s: %s does not apply to the pods named %s", p.Namespace, annotation.KeyAllowPrefix+original, name), Fix: "add " + annotation.KeyAllowPrefix + name}
		if !slices.Contains(out.Warnings, f) {
			out.Warnings = append(out.Warnings, f)
		}
	}
}

// matchSettings adds the uses of a Namespace's other keys for one service, and the pods that they would select if those were in
// the mesh. The check of pods reports invalid entries.
func (f NamespaceFacts) matchSettings(namespace string, now time.Time, out *Result) {
	keys := f.Keys[namespace]
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		if !annotation.IsForOneService(key) || annotation.IsAccessKey(key) {
			continue
		}
		out.Keys = append(out.Keys, f.matchKey(namespace, key, now))
		for _, p := range f.Pods {
			if p.Namespace == namespace && !p.Outside.IsZero() && !p.OptedOut && p.toAccessSource(keys).Selects(key) {
				out.Warnings = append(out.Warnings, newFinding(fmt.Sprintf("%s/%s is not in the mesh, so %s does not apply to it", namespace, p.Name, key), p.Outside))
			}
		}
	}
}

func (f NamespaceFacts) matchKey(namespace, key string, now time.Time) KeyUse {
	use := KeyUse{Namespace: namespace, Key: key}
	k := setting.NewNamespaceKey(namespace, key, f.Keys[namespace][key])
	for _, p := range f.Pods {
		if p.Namespace == namespace && p.Outside.IsZero() && p.toAccessSource(f.Keys[namespace]).Selects(key) {
			use.Pods++
			// The key for a shared name is meant for all its components.
			if _, names := annotation.SplitNames(p.Names); annotation.IsForOneService(key) && !slices.Contains(use.Names, names[0]) {
				use.Names = append(use.Names, names[0])
			}
			k.Workloads = append(k.Workloads, setting.Workload{
				Ports: p.Ports, Forwards: p.Forwards, MayServeOthers: p.MayServeOthers,
			})
		}
	}
	if use.Undeclared = k.ListMissingPorts(now); len(use.Undeclared) > 0 && use.Pods > 0 {
		use.Value = k.Value
		use.Pairs = k.ListPairs()
	}
	return use
}

// mergeNamespaceRules adds the keys that match no port, and leaves those that match no pod in Keys, for verifyUnusedKeys. Both
// are only notes unless all nodes have reported them, because another node may run the pod.
func mergeNamespaceRules(results []Result, nodes int) Result {
	out := mergeFindings(results, nodes)
	uses := map[string][]KeyUse{}
	for _, r := range results {
		for _, use := range r.Keys {
			name := use.Namespace + ": " + use.Key
			uses[name] = append(uses[name], use)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(uses)) {
		if shared := describeSharing(uses[name]); shared != "" {
			out.Warnings = append(out.Warnings, Finding{Cause: name + " " + shared, Fix: "unless a rollout is renaming them, give each name its own key"})
		}
		if len(uses[name]) == nodes && isUnmatched(uses[name]) {
			out.Keys = append(out.Keys, uses[name][0])
			continue
		}
		for _, p := range findMismatches(uses[name]) {
			if len(uses[name]) < nodes {
				p.Fix = ""
				out.Notes = append(out.Notes, newFinding(fmt.Sprintf("on the %d of %d nodes that report it, %s", len(uses[name]), nodes, uses[name][0].Namespace), p).toNote())
			} else {
				out.add(p.Severity == model.SeverityError, newFinding(uses[name][0].Namespace, p))
			}
		}
	}
	out.Problems, out.Notes = sortFindings(out.Problems), limitNotes(out.Notes)
	return out
}

// describeSharing returns a warning if a key selects pods with different names, or "". The key may be meant for only one of
// the workloads that share a label or a ServiceAccount.
func describeSharing(uses []KeyUse) string {
	var names []string
	for _, use := range uses {
		for _, name := range use.Names {
			names = append(names, strings.TrimSuffix(name, model.PrimarySuffix))
		}
	}
	if names = sortDistinct(names); len(names) < 2 {
		return ""
	}
	return "applies to the pods named " + text.JoinNames(names)
}

// isUnmatched reports whether a key for one service matches no pod on any of the nodes.
func isUnmatched(uses []KeyUse) bool {
	return annotation.IsForOneService(uses[0].Key) && !slices.ContainsFunc(uses, func(use KeyUse) bool { return use.Pods > 0 })
}

// findMismatches returns the problems of a key that matches no pod or port on any of the nodes.
func findMismatches(uses []KeyUse) []model.Problem {
	if isUnmatched(uses) {
		return []model.Problem{{Cause: uses[0].Key + " matches no pod in the mesh"}}
	}
	withPods := slices.DeleteFunc(slices.Clone(uses), func(use KeyUse) bool { return use.Pods == 0 })
	if len(withPods) == 0 {
		return nil
	}
	return explainUndeclared(setting.NewNamespaceKey(uses[0].Namespace, uses[0].Key, ""), withPods)
}

// explainUndeclared returns the problems of the ports that the key's pods lack on all nodes.
func explainUndeclared(k setting.Key, uses []KeyUse) []model.Problem {
	undeclared := slices.Clone(uses[0].Undeclared)
	var pairs []portpair.Pair
	for _, use := range uses {
		undeclared = slices.DeleteFunc(undeclared, func(number uint16) bool { return !slices.Contains(use.Undeclared, number) })
		pairs = append(pairs, use.Pairs...)
		k.Value = cmp.Or(k.Value, use.Value)
	}
	found := k.ExplainMissingPorts(undeclared, pairs)
	for i := range found {
		found[i].Cause = k.Name             // without the value, which can be long
		if annotation.IsAccessKey(k.Name) { // no pod listens on the port, so the intended port may be open
			found[i].Severity = model.SeverityError
		}
	}
	return found
}
