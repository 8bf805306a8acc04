package resource

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"

	"github.com/portolan-mesh/portolan/api/authority"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// CleartextIngress holds the parameters of a listener in the node's network namespace that other meshes call
// without TLS.
type CleartextIngress struct {
	// Addresses are node addresses, all with the same port. Envoy's logs show the first address.
	Addresses []netip.AddrPort
	// Identity is the identity that Envoy presents to the pods, since the callers are not authenticated.
	Identity model.Identity
	// Callers are the peers that may connect, in any order.
	Callers []Callers
}

// Callers holds the source addresses of a peer. No address belongs to two peers.
type Callers struct {
	// Peer is the peer's name, a DNS label.
	Peer string
	// Prefixes has at least one entry.
	Prefixes []netip.Prefix
}

func (c CleartextIngress) validate() error {
	if len(c.Addresses) == 0 || len(c.Callers) == 0 {
		return errors.New("ingress without TLS: it needs an address and callers")
	}
	for _, a := range c.Addresses {
		if !a.IsValid() || a.Port() == 0 || a.Port() != c.Addresses[0].Port() || a.Addr().Zone() != "" {
			return fmt.Errorf("ingress without TLS: %q is not an address with port %d", a, c.Addresses[0].Port())
		}
	}
	for _, callers := range c.Callers {
		if !authority.ValidLabel(callers.Peer) {
			return fmt.Errorf("ingress without TLS: peer %q is not a DNS label", callers.Peer)
		}
		// Envoy would admit everybody.
		if len(callers.Prefixes) == 0 || slices.ContainsFunc(callers.Prefixes, func(p netip.Prefix) bool { return !p.IsValid() }) {
			return fmt.Errorf("ingress without TLS: the callers %v of peer %s are not a list of prefixes", callers.Prefixes, callers.Peer)
		}
	}
	return validateIdentity(c.Identity)
}

// sourceService returns the service that metrics report as the pods' caller.
func (c CleartextIngress) sourceService() model.ServiceKey {
	return model.ServiceKey{Namespace: c.Identity.Namespace, Name: c.Identity.Account}
}

// listenerName returns the name of the listener.
func (c CleartextIngress) listenerName() string { return CleartextListener(c.Addresses[0].Port()) }

// sortedCallers returns the callers sorted by peer.
func (c CleartextIngress) sortedCallers() []Callers {
	return slices.SortedFunc(slices.Values(c.Callers), func(a, b Callers) int { return cmp.Compare(a.Peer, b.Peer) })
}

// CleartextHTTP builds the listener for exported HTTP ports. Each peer has its own route table (CleartextRoutes),
// so changing the exports changes no listener. Connections from other addresses are closed.
func CleartextHTTP(c CleartextIngress) (*listenerv3.Listener, error) {
	if err := c.validate(); err != nil {
		return nil, err
	}
	l := nodeListener(c.listenerName(), c.Addresses)
	l.StatPrefix = "ingress_http"
	for _, callers := range c.sortedCallers() {
		hcm := onDemandManager("ingress_http", CleartextRoutesName(callers.Peer))
		hcm.HttpFilters = append([]*hcmv3.HttpFilter{buildHoldFilter()}, hcm.GetHttpFilters()...)
		hcm.EarlyHeaderMutationExtensions = replaceOwnHeaders(setHeader(destinationHeader, dialedAddress)) // only for that filter
		hcm.AccessLog = requestsFrom(fromService(c.sourceService(), calledPort), caller{identity: c.Identity})
		httpClient.addHTTPFilter(hcm)
		l.FilterChains = append(l.FilterChains, c.buildCallerChains(callers.Peer, httpClient, callers.Prefixes, networkFilter(hcmName, packAny(hcm)))...)
	}
	return l, nil
}

// buildCallerChains returns a filter chain for each prefix, so that a change closes only the connections of a removed prefix.
func (c CleartextIngress) buildCallerChains(name string, role moduleRole, prefixes []netip.Prefix, proxy *listenerv3.Filter) (chains []*listenerv3.FilterChain) {
	for _, prefix := range sortPrefixes(prefixes) {
		source := &corev3.CidrRange{AddressPrefix: prefix.Addr().String(), PrefixLen: wrapUint32(uint32(prefix.Bits()))}
		chains = append(chains, role.frameClients(&listenerv3.FilterChain{
			Name:             name + "|" + prefix.String(),
			FilterChainMatch: &listenerv3.FilterChainMatch{SourcePrefixRanges: []*corev3.CidrRange{source}},
			Filters:          []*listenerv3.Filter{identityFilter(c.Identity), proxy},
		}))
	}
	return chains
}

// CleartextRoutes builds the route table of a peer for the ports that it calls without TLS. Any other authority
// gets a 404.
func CleartextRoutes(peer string, exported []VirtualHost) *routev3.RouteConfiguration {
	hosts := make([]*routev3.VirtualHost, 0, len(exported)+1)
	for _, v := range exported {
		hosts = append(hosts, NewVirtualHost(v))
	}
	slices.SortFunc(hosts, func(a, b *routev3.VirtualHost) int { return cmp.Compare(a.GetName(), b.GetName()) })
	out := onDemandRoutes(CleartextRoutesName(peer), append(hosts, &routev3.VirtualHost{
		Name: catchAllHost, Domains: []string{"*"}, Routes: []*routev3.Route{buildDirectResponse(404, notExported)},
	}))
	out.TypedPerFilterConfig = enableHold()
	return out
}

// CleartextTCP builds the listener for one exported tcp port, which forwards to cluster. Connections from
// addresses other than the callers' are closed.
func CleartextTCP(c CleartextIngress, cluster string) (*listenerv3.Listener, error) {
	if err := c.validate(); err != nil {
		return nil, err
	}
	var prefixes []netip.Prefix
	for _, callers := range c.Callers {
		prefixes = append(prefixes, callers.Prefixes...)
	}
	l := nodeListener(c.listenerName(), c.Addresses)
	l.StatPrefix = "ingress_tcp"
	l.PerConnectionBufferLimitBytes = wrapUint32(tcpBufferLimit)
	proxy := onDemandProxy("ingress_tcp", cluster)
	logConnectionsFrom(fromService(c.sourceService(), calledPort), caller{identity: c.Identity}, proxy)
	l.FilterChains = c.buildCallerChains(chainTCP, tcpClient, prefixes, networkFilter(tcpProxyName, packAny(proxy)))
	return l, nil
}

// CleartextCluster builds the ingress's cluster for an exported port that is called without TLS. The ingress
// itself uses mTLS. The name in c is the port's SNI. It includes the service name, so the pod accepts whatever
// authority the caller sends.
func CleartextCluster(c ServiceCluster) (*clusterv3.Cluster, error) {
	if err := c.validate(); err != nil {
		return nil, err
	}
	return meshCluster(ExportName(c.Name), c), nil
}
