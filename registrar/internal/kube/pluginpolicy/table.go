package pluginpolicy

import (
	"maps"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"

	kubewatch "github.com/portolan-mesh/portolan/registrar/internal/kube/watch"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// maxNames limits the names in a model.PluginPolicies.
const maxNames = 3

// object is what the metadata says about a policy.
type object struct {
	name     cache.ObjectName
	revision revision
	written  time.Time
}

// revision changes with a policy's rules, but not with its status, labels or annotations.
type revision struct {
	uid        types.UID
	generation int64
}

func readObject(o *metav1.PartialObjectMetadata) object {
	out := object{name: cache.MetaObjectToName(o), revision: revision{o.UID, o.Generation}, written: o.CreationTimestamp.Time}
	for _, f := range o.ManagedFields {
		if f.Subresource == "" && f.Time != nil && f.Time.After(out.written) {
			out.written = f.Time.Time
		}
	}
	return out
}

// table holds the policies of the kinds that have been listed, by namespace and name. Cluster-wide policies have the namespace "".
type table map[kind]map[string]map[string]revision

// apply stores a change of one kind, and returns the new state of each namespace whose policies differ.
func (t table) apply(k kind, c kubewatch.Change[object]) (out []model.PluginPolicies) {
	former, wasListed := t[k]
	if c.Complete || !wasListed {
		t[k] = map[string]map[string]revision{}
	}
	stored, isChange := t[k], map[string]bool{}
	for _, o := range c.Objects {
		namespace := o.name.Namespace
		if c.Deleted || former[namespace][o.name.Name] != o.revision {
			isChange[namespace] = isChange[namespace] || wasListed || time.Since(o.written) < model.MissedChangeTimeout
		}
		if stored[namespace] == nil {
			stored[namespace] = map[string]revision{}
		}
		if stored[namespace][o.name.Name] = o.revision; c.Deleted {
			delete(stored[namespace], o.name.Name)
		}
		if len(stored[namespace]) == 0 {
			delete(stored, namespace)
		}
	}
	if c.Complete {
		for namespace, revisions := range former {
			if !maps.Equal(revisions, stored[namespace]) {
				isChange[namespace] = true
			}
		}
	}
	for namespace, changed := range isChange {
		out = append(out, model.PluginPolicies{Namespace: namespace, Names: t.listNames(namespace), IsChange: changed})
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
