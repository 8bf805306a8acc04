package source

import (
	"maps"
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// SetPluginPolicies stores the policies of a namespace, or the cluster-wide policies, that the mesh does not interpret.
func (s *Source) SetPluginPolicies(next model.PluginPolicies) {
	s.applyChange(func() []podKey {
		p := &s.policies
		former := p.plugins[next.Namespace]
		if p.plugins[next.Namespace] = next.Names; len(next.Names) == 0 {
			delete(p.plugins, next.Namespace)
			p.noteEmptied(next.Namespace)
		}
		switch {
		case slices.Equal(former, next.Names):
			return nil
		case next.Namespace == clusterWide:
			return slices.Collect(maps.Keys(s.known))
		}
		return s.listPodKeys(next.Namespace)
	})
}

// clusterWide is the namespace of the policies that can select the pods of any namespace.
const clusterWide = ""

// listPlugins returns some of the uninterpreted policies that can select a pod in one of the namespaces, which may repeat or be
// empty.
func (p *policies) listPlugins(namespaces ...string) (names []string) {
	for _, namespace := range slices.Compact(namespaces) {
		if namespace != clusterWide {
			names = append(names, p.plugins[namespace]...)
		}
	}
	return append(names, p.plugins[clusterWide]...)
}
