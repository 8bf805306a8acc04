package collect

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/check"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/netpath"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// mirroredCall is a local caller whose requests a route may copy to a mirror.
type mirroredCall struct {
	caller string
	route  model.RouteKey
	mirror model.RouteTarget
	port   uint16
}

// testMirrors connects to the mirrors of the routes that local pods have used. Envoy counts no failed copy, so only a test
// connection shows that the network blocks them.
func (c *Check) testMirrors(ctx context.Context, recent []traffic.Recent, records []model.Endpoint) []check.MirrorTest {
	calls := listMirroredCalls(c.src.Routes.List(), recent)
	if c.src.Cluster == nil || len(calls) == 0 || c.src.Mesh.Missing() != "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, pathCheckTimeout)
	defer cancel()
	var tests []check.MirrorTest
	sources := c.listCallers()
	for _, call := range calls {
		flow := traffic.Flow{Caller: call.caller, Service: call.mirror.Service.String(), Port: strconv.Itoa(int(call.port)), Protocol: "http"}
		attempts := slices.DeleteFunc(c.listRetests(flow, sources, records), func(a netpath.Attempt) bool {
			return (a.Address.Port() == port.MeshInbound) != (call.mirror.Kind == model.MeshTarget)
		})
		if len(attempts) > 0 {
			tests = append(tests, check.MirrorTest{Caller: call.caller, Route: call.route, Mirror: model.BackendRef{Target: call.mirror, Port: call.port}, Attempts: attempts})
		}
		if len(tests) == maxRetestedFlows {
			break
		}
	}
	var running sync.WaitGroup
	for i := range tests {
		running.Go(func() {
			tests[i].Attempts = c.runAttempts(ctx, tests[i].Attempts, sources, func(ep model.Endpoint) bool { return !isDraining(ep) })
		})
	}
	running.Wait()
	return tests
}

// listMirroredCalls returns the mirrors of the rules whose backends have recent calls, because a routed request counts under its
// backend. The first caller of every mirror precedes the other callers, so that a limit covers as many mirrors as it can.
func listMirroredCalls(results []routes.Result, recent []traffic.Recent) []mirroredCall {
	callers := map[[2]string][]string{}
	for _, r := range recent {
		if key := [2]string{r.Service, r.Port}; !r.IsRawTCP() {
			callers[key] = append(callers[key], r.Caller)
		}
	}
	rank := map[mirroredCall]int{}
	for _, result := range results {
		for _, scopes := range result.Ports {
			for _, scope := range scopes {
				for _, call := range listScopeCalls(scope, callers) {
					namespace, _, _ := strings.Cut(call.caller, "/")
					if applied, _ := routes.FindScope(scopes, namespace); applied.Namespace == scope.Namespace {
						rank[call] = 0
					}
				}
			}
		}
	}
	calls := slices.SortedFunc(maps.Keys(rank), func(a, b mirroredCall) int {
		return cmp.Or(a.mirror.Service.Compare(b.mirror.Service), cmp.Compare(a.port, b.port), cmp.Compare(a.caller, b.caller), cmp.Compare(a.route.String(), b.route.String()))
	})
	for i := 1; i < len(calls); i++ {
		if calls[i].mirror == calls[i-1].mirror {
			rank[calls[i]] = rank[calls[i-1]] + 1
		}
	}
	slices.SortStableFunc(calls, func(a, b mirroredCall) int { return cmp.Compare(rank[a], rank[b]) })
	return calls
}

// listScopeCalls pairs the mirrors of each rule with the callers of its backends, which are keyed by service and port.
func listScopeCalls(scope model.RouteScope, callers map[[2]string][]string) (calls []mirroredCall) {
	for _, r := range scope.Rules {
		for _, m := range r.Rule.Mirrors {
			if m.Problem != "" || m.PerMillion == 0 {
				continue
			}
			for _, b := range r.Rule.Backends {
				for _, caller := range callers[[2]string{b.Target.Service.String(), strconv.Itoa(int(b.Port))}] {
					calls = append(calls, mirroredCall{caller: caller, route: r.Route, mirror: m.Target, port: m.Port})
				}
			}
		}
	}
	return calls
}
