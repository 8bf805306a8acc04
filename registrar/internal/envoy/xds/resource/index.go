package resource

import (
	_ "embed" // for the script
	"maps"
	"slices"
	"strings"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
)

//go:embed index.lua
var indexScript string

// IndexEntry is the text that stands for a service's virtual hosts in the route table's index. Requests get the
// same result from both. An entry costs Envoy far less in each update of the table, and more in each request.
type IndexEntry string

// NewIndexEntry converts the virtual hosts of one service. They must include all domains of the hosts that they
// name. index.lua describes the format.
func NewIndexEntry(hosts []VirtualHost) IndexEntry {
	terms := map[string][]string{}
	for _, v := range hosts {
		for _, domain := range v.Domains {
			host, _, _ := strings.Cut(domain, ":")
			cluster := v.Cluster
			if rest, ok := strings.CutPrefix(cluster, host); ok {
				cluster = "~" + rest
			}
			terms[host] = append(terms[host], domain[len(host):]+"="+cluster)
		}
	}
	var entry strings.Builder
	for _, host := range slices.Sorted(maps.Keys(terms)) {
		slices.Sort(terms[host])
		entry.WriteString("\n" + host + " " + strings.Join(terms[host], " "))
	}
	return IndexEntry(entry.String())
}

// addIndex makes the catch-all virtual host look up each authority in the entries before it tries its other
// routes. A virtual host's script replaces the table's, so it must begin with tableScript.
func addIndex(catchAll *routev3.VirtualHost, entries []IndexEntry, tableScript string) {
	before, after, _ := strings.Cut(strings.Replace(indexScript, "CLUSTER-HEADER", subsetHeader, 1), "INDEX-LINES")
	parts := make([]string, 0, len(entries)+3)
	parts = append(parts, tableScript, before)
	for _, e := range entries {
		parts = append(parts, string(e))
	}
	slices.Sort(parts[2:])
	catchAll.TypedPerFilterConfig = buildLuaConfig(strings.Join(append(parts, after), ""))

	forward := &routev3.Route{Match: anyPath(), Action: buildForwardAction(&routev3.RouteAction{
		ClusterSpecifier:     &routev3.RouteAction_ClusterHeader{ClusterHeader: subsetHeader},
		HostRewriteSpecifier: &routev3.RouteAction_HostRewrite{HostRewrite: clusterHostOrAuthority},
	})}
	forward.Match.DynamicMetadata = []*matcherv3.MetadataMatcher{matchStoredByScript("indexed")}
	refusals := buildRefusalRoutes(refusedRegex(), unservedPort)
	for _, r := range refusals {
		r.Match.DynamicMetadata = []*matcherv3.MetadataMatcher{matchStoredByScript("refused")}
	}
	catchAll.Routes = slices.Concat([]*routev3.Route{forward}, refusals, catchAll.GetRoutes())
}
