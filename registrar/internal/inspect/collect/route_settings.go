package collect

import (
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/check"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/setting"
)

// reviewRoutedSettings returns the settings of Kubernetes Services that the rules of a routed port defeat, by the name of
// a backend that is affected.
func (j routeJudge) reviewRoutedSettings(target model.RouteTarget, number uint16, scope model.RouteScope) map[string][]model.Problem {
	if target.Kind != model.KubeTarget {
		return nil
	}
	parent, _ := j.describeServicePort(model.RouteBackend{Target: target, Port: number})
	out := map[string][]model.Problem{}
	add := func(backend string, p model.Problem) {
		if !slices.Contains(out[backend], p) {
			out[backend] = append(out[backend], p)
		}
	}
	for _, rule := range scope.Rules {
		var backends []setting.RoutedPort
		for _, b := range listServingBackends(rule) {
			backend, hasPods := j.describeServicePort(b)
			backends = append(backends, backend)
			// The keys of a backend without endpoints may be on its pod template.
			if p, ok := setting.ReviewBackend(parent, backend); ok && hasPods {
				add(backend.Name, p)
			}
		}
		if p, ok := setting.ReviewSplit(text.Escape(rule.Route.String()), parent, backends); ok {
			add(backends[0].Name, p)
		}
	}
	return out
}

// listServingBackends returns the backends to which a rule sends requests.
func listServingBackends(rule model.RoutedRule) []model.RouteBackend {
	return slices.DeleteFunc(slices.Clone(rule.Rule.Backends), func(b model.RouteBackend) bool {
		return b.Problem != "" || b.Weight == 0 || rule.Rule.Problem != ""
	})
}

func (j routeJudge) describeServicePort(b model.RouteBackend) (out setting.RoutedPort, hasPods bool) {
	v, _ := j.lookup(b.Target.Service)
	p, _ := findPort(v, b.Port)
	out.Name = status.NameBackend(b)
	if b.Target.Kind == model.KubeTarget {
		out.Settings = setting.DescribeService(convertServicePort(v, p, backendSet{out.Name: true})) // routes call any port with HTTP
	}
	return out, len(p.Endpoints) > 0
}

// listPodSettings returns the settings of the local pods behind the routed ports.
func (f memberFinder) listPodSettings(ports []routedPort, now time.Time) (out []check.RouteAccess) {
	for _, p := range ports {
		byBackend := map[string]setting.Rows{}
		for _, parent := range p.parents {
			f.addPodSettings(byBackend, "", parent, now)
		}
		for _, scope := range p.scopes {
			for _, rule := range scope.Rules {
				for _, b := range listServingBackends(rule) {
					f.addPodSettings(byBackend, status.NameBackend(b), b, now)
				}
			}
		}
		if len(byBackend) > 0 {
			out = append(out, check.RouteAccess{Parent: p.name, Settings: &check.RoutedSettings{ByBackend: byBackend}})
		}
	}
	return out
}

// addPodSettings adds an entry for a backend that has local pods, unless it has one already.
func (f memberFinder) addPodSettings(byBackend map[string]setting.Rows, name string, b model.RouteBackend, now time.Time) {
	if _, ok := byBackend[name]; ok && name != "" {
		return
	}
	for _, target := range f.listTargets(b) {
		if pod := f.pods[target.Addr()]; pod != nil {
			rows := setting.DescribePod(setting.Pod{Access: pod.Access, Now: now}).SelectPort(target.Port())
			byBackend[name] = append(byBackend[name], rows.Select(func(r setting.Row) bool { return !slices.Contains(byBackend[name], r) })...)
		}
	}
}
