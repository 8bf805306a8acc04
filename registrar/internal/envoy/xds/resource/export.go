package resource

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	xdsmatcherv3 "github.com/cncf/xds/go/xds/type/matcher/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	networkrbacv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/rbac/v3"

	"github.com/portolan-mesh/portolan/api/authority"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/record"
)

// Export is a port of a pod that another mesh may call.
type Export struct {
	// Port is one of the pod's ports, or the target port of a Kubernetes Service.
	Port uint16
	// Kube is zero for the export of a mesh hostname.
	Kube KubeExport
	// Peer is this mesh's name for the other mesh, a DNS label.
	Peer string
	// TrustDomain is the peer's trust domain, whose bundle verifies the callers.
	TrustDomain string
	// Healthy is true if the port is healthy in this pod.
	Healthy bool
}

// KubeExport is the exported port of a Kubernetes Service. Its chain works like those of ServiceListeners, which the pod must
// have too, but leads to a single port. The application sees its own address as the client's.
type KubeExport struct {
	// Service has Kube set, and Port is the Service's port.
	Service model.ServiceKey
	Port    uint16
	// Protocol is the chain's.
	Protocol port.Protocol
}

// IsKube reports whether the export belongs to a Kubernetes Service.
func (e Export) IsKube() bool { return e.Kube != KubeExport{} }

func (p Pod) validateExports() error {
	seen := make(map[string]bool, len(p.Exports))
	for _, e := range p.Exports {
		name := p.exportServerName(e)
		switch {
		case e.IsKube() && (p.ServicesName == "" || len(p.Addresses) == 0):
			return fmt.Errorf("pod %s: it lacks the listeners for Services, which the export of %s needs", p.ID, e.Kube.Service)
		case !e.IsKube() && !slices.ContainsFunc(p.Ports, func(pt port.Port) bool { return pt.Number == e.Port }):
			return fmt.Errorf("pod %s: exported port %d is not among its ports", p.ID, e.Port)
		case e.TrustDomain == "" || strings.ContainsAny(e.TrustDomain, "/|% ") || e.TrustDomain == p.Identity.TrustDomain:
			return fmt.Errorf("pod %s: trust domain %q of peer %s is empty, malformed or the pod's own", p.ID, e.TrustDomain, e.Peer)
		case seen[name]:
			return fmt.Errorf("pod %s: port %d is exported to %s twice", p.ID, e.Port, e.Peer)
		}
		if err := ValidateServerName(name); err != nil {
			return fmt.Errorf("pod %s: %w", p.ID, err)
		}
		seen[name] = true
	}
	return nil
}

func (p Pod) exportServerName(e Export) string {
	if e.IsKube() {
		return e.Kube.Service.ExportServerName(e.Kube.Port, e.Peer, p.Domain)
	}
	return p.Service.ExportServerName(e.Port, e.Peer, p.Domain)
}

// exportScope returns the scope of the access filter in an export's chain.
func (p Pod) exportScope(e Export) accessScope {
	if e.IsKube() {
		s := p.portScope(port.Port{Number: e.Port, Protocol: e.Kube.Protocol}, e.TrustDomain)
		s.isTarget = true
		return s
	}
	return p.portScope(p.findPort(e.Port), e.TrustDomain)
}

// isForPeer reports whether the scope's callers belong to another mesh.
func (p Pod) isForPeer(s accessScope) bool { return s.clients != p.Identity.TrustDomain }

// formatCaller returns the format string for the SPIFFE ID of the scope's callers.
func (p Pod) formatCaller(s accessScope) string {
	if p.isForPeer(s) {
		return peerCaller
	}
	return ownCaller
}

// openExports returns the exports that have a filter chain, sorted by port and peer.
//
// An HTTP port has chains only while it is healthy. The ingress forwards connections, not requests, so only
// closing the connection makes a peer's Envoy use another pod. A tcp port always has chains, because Envoy
// closes a chain's connections when the chain is removed.
func (p Pod) openExports() []Export {
	var out []Export
	for _, e := range p.Exports {
		if e.Healthy || p.exportScope(e).isTCP {
			out = append(out, e)
		}
	}
	slices.SortFunc(out, func(a, b Export) int {
		return cmp.Or(cmp.Compare(a.Port, b.Port), strings.Compare(a.Peer, b.Peer), a.Kube.Service.Compare(b.Kube.Service), cmp.Compare(a.Kube.Port, b.Kube.Port))
	})
	return out
}

// findPort returns the pod's port with this number, which must exist.
func (p Pod) findPort(number uint16) port.Port {
	return p.Ports[slices.IndexFunc(p.Ports, func(pt port.Port) bool { return pt.Number == number })]
}

