package check

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
)

// RouteSkip is a caller that has recently reached an endpoint of a Service port without the port's route or settings.
type RouteSkip struct {
	// Target is a text such as "shop/web:80 (HTTPRoute shop/canary)".
	Target string `json:"target"`
	// HasSettings is set if Target lists settings instead of a route, as in "shop/web:80 (sticky by cookie id)".
	HasSettings bool `json:"hasSettings,omitempty"`
	// Caller is the namespace/name of a mesh pod's workload that called a pod IP, or of the pod that has Address.
	Caller string `json:"caller,omitempty"`
	// Address is set for a plaintext client, and Seen is when it was last connected.
	Address netip.Addr `json:"address,omitzero"`
	Seen    time.Time  `json:"seen,omitzero"`

	// isHostNetwork is set if Caller shares Address with everything else on its node.
	isHostNetwork bool
}

// SkipFacts holds the calls of a node's pods, and the plaintext calls to them, that skip a route or a setting.
type SkipFacts struct {
	Found []RouteSkip
	// Unread names the pods whose connections were not inspected.
	Unread []string
}

// checkSkips reports the calls that reach a Service's pods without its route or its settings. It never fails.
func checkSkips(f NodeFacts) *Result {
	if len(f.Skips.Found)+len(f.Skips.Unread) == 0 {
		return nil
	}
	return new(describeSkips(f.Skips.Found, f.Skips.Unread))
}

func mergeSkips(results []Result, _ int) Result {
	var all Result
	for _, r := range results {
		all.Skips, all.Uncounted = append(all.Skips, r.Skips...), append(all.Uncounted, r.Uncounted...)
	}
	return describeSkips(all.Skips, all.Uncounted)
}

// nameSkippingPods adds the pods of plaintext clients, because a registrar knows no pod outside the mesh on other nodes.
func nameSkippingPods(ctx context.Context, cluster *kubectl.Cluster, c Result) Result {
	if !slices.ContainsFunc(c.Skips, func(s RouteSkip) bool { return s.Address.IsValid() }) {
		return c
	}
	owners := map[netip.Addr][]kubectl.AddressOwner{}
	if err := cluster.VisitPodAddresses(ctx, func(a netip.Addr, o kubectl.AddressOwner) { owners[a] = append(owners[a], o) }); err != nil {
		c.Notes = append(c.Notes, status.Note{Text: "plaintext clients are not named, because the pods of all namespaces cannot be listed: " + err.Error()})
		return c
	}
	return describeSkips(nameSkips(c.Skips, owners), c.Uncounted)
}

func nameSkips(skips []RouteSkip, owners map[netip.Addr][]kubectl.AddressOwner) []RouteSkip {
	named := slices.Clone(skips)
	for i, s := range skips {
		for _, o := range owners[s.Address] {
			// A newer pod has only inherited the address. Of a node's many hostNetwork pods, only a controller matters.
			if !o.Created.After(s.Seen) && (!o.HostNetwork || IsIngressController(o.Name)) {
				named[i].Caller, named[i].isHostNetwork = o.Name, o.HostNetwork
			}
		}
	}
	return named
}

// describeSkips returns a line for each caller, and one for all addresses without a pod.
func describeSkips(skips []RouteSkip, unread []string) Result {
	out := Result{Skips: skips, Uncounted: unread}
	groups := map[string][]RouteSkip{}
	for _, s := range skips {
		key := fmt.Sprint(s.Caller, " ", s.Address.IsValid())
		groups[key] = append(groups[key], s)
	}
	for _, key := range slices.Sorted(maps.Keys(groups)) {
		if first, message := groups[key][0], describeSkippingCaller(groups[key]); IsIngressController(first.Caller) {
			out.Warnings = append(out.Warnings, Finding{Cause: message, Fix: first.suggestFix()})
		} else {
			out.Notes = append(out.Notes, status.Note{Text: message + "; this needs no action unless it is a proxy (see docs/guides/ingress.md)"})
		}
	}
	if len(unread) > 0 {
		out.Notes = append(out.Notes, status.Note{Text: "the connections of " + joinDistinct(unread) + " could not be inspected"})
	}
	out.Warnings, out.Notes = limitLines(out.Warnings), limitNotes(out.Notes)
	return out
}

func describeSkippingCaller(skips []RouteSkip) string {
	var routes, settings, addresses, skipped []string
	for _, s := range skips {
		addresses = append(addresses, s.Address.String())
		if s.HasSettings {
			settings = append(settings, s.Target)
		} else {
			routes = append(routes, s.Target)
		}
	}
	if len(routes) > 0 {
		skipped = append(skipped, "the route of "+joinDistinct(routes))
	}
	if len(settings) > 0 {
		skipped = append(skipped, "the settings of "+joinDistinct(settings))
	}
	s, from := skips[0], joinDistinct(addresses)
	if !s.Address.IsValid() {
		return fmt.Sprintf("calls from %s to pod IPs skip %s", s.Caller, strings.Join(skipped, ", and "))
	}
	if s.isHostNetwork {
		from += ", the address of the hostNetwork pod " + s.Caller + ","
	} else {
		from = cmp.Or(s.Caller, from)
	}
	return fmt.Sprintf("plaintext calls from %s skip %s", from, strings.Join(skipped, ", and "))
}

func joinDistinct(names []string) string { return text.JoinNames(sortDistinct(names)) }

func (s RouteSkip) suggestFix() string {
	if s.isHostNetwork {
		return "if they are that pod's calls, replace hostNetwork with hostPort or a Service (see docs/reference/ingress.md#hostnetwork-controllers)"
	}
	fix := "make it call the ClusterIP"
	switch {
	case strings.Contains(s.Caller, "traefik"):
		fix += " with the Service annotation traefik.ingress.kubernetes.io/service.nativelb=true, if it uses an Ingress"
	case strings.Contains(s.Caller, "ingress-nginx"):
		fix += " with the Ingress annotation nginx.ingress.kubernetes.io/service-upstream=true"
	}
	if !s.Address.IsValid() {
		return fix + " (see docs/guides/ingress.md#call-the-clusterip)"
	}
	fix = "add it to the mesh with the label " + annotation.KeyServices + "=true, and " + fix
	if strings.HasPrefix(s.Caller, "kube-system/") {
		fix = "by default, pods in kube-system cannot join the mesh, so move it to its own namespace, " + fix
	}
	return fix + " (see docs/guides/ingress.md#add-the-controller-to-the-mesh)"
}

// IsIngressController guesses from a namespace/name whether a caller is an ingress controller. Its connections cannot tell:
// a quiet controller looks like a metrics scraper or a replica's peer, which must call pod IPs.
func IsIngressController(name string) bool {
	containsAny := func(words string) bool {
		return slices.ContainsFunc(strings.Fields(words), func(w string) bool { return strings.Contains("/"+name, w) })
	}
	return containsAny("ingress gateway traefik nginx haproxy kong envoy contour emissary apisix caddy") &&
		!containsAny("prometheus exporter /otel -otel collector cilium-envoy")
}
