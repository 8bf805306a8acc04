package resource

import (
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
	// Protocol selects the chain for new connections.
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

// exportScope returns the scope of the access filter in the chain that gets an export's new connections.
func (p Pod) exportScope(e Export) accessScope {
	if e.IsKube() {
		return p.targetScope(e, e.Kube.Protocol)
	}
	return p.portScope(p.findPort(e.Port), e.TrustDomain)
}

// targetScope returns the scope of a chain to the target port of an exported Kubernetes Service.
func (p Pod) targetScope(e Export, protocol port.Protocol) accessScope {
	s := p.portScope(port.Port{Number: e.Port, Protocol: protocol}, e.TrustDomain)
	s.isTarget = true
	return s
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

// findPort returns the pod's port with this number, which must exist.
func (p Pod) findPort(number uint16) port.Port {
	return p.Ports[slices.IndexFunc(p.Ports, func(pt port.Port) bool { return pt.Number == number })]
}

// PeerDomains returns the trust domains of the peers that the pod's inbound listener admits,
// sorted.
func (p Pod) PeerDomains() []string {
	var out []string
	for _, e := range p.Exports {
		out = append(out, e.TrustDomain)
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// exportChain is a filter chain through which a peer reaches one port of the application. All of the peer's exports of that
// port share it, because each chain has its own rate limiter. Envoy closes the connections of a chain that changes or is
// removed, so it depends neither on which exports those are, nor on their health.
type exportChain struct {
	peer  string
	scope accessScope
}

func (c exportChain) formatName() string { return ExportName(c.peer + "|" + c.scope.formatCalls()) }

// listExportChains returns the chains for the pod's exports, sorted by name. The target port of a Kubernetes Service has a
// chain for each class, because the Service's protocol, a request entry or a rate limit can change its class.
func (p Pod) listExportChains() (chains []exportChain) {
	for _, e := range p.Exports {
		if e.IsKube() {
			chains = append(chains, exportChain{e.Peer, p.targetScope(e, port.HTTP)}, exportChain{e.Peer, p.targetScope(e, port.TCP)})
		} else {
			chains = append(chains, exportChain{e.Peer, p.exportScope(e)})
		}
	}
	slices.SortFunc(chains, func(a, b exportChain) int { return strings.Compare(a.formatName(), b.formatName()) })
	return slices.Compact(chains)
}

// listOpenExports returns the exports whose connections may carry further requests. An HTTP port allows that only while it is
// healthy. The ingress forwards connections, not requests, so only a new connection takes a peer's Envoy to another pod.
func (p Pod) listOpenExports() []Export {
	return slices.DeleteFunc(slices.Clone(p.Exports), func(e Export) bool { return !p.isOpen(e) })
}

func (p Pod) isOpen(e Export) bool { return e.Healthy || p.exportScope(e).isTCP }

// listAcceptingExports returns the exports that accept new connections. Those of Kubernetes Services always do, as in Kubernetes,
// because another node's ingress may learn first that the pod is Ready.
func (p Pod) listAcceptingExports() []Export {
	return slices.DeleteFunc(slices.Clone(p.Exports), func(e Export) bool { return !e.IsKube() && !p.isOpen(e) })
}

// buildExportChains returns the filter chains for the pod's exports. Each accepts only clients with a certificate that
// the peer's roots have signed.
func buildExportChains(p Pod) []*listenerv3.FilterChain {
	var out []*listenerv3.FilterChain
	for _, e := range p.listExportChains() {
		var c chain
		if s := e.scope; s.isTarget {
			c = toAnyPort(p, "", s, portText(s.port), localHost+portText(s.port))
			c.metadata = buildMetadata(map[string]string{localKey: formatLocal(record.Inbound, p, p.servicesKey())})
		} else {
			c = toApplication(p, p.findPort(s.port), s.clients, exportRoutes)
		}
		c.name = e.formatName()
		c.filters = slices.Insert(c.filters, 0, oneIdentity(e.scope.clients))
		out = append(out, mtlsChain(p, c))
	}
	return out
}

// selectExportChains adds the chain of each accepting export to byName, under its SNI.
func selectExportChains(byName map[string]*xdsmatcherv3.Matcher_OnMatch, p Pod) {
	for _, e := range p.listAcceptingExports() {
		byName[p.exportServerName(e)] = useChain(exportChain{e.Peer, p.exportScope(e)}.formatName())
	}
}

// addOnlyExports completes the inbound listener of a pod without a mesh hostname.
func addOnlyExports(l *listenerv3.Listener, p Pod) {
	byName := map[string]*xdsmatcherv3.Matcher_OnMatch{}
	selectExportChains(byName, p)
	l.FilterChains, l.FilterChainMatcher = buildExportChains(p), exactServerName(byName)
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
