package setting

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// RuleSource holds the annotations from which a pod's access rule is resolved. A command replaces a whole annotation, so it
// must repeat the entries that the resolved rule does not show.
type RuleSource struct {
	// Pod and Owner are as Object and Owner in Workload.
	Pod   model.ObjectRef `json:"pod"`
	Owner string          `json:"owner,omitempty"`
	// The other fields are as in annotation.AccessSource, with only the access keys that apply to the pod.
	PodKeys       map[string]string `json:"podKeys,omitempty"`
	NamespaceKeys map[string]string `json:"namespaceKeys,omitempty"`
	Names         []string          `json:"names,omitempty"`
	Aliases       []string          `json:"aliases,omitempty"`
	Ports         []uint16          `json:"ports,omitempty"`
}

// SelectRuleSource returns the source of the pod's access rule.
func (w Workload) SelectRuleSource() *RuleSource {
	s := RuleSource{Pod: w.Object, Owner: w.Owner, PodKeys: maps.Clone(w.Pod), NamespaceKeys: maps.Clone(w.Namespace), Names: w.Names, Aliases: w.Aliases, Ports: w.Ports}
	maps.DeleteFunc(s.PodKeys, func(key, _ string) bool { return !annotation.IsAccessKey(key) })
	maps.DeleteFunc(s.NamespaceKeys, func(key, _ string) bool { return !annotation.IsAccessKey(key) || !w.Selects(key) })
	return &s
}

// Admission asks that a port admit a call that it refuses.
type Admission struct {
	Call access.Call `json:"call"`
	// Entries decide the call's port at the service's pods. The command does not replace those that differ from the pod's entry.
	Entries []access.Entry `json:"entries,omitempty"`
	// IsDryRun selects the dry run instead of the enforced rule.
	IsDryRun bool `json:"isDryRun,omitempty"`
}

// planAdmission returns the key with the value that admits a call. ok is false if s is nil, or if there is no such value.
func (s *RuleSource) planAdmission(a Admission) (k Key, ok bool) {
	if s == nil || len(s.Names) == 0 {
		return k, false
	}
	before, err := s.resolveRule(a.IsDryRun)
	if err != nil {
		return k, false
	}
	current := before.Find(a.Call.Port)
	wanted, ok := AdmitCall(current, a.Call)
	if !ok || wanted.HasSameCallers(current) { // the annotations may have changed since the refusal
		return k, false
	}
	isUniform := !slices.ContainsFunc(a.Entries, func(e access.Entry) bool { return !e.HasSameCallers(current) })
	return s.planEdit(s.chooseKey(current.Origin, isUniform, a.IsDryRun), access.Rule{wanted}, before, a.IsDryRun)
}

// FormatOpening returns the command that gives an entry to each of these ports, which have none. The entries admit peers,
// and the same local callers as before. It returns "" if s is nil, or if there is no such command.
func (s *RuleSource) FormatOpening(ports []uint16) string {
	if s == nil || len(s.Names) == 0 {
		return ""
	}
	before, err := s.resolveRule(false)
	if err != nil {
		return ""
	}
	var wanted access.Rule
	for _, number := range ports {
		wanted = append(wanted, access.Entry{Port: number, Callers: before.Find(number).Callers})
	}
	// The Namespace's key needs no rollout, but would hide later changes of a rule that the pods have themselves.
	hasOwnRule := s.PodKeys[annotation.KeyAllow] != ""
	preferred := s.chooseKey(access.Origin{OnNamespace: !hasOwnRule}, true, false)
	other := s.chooseKey(access.Origin{OnNamespace: hasOwnRule}, true, false)
	for _, k := range []Key{preferred, other} {
		if k, ok := s.planEdit(k, wanted, before, false); ok && k.formatCommand(k.Value) != "" {
			return k.formatCommand(k.Value)
		}
	}
	return ""
}

// planEdit returns a key with further entries. ok is false if that would not change exactly these entries of the rule.
func (s *RuleSource) planEdit(k Key, wanted, before access.Rule, isDryRun bool) (_ Key, ok bool) {
	written, _ := access.Parse(k.Value, access.Origin{}) // the key may not exist yet
	k.Value = access.Merge(wanted, written).String()

	// The pod may not declare the port, or its own keys may limit the key of an alias.
	after, err := s.withKey(k).resolveRule(isDryRun)
	return k, err == nil && after.String() == access.Merge(wanted, before).String()
}

func (s *RuleSource) resolveRule(isDryRun bool) (access.Rule, error) {
	a, err := annotation.ResolveAccess(annotation.AccessSource{Pod: s.PodKeys, Namespace: s.NamespaceKeys, Names: s.Names, Aliases: s.Aliases, Ports: s.Ports})
	if isDryRun {
		return a.DryRun, err
	}
	return a.Rule, err
}

// chooseKey returns the key that gets a changed entry, with its current value. A key for the whole namespace would open other
// services, so the key for the service overrides it. That key overrides the pods' own keys too, and so needs uniform pods.
func (s *RuleSource) chooseKey(origin access.Origin, isUniform, isDryRun bool) Key {
	k := Key{Object: s.Pod, Workloads: []Workload{{Owner: s.Owner}}}
	values, allow, dryRun := s.PodKeys, annotation.KeyAllow, annotation.KeyDryRun
	if name, isForService := annotation.CutServiceKey(origin.Key); isForService || origin.OnNamespace && isUniform {
		name = s.chooseName(name)
		k.Object = model.ObjectRef{Kind: kindNamespace, Name: s.Pod.Namespace}
		values, allow, dryRun = s.NamespaceKeys, annotation.FormatKey(annotation.KeyAllowPrefix, name), annotation.FormatKey(annotation.KeyDryRunPrefix, name)
	}
	k.Name, k.Value = allow, values[allow]
	if isDryRun {
		k.Name, k.Value = dryRun, cmp.Or(values[dryRun], k.Value)
	}
	return k
}

// chooseName returns the name whose key gets an entry. deciding is the name whose key has it now, if any. The key for a shared
// name would open the other components too. Otherwise it prefers a name that has a key, because a key for another name would
// displace the key of an alias.
func (s *RuleSource) chooseName(deciding string) string {
	components, names := annotation.SplitNames(s.Names)
	// A pod with a mesh hostname may have another main name, which then identifies its workload.
	isShared := len(components) > 0 && (len(names) == 0 || strings.HasPrefix(names[0], annotation.CutComponent(components[0])))
	switch {
	case isShared && !annotation.IsComponentName(deciding):
		// Flagger's primary reads the key of its canary, and must keep sharing one with it.
		return components[max(0, slices.IndexFunc(components, func(c string) bool { return annotation.CutComponent(c) == deciding }))]
	case deciding != "":
		return deciding
	}
	for _, name := range slices.Concat(names, s.Aliases) {
		if s.NamespaceKeys[annotation.KeyAllowPrefix+name] != "" {
			return name
		}
	}
	return names[0]
}

// withKey returns a copy in which the key is set.
func (s *RuleSource) withKey(k Key) *RuleSource {
	edited := *s
	target := &edited.PodKeys
	if k.isOnNamespace() {
		target = &edited.NamespaceKeys
	}
	values := map[string]string{}
	maps.Copy(values, *target)
	values[k.Name] = k.Value
	*target = values
	return &edited
}
