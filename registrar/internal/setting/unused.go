package setting

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/authority"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// ReviewUnusedKey returns the problem of a Namespace's key for one service if it selects none of the workloads. outside are
// the workloads that are not in the mesh.
//
// A key without pods may belong to a workload that is scaled to zero, to a CronJob between runs, or to a Service that has
// failed over. Unless the scope is AllWorkloads, it is therefore a problem only if something shows that it is meant for other pods.
func (n Namespace) ReviewUnusedKey(key string, outside []Workload) (_ model.Problem, isUnused bool) {
	name := path.Base(key)
	isSelected := func(w Workload) bool { return w.Selects(key) }
	if !annotation.IsForOneService(key) || slices.ContainsFunc(n.Workloads, isSelected) || n.hasIdleService(name, outside) {
		return model.Problem{}, false
	}
	p := model.Problem{Reason: model.ReasonUnusedKey, Object: model.ObjectRef{Kind: kindNamespace, Name: n.Name}, Key: key, Cause: key + " matches no pod in the mesh"}
	if i := slices.IndexFunc(outside, isSelected); i >= 0 {
		p.Detail = outside[i].Object.String() + " has that name, but is not in the mesh"
		p.Fix = "see the events of its pods, and the label " + annotation.KeyServices + " of the pods and their namespace"
		return p, true
	}
	if p.Detail, p.Fix = n.suggestName(key); p.Fix != "" {
		return p, true
	}
	p.Detail = "no pod, built-in workload or idle Service has that name"
	p.Fix = fmt.Sprintf("use a name from `kubectl portolan access -n %s`, or remove the key if its workload is gone for good", n.Name)
	return p, n.Scope == AllWorkloads
}

// hasIdleService reports whether a Service without pods has a name, or selects the pods that would have it.
func (n Namespace) hasIdleService(name string, outside []Workload) bool {
	return slices.ContainsFunc(n.Services, func(s model.KubeService) bool {
		terms := strings.Split(s.Selector, ",")
		hasName := s.Key.Name == name || slices.Contains(terms, "app="+name) || slices.Contains(terms, "app.kubernetes.io/name="+name)
		hasName = hasName || name == annotation.NameComponent(findTerm(terms, "app.kubernetes.io/name"), findTerm(terms, "app.kubernetes.io/component"))
		return hasName && !slices.ContainsFunc(slices.Concat(n.Workloads, outside), func(w Workload) bool { return w.isBehind(s.Key.Name) })
	})
}

// findTerm returns the value that a selector's terms require for a label, or "".
func findTerm(terms []string, label string) string {
	for _, term := range terms {
		if value, ok := strings.CutPrefix(term, label+"="); ok {
			return value
		}
	}
	return ""
}

func (w Workload) isBehind(service string) bool {
	return slices.ContainsFunc(w.Forwards, func(f model.Forward) bool { return f.Service == service })
}

// suggestName finds the workloads for which a key is probably meant. It returns the evidence, and a fix with their keys.
func (n Namespace) suggestName(key string) (detail, fix string) {
	prefix, name, _ := annotation.SplitKey(key)
	for _, clue := range []struct {
		text    string
		matches func(Workload) bool
		// outweighsKey is set if the clue counts even for a workload that has a key for its own name.
		outweighsKey bool
	}{
		{"the pods with the fallback name " + name + " have a key for another name", func(w Workload) bool { return slices.Contains(w.Aliases, name) }, true},
		{"the pods of the Service " + name + " have another name", func(w Workload) bool { return w.isBehind(name) }, false},
		{"the pods of the workload " + name + " have another name", func(w Workload) bool { return strings.HasSuffix(w.Owner, " "+name) }, false},
		{"it has the name of a component, with a hyphen for the underscore", func(w Workload) bool { return w.hasComponent(name) }, false},
		{"other pods have a similar name", func(w Workload) bool {
			return slices.ContainsFunc(slices.Concat(w.Names, w.Aliases), func(other string) bool { return IsTypo(name, other) })
		}, false},
	} {
		var keys []string
		verb := "write "
		for _, w := range n.Workloads {
			meant := annotation.FormatKey(prefix, w.chooseMeantName(name))
			_, exists := n.Annotations[meant]
			if clue.matches(w) && (!exists || clue.outweighsKey || n.Scope == AllWorkloads) {
				keys = append(keys, meant)
				if exists {
					verb = "merge it into "
				}
			}
		}
		if slices.Sort(keys); len(keys) > 0 {
			return clue.text, "if the key is for them, " + verb + strings.Join(slices.Compact(keys), " or ")
		}
	}
	return "", ""
}

// hasComponent reports whether a DNS label is the name of the workload's component, apart from the separator.
func (w Workload) hasComponent(label string) bool {
	components, _ := annotation.SplitNames(w.Names)
	return slices.ContainsFunc(components, func(name string) bool { return authority.ToLabel(name) == label })
}

// chooseMeantName returns the workload's name for a key with a wrong name. A typo of a shared name is meant for all components.
func (w Workload) chooseMeantName(wrong string) string {
	if i := slices.IndexFunc(w.Names, func(name string) bool { return IsTypo(wrong, name) }); i >= 0 {
		return w.Names[i]
	}
	return cmp.Or(w.Names...)
}

// IsTypo reports whether one slip of a finger turns a name into another: a character is added, omitted or replaced, or two
// are swapped. Names that differ only in a number, such as web-v1 and web-v2, are different on purpose.
func IsTypo(a, b string) bool {
	if min(len(a), len(b)) < 3 {
		return false
	}
	for a != "" && b != "" && a[0] == b[0] {
		a, b = a[1:], b[1:]
	}
	for a != "" && b != "" && a[len(a)-1] == b[len(b)-1] {
		a, b = a[:len(a)-1], b[:len(b)-1]
	}
	isSwap := len(a) == 2 && b == a[1:]+a[:1]
	return (isSwap || max(len(a), len(b)) == 1) && strings.Trim(a+b, "0123456789") != ""
}
