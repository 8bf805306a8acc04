package pluginpolicy

import (
	"maps"
	"slices"

	"k8s.io/client-go/tools/cache"

	kubewatch "github.com/portolan-mesh/portolan/registrar/internal/kube/watch"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// maxNames limits the names in a model.PluginPolicies.
const maxNames = 3

// table holds the names of the policies, by kind and namespace. Cluster-wide policies have the namespace "".
type table map[kind]map[string]map[string]bool

// apply stores a change of one kind, and returns the new state of each namespace that it touches.
func (t table) apply(k kind, c kubewatch.Change[cache.ObjectName]) (out []model.PluginPolicies) {
	var touched []string
	if c.Complete || t[k] == nil {
		touched = slices.Collect(maps.Keys(t[k]))
		t[k] = map[string]map[string]bool{}
	}
	stored := t[k]
	for _, o := range c.Objects {
		touched = append(touched, o.Namespace)
		if stored[o.Namespace] == nil {
			stored[o.Namespace] = map[string]bool{}
		}
		if stored[o.Namespace][o.Name] = true; c.Deleted {
			delete(stored[o.Namespace], o.Name)
		}
		if len(stored[o.Namespace]) == 0 {
			delete(stored, o.Namespace)
		}
	}
	slices.Sort(touched)
	for _, namespace := range slices.Compact(touched) {
		out = append(out, model.PluginPolicies{Namespace: namespace, Names: t.listNames(namespace)})
	}
	return out
}

// listNames returns the first names of a namespace's policies.
func (t table) listNames(namespace string) (names []string) {
	for k, byNamespace := range t {
		for name := range byNamespace[namespace] {
			names = append(names, k.title+" "+cache.NewObjectName(namespace, name).String())
		}
	}
	slices.Sort(names)
	names = slices.Compact(names)
	return slices.Clone(names[:min(len(names), maxNames)])
}
