package wire_test

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes/routestest"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// repeatNumbered repeats an entry of a list in YAML, and replaces each # with the entry's index.
func repeatNumbered(count int, entry string) (list string) {
	for i := range count {
		list += strings.ReplaceAll(entry, "#", fmt.Sprint(i)) + ","
	}
	return list
}

// listCostlyRules returns rules by name. In each of them, one part of routes.EstimateMemory dominates.
func listCostlyRules() map[string]string {
	const toPay = "backendRefs: [{name: pay, port: 80}]"
	withMatches := func(match, rest string) string { return "{matches: [" + repeatNumbered(32, match) + "], " + rest + "}" }
	withRegex := func(expression string) string {
		return withMatches("{path: {type: RegularExpression, value: '"+expression+"'}}", toPay)
	}
	withAction := func(action string) string { return withMatches("{path: {value: /p#}}", action) }
	withFilter := func(filter string) string { return withAction("filters: [" + filter + "], " + toPay) }
	const modifier = "{type: RequestHeaderModifier, requestHeaderModifier: "
	return map[string]string{
		"one rule": "{" + toPay + "}",
		"benchmark": `{matches: [{headers: [{name: x-canary, value: "true"}]}], backendRefs: [{name: v1, port: 80}, {name: v2, port: 80}]},
			{matches: [{path: {value: /reports}}], timeouts: {request: 5s}, ` + toPay + "}, {" + toPay + "}",
		"prefixes":          withAction(toPay),
		"long paths":        withMatches("{path: {value: /#"+strings.Repeat("a", 1000)+"}}", toPay),
		"header matches":    withMatches("{headers: ["+repeatNumbered(16, "{name: h#, value: v}")+"]}", toPay),
		"query matches":     withMatches("{queryParams: ["+repeatNumbered(16, "{name: q#, value: v}")+"]}", toPay),
		"short expressions": withRegex("/a#"),
		"usual expressions": withRegex("/api/v#/orders/[0-9]+/items/[^/]+"),
		"long expressions":  withRegex("/#" + strings.Repeat("abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ", 15)),
		"repetitions":       withRegex("/#/[a-z]{300}"),
		"wildcards":         withRegex("/#" + strings.Repeat("/.*", 20)),
		"alternatives":      withRegex("/#" + strings.Repeat("(ab|cd)?", 40)),
		"backends":          withAction("backendRefs: [" + repeatNumbered(16, "{name: v#, port: 80}") + "]"),
		"added headers":     withFilter(modifier + "{set: [" + repeatNumbered(16, "{name: h#, value: v}") + "]}}"),
		"long headers":      withFilter(modifier + "{set: [{name: h, value: " + strings.Repeat("v", 4096) + "}]}}"),
		"percent signs":     withFilter(modifier + "{set: [{name: h, value: v" + strings.Repeat("%", 4000) + "}]}}"),
		"removed headers":   withFilter(modifier + "{remove: [" + repeatNumbered(64, "h#") + "]}}"),
		"mirrors":           withFilter(repeatNumbered(4, "{type: RequestMirror, requestMirror: {backendRef: {name: v#, port: 80}}}")),
		"removed prefixes":  withFilter("{type: URLRewrite, urlRewrite: {path: {type: ReplacePrefixMatch, replacePrefixMatch: /}}}"),
		"retries":           withAction("retry: {codes: [503], attempts: 2}, " + toPay),
		"retried statuses":  withMatches("{path: {value: /p#}, method: POST}", "retry: {codes: ["+repeatNumbered(10, "40#, 50#")+"]}, "+toPay),
		"redirects":         withAction("filters: [{type: RequestRedirect, requestRedirect: {hostname: example.org}}]"),
	}
}

// buildServiceHosts returns a route's virtual hosts for count ClusterIPs.
func buildServiceHosts(t *testing.T, r model.Route, count int) (hosts []*routev3.VirtualHost) {
	t.Helper()
	result := compileRoute(t, r)
	for ip := netip.MustParseAddr("10.96.0.1"); len(hosts) < count; ip = ip.Next() {
		hosts = append(hosts, resource.NewRoutedService(ip, resource.RoutedPort{Number: 80, Routes: result.Ports[80], TrustDomain: trustDomain}))
	}
	return hosts
}

// compileRoute compiles a route whose parent and backends are Services with port 80.
func compileRoute(t *testing.T, r model.Route) routes.Result {
	t.Helper()
	set := routes.NewSet(model.SharesWarn)
	set.Apply(routes.Batch{Routes: []model.Route{r}})
	result := set.Compile(r.Parents[0].Target, func(model.ServiceKey) services.Spec {
		return services.Spec{Exists: true, Labeled: true, Ports: []services.PortSpec{{Number: 80, Protocol: port.HTTP}}}
	})
	if s := result.Statuses[0]; !s.Accepted.IsTrue() || !s.ResolvedRefs.IsTrue() {
		t.Fatalf("the route has the status %+v", s)
	}
	return result
}

// The estimate behind the shares of routes is close to the heap that Envoy uses, whatever makes a route large.
func TestWireRouteMemory(t *testing.T) {
	t.Parallel()
	const tableBytes = 4 << 20
	m := newRoutedMesh(t)
	m.setHosts()
	empty := m.readHeap()
	for name, rules := range listCostlyRules() {
		for _, namespace := range []string{"shop", "caller"} {
			r := routestest.New(t, model.HTTPRoute, namespace+"/r", "{SERVICE, namespace: shop, name: pay}", rules)
			estimate := routes.EstimateMemory(&r).Own
			if namespace != "shop" {
				estimate = routes.EstimateMemory(&r).Foreign
			}
			count := 1 + tableBytes/estimate
			m.setHosts(buildServiceHosts(t, r, count)...)
			wait.For(t, func() string { // Envoy frees the previous table after all workers have the new one
				got := (m.readHeap() - empty) / count
				if got > estimate*3/2 || got < estimate/5 {
					return fmt.Sprintf("%s, in namespace %s: a port takes %d bytes, and the estimate is %d", name, namespace, got, estimate)
				}
				return ""
			})
		}
	}
}
