package resource

import (
	_ "embed" // for the script
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

//go:embed selectable.lua
var selectableScript string

// SubsetLimits restricts the subsets whose clusters Envoy may request. The zero value allows all.
type SubsetLimits struct {
	// AtCap stops Envoy from requesting further subsets. Existing subsets still work.
	AtCap bool
	// Closed is like AtCap, for only the ports with these cluster names.
	Closed []string
	// OnlySelectable makes the route table refuse every selection that Ports rules out.
	OnlySelectable bool
	Ports          []SelectablePort
}

// SelectablePort is an HTTP port among whose pods a request can select.
type SelectablePort struct {
	// Names are all cluster names, in lower case, that lead to the port.
	Names []string
	// Listed restricts the selections to those that match one of Pods.
	Listed bool
	// Pods holds, for each pod, the selector with all its keys and values, escaped as by subset.lua.
	Pods []string
}

// buildSelectableScript returns the script that marks the selections that can match a pod. It
// includes only the kind of names that the route table uses: addresses or hostnames.
func buildSelectableScript(ports []SelectablePort, byDestination bool) string {
	var lines strings.Builder
	for _, p := range ports {
		for _, name := range p.Names {
			if strings.HasPrefix(name, model.HTTPDestination) == byDestination {
				lines.WriteString(name + " ")
			}
		}
		pods := "*"
		if p.Listed {
			pods = strings.Join(p.Pods, " ")
		}
		lines.WriteString("|" + pods + "\n")
	}
	return strings.Replace(selectableScript, "SELECTABLE-PORTS", lines.String(), 1)
}

// restrictToSelectable returns routes that forward a request by r only if the script has marked
// it. The mark is metadata, which a client cannot forge.
func restrictToSelectable(r *routev3.Route) []*routev3.Route {
	r.Match.DynamicMetadata = []*matcherv3.MetadataMatcher{matchStoredByScript("selectable")}
	refusal := buildDirectResponse(503, noMatchingPod)
	refusal.Match.Headers = r.GetMatch().GetHeaders()
	// The reason's text is a format string, which the plain body does not expand.
	refusal.GetDirectResponse().Body = &corev3.DataSource{Specifier: &corev3.DataSource_InlineString{InlineString: string(noMatchingPod)}}
	refusal.GetDirectResponse().BodyFormat = buildTextFormat(noMatchingPod.bodyText())
	return []*routev3.Route{r, refusal}
}