// PeerDomains returns the trust domains of the peers that the pod's inbound listener admits,
// sorted.
func (p Pod) PeerDomains() []string {
	var out []string
	for _, e := range p.openExports() {
		out = append(out, e.TrustDomain)
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// exportGroup holds the exports that use one filter chain.
type exportGroup struct {
	// Export is the first of them, and serverNames has the SNI of each.
	Export

	serverNames []string
}

func (g exportGroup) chainName() string { return ExportName(g.serverNames[0]) }

// groupExports returns the groups in the order of exports. Each chain has its own rate limiter, so a peer's HTTP calls to
// one target port share a chain, whichever Service and port they are for. Raw TCP has no limits, and keeps a chain for
// each export, so that a change of one export closes no connection of another.
func (p Pod) groupExports(exports []Export) (groups []exportGroup) {
	for _, e := range exports {
		scope := p.exportScope(e)
		i := slices.IndexFunc(groups, func(g exportGroup) bool { return !scope.isTCP && g.Peer == e.Peer && p.exportScope(g.Export) == scope })
		if i < 0 {
			i, groups = len(groups), append(groups, exportGroup{Export: e})
		}
		groups[i].serverNames = append(groups[i].serverNames, p.exportServerName(e))
	}
	return groups
}

// exportChains returns a filter chain for each group of open exports. It accepts only clients with a certificate that
// the peer's roots have signed.
func exportChains(p Pod) []*listenerv3.FilterChain {
	var out []*listenerv3.FilterChain
	for _, g := range p.groupExports(p.openExports()) {
		var c chain
		if g.IsKube() {
			c = toAnyPort(p, "", p.exportScope(g.Export), portText(g.Port), localHost+portText(g.Port))
			// The list makes Envoy drain the chain when an export leaves the group. The export's pooled connections would
			// otherwise keep calling a pod or a target port that its Service no longer has.
			c.metadata = buildMetadata(map[string]string{
				localKey: formatLocal(record.Inbound, p, p.servicesKey()), "server_names": strings.Join(g.serverNames, " "),
			})
		} else {
			c = toApplication(p, p.findPort(g.Port), g.TrustDomain, exportRoutes, peerCaller)
		}
		c.name = g.chainName()
		c.filters = slices.Insert(c.filters, 0, oneIdentity(g.TrustDomain))
		out = append(out, mtlsChain(p, c))
	}
	return out
}

// selectExportChains adds the chain of each open export to byName, under its SNI.
func selectExportChains(byName map[string]*xdsmatcherv3.Matcher_OnMatch, p Pod) {
	for _, g := range p.groupExports(p.openExports()) {
		for _, name := range g.serverNames {
			byName[name] = useChain(g.chainName())
		}
	}
}

// addOnlyExports completes the inbound listener of a pod without a mesh hostname. An export without a chain selects a chain
// without filters, which closes the connection. That chain also lets the listener exist while no export is open.
func addOnlyExports(l *listenerv3.Listener, p Pod) {
	const closed = "closed"
	byName := map[string]*xdsmatcherv3.Matcher_OnMatch{}
	for _, e := range p.Exports {
		byName[p.exportServerName(e)] = useChain(closed)
	}
	selectExportChains(byName, p)
	l.FilterChains, l.FilterChainMatcher = append(exportChains(p), &listenerv3.FilterChain{Name: closed}), exactServerName(byName)
}

// oneIdentity closes the connection unless the client certificate's only URI is a SPIFFE ID in the peer's trust
// domain. TLS accepts a certificate if any URI matches, and the application would read the other URIs as
// identities too, including identities in this mesh.
func oneIdentity(trustDomain string) *listenerv3.Filter {
	const name = "one identity"
	return networkFilter("envoy.filters.network.rbac", packAny(&networkrbacv3.RBAC{
		StatPrefix: "in_peer_",
		Matcher: &xdsmatcherv3.Matcher{MatcherType: &xdsmatcherv3.Matcher_MatcherList_{MatcherList: &xdsmatcherv3.Matcher_MatcherList{
			Matchers: []*xdsmatcherv3.Matcher_MatcherList_FieldMatcher{{
				Predicate: matchRegex(uriInput(), "spiffe://"+regexp.QuoteMeta(trustDomain)+"/[A-Za-z0-9._/-]+"),
				OnMatch: &xdsmatcherv3.Matcher_OnMatch{OnMatch: &xdsmatcherv3.Matcher_OnMatch_Action{
					Action: matchExtension(name, &rbacv3.Action{Name: name, Action: rbacv3.RBAC_ALLOW}),
				}},
			}},
		}}},
	}))
}

// exportRoutes returns the route table of an exported port. The service's names pass, and so does the port's
// name, p9090.payments.shop.<mesh domain>. They may have any port, because the SNI has selected the port and
// another product may call it by any number. Every other authority under the mesh domain gets a 421. Safe
// requests are not retried, because a foreign caller would not remove the response header that retries need.
func exportRoutes(p Pod, pt port.Port) *routev3.RouteConfiguration {
	name := authority.Authority{Service: p.Service.Name, Namespace: p.Service.Namespace}.HostPort(p.Domain)
	own := withPort(append(p.sortedNames(), "p"+portText(pt.Number)+"."+name), "*")
	cluster := AppClusterName(p.ID, pt.Number)
	guarded := []*routev3.Route{upgradeWithBody(), retryRefusedStreams(appRoute(cluster)), appRoute(cluster)}
	return guardedRoutes(chainName(pt.Number), own, guarded, otherNames(p.Domain))
}
