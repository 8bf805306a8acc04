package top

import (
	"slices"

	"github.com/portolan-mesh/portolan/api/authority"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
)

// WidenScope returns the scope with the namespaces that the query turns out to need: the namespace of its hostname or address,
// and those of the pods and route backends of that namespace's services. If isWider is set, the monitor's readings are incomplete,
// and no reading of the new scope may follow them.
func (m *Monitor) WidenScope(q Query, scope reading.Scope) (wider reading.Scope, isWider bool) {
	if s := m.byHost[q.Service]; s != nil {
		q.Namespace, _ = splitKey(s.Key)
	}
	if q.Namespace == "" || len(scope) == 0 {
		return nil, len(scope) > 0
	}
	wider = slices.Clone(scope)
	add := func(key string) {
		if namespace, _ := splitKey(key); authority.ValidLabel(namespace) && !wider.Includes(namespace) {
			wider = append(wider, namespace)
		}
	}
	add(q.Namespace + "/")
	for _, s := range m.mesh.Services {
		if namespace, _ := splitKey(s.Key); namespace != q.Namespace {
			continue
		}
		for _, pod := range s.Pods {
			add(pod.Name)
		}
		for _, parent := range s.Routes {
			for _, rule := range parent.Rules {
				for _, backend := range rule.Backends {
					add(backend.Service)
				}
			}
		}
	}
	return wider, len(wider) > len(scope)
}
