package app

import (
	"fmt"
	"os"
	"sort"
	"strings"
	"testing"

	bufferv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/buffer/v3"
	"github.com/google/go-cmp/cmp"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/kube/gatewayapi"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes/convert"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
)

// The table of limits in docs/reference/routes.md has the values that the code uses.
func TestRoutesPageLimits(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile(repo.Path("docs/reference/routes.md"))
	if err != nil {
		t.Fatal(err)
	}
	_, table, _ := strings.Cut(string(page), "| Limit | Value |\n|---|---|\n")
	table, _, _ = strings.Cut(table, "\n\n")
	var got [][2]string
	for line := range strings.Lines(table) {
		limit, value, _ := strings.Cut(strings.Trim(line, "| \n"), " | ")
		got = append(got, [2]string{limit, value})
	}
	if diff := cmp.Diff(listRouteLimits(t), got); diff != "" {
		t.Errorf("limits (-code +page):\n%s", diff)
	}
}

// The table in docs/reference/shares.md has the shares of routes that the code uses.
func TestSharesPageRoutes(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile(repo.Path("docs/reference/shares.md"))
	if err != nil {
		t.Fatal(err)
	}
	for parents, limits := range map[string][2]uint32{
		"Services": {routes.ServiceShare, routes.ServiceTotal}, "mesh hostnames": {routes.HostnameShare, routes.HostnameTotal},
	} {
		if want := fmt.Sprintf("for %s | %s | %s |", parents, formatSize(limits[0]), formatSize(limits[1])); !strings.Contains(string(page), want) {
			t.Errorf("no row has %q", want)
		}
	}
}

func listRouteLimits(t *testing.T) [][2]string {
	t.Helper()
	_, listener := resource.Mirror()
	managers, _ := listProxyFilters(t, listener)
	buffer := unpackAny(t, managers[0].GetHttpFilters()[0].GetTypedConfig()).(*bufferv3.Buffer)
	forward := managers[0].GetRouteConfig().GetVirtualHosts()[0].GetRoutes()[0].GetRoute()
	retriedBody := requireSame(t, []*envoyDefaults{newHostnameDefaults(t), newServiceDefaults(t)}, func(d *envoyDefaults) string {
		if limit := d.outHTTP.GetPerConnectionBufferLimitBytes(); limit != nil {
			return formatSize(limit.GetValue())
		}
		return "1 MiB" // Envoy's default
	})
	return [][2]string{
		{"Routes of one namespace for one parent", fmt.Sprint(routes.MaxRoutes)},
		{"Matches in those routes, counting each port", fmt.Sprint(routes.MaxMatches)},
		{"Size of those routes, counting a rule once for each match and port", formatSize(routes.MaxSize)},
		{"Size of all routes of one namespace, counting each match and `parentRef`", formatSize(routes.MaxNamespaceSize)},
		{"Rules in a route", fmt.Sprint(convert.MaxEntries)},
		{"Backends or filters in a rule, and entries in a header modifier's list", fmt.Sprint(convert.MaxEntries)},
		{"`retry.attempts`", fmt.Sprint(convert.MaxRetries)},
		{"Size of a regular expression, in literal characters", fmt.Sprint(findLongestRegex())},
		{"Request body that can be retried", retriedBody},
		{"Request body that can be mirrored", formatSize(buffer.GetMaxRequestBytes().GetValue())},
		{"Time for a mirror to respond", formatProtoDuration(forward.GetTimeout())},
		{"Time until the mesh notices new CRDs", formatDuration(gatewayapi.DefaultPollInterval)},
	}
}

func formatSize(size uint32) string {
	if size%(1<<20) == 0 {
		return fmt.Sprintf("%d MiB", size>>20)
	}
	return fmt.Sprintf("%g KiB", float64(size)/(1<<10))
}

// findLongestRegex returns the length of the longest literal expression that a route may have.
func findLongestRegex() int {
	return sort.Search(1<<16, func(length int) bool {
		path := &gatewayv1.HTTPPathMatch{Type: new(gatewayv1.PathMatchRegularExpression), Value: new(strings.Repeat("a", length+1))}
		var route gatewayv1.HTTPRoute
		route.Spec.ParentRefs = []gatewayv1.ParentReference{{Group: new(gatewayv1.Group("")), Kind: new(gatewayv1.Kind("Service")), Name: "payments"}}
		route.Spec.Rules = []gatewayv1.HTTPRouteRule{{Matches: []gatewayv1.HTTPRouteMatch{{Path: path}}}}
		return len(convert.HTTPRoute(&route).Problems) > 0
	})
}
