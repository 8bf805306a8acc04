package collect

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// sharedIdentities returns a warning for each ServiceAccount that several services use, keyed by service. Peers cannot
// tell such services apart by their identity.
func sharedIdentities(endpoints []model.Endpoint) map[model.ServiceKey][]model.Problem {
	services := map[model.Identity]map[string]bool{} // names suffice, because an account and its services share a namespace
	for _, ep := range endpoints {
		if len(ep.Ports) == 0 { // the pod is published only for Kubernetes Services
			continue
		}
		if services[ep.Identity] == nil {
			services[ep.Identity] = map[string]bool{}
		}
		services[ep.Identity][ep.Service.Name] = true
	}
	out := map[model.ServiceKey][]model.Problem{}
	for id, names := range services {
		if len(names) < 2 {
			continue
		}
		for name := range names {
			others := slices.DeleteFunc(slices.Sorted(maps.Keys(names)), func(o string) bool { return o == name })
			key := model.ServiceKey{Namespace: id.Namespace, Name: name}
			out[key] = append(out[key], model.Problem{
				Cause:  fmt.Sprintf("ServiceAccount %s is also used by %s", id.Account, text.JoinNames(others)),
				Detail: "other pods see them as one identity", Fix: "use one account per service",
			})
		}
	}
	for _, problems := range out {
		slices.SortFunc(problems, func(a, b model.Problem) int { return cmp.Compare(a.Cause, b.Cause) })
	}
	return out
}
