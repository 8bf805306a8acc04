package egress

import (
	"cmp"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	apiServerName = "kubernetes"
	portDNS       = 53
	maxHostname   = 253
)

// hostname matches the names that Cilium takes literally. A pod can look up any name.
var hostname = regexp.MustCompile(`^[-a-z0-9_]+(\.[-a-z0-9_]+)*$`)

// targetKind says what a target's value is.
type targetKind uint8

const (
	// toAddress is a prefix with a single address.
	toAddress targetKind = iota
	// toAnywhere has no value.
	toAnywhere
	// The other kinds are only for Cilium. toEntity is a name such as kube-apiserver.
	toEntity
	toHost
	// toNamespace stands for the pods of a namespace.
	toNamespace
	// toResolved is a prefix with an address that a toHost has had.
	toResolved
)

// port is a destination port.
type port struct {
	number   uint16
	protocol corev1.Protocol
	// isDNS is set for the port of a nameserver.
	isDNS bool
}

// target is a destination besides the cluster's pods.
type target struct {
	port
	kind  targetKind
	value string
}

func (t target) compare(o target) int {
	return cmp.Or(cmp.Compare(t.number, o.number), cmp.Compare(t.protocol, o.protocol), cmp.Compare(t.kind, o.kind), cmp.Compare(t.value, o.value),
		cmp.Compare(strconv.FormatBool(t.isDNS), strconv.FormatBool(o.isDNS)))
}

// allowance is what one policy allows.
type allowance struct {
	targets map[target]bool
	// reasons name the calls behind the targets, for the reader of the policy.
	reasons []string
	notes   notes
}

func (a *allowance) add(p port, kind targetKind, values ...string) {
	for _, value := range values {
		a.targets[target{p, kind, value}] = true
	}
}

func (a *allowance) addAddresses(p port, kind targetKind, addresses ...netip.Addr) {
	for _, address := range addresses {
		address = address.Unmap().WithZone("")
		a.add(p, kind, netip.PrefixFrom(address, address.BitLen()).String())
	}
}

// resolver finds where calls go after the network has translated their addresses, because policies apply there.
type resolver struct {
	network   kubectl.Network
	isCilium  bool
	byKey     map[model.ServiceKey]*kubectl.RoutedService
	byAddress map[netip.Addr]*kubectl.RoutedService
	// isPod has only the namespace's own pods and the Services' endpoints.
	isPod, isNode, isAPIServer map[netip.Addr]bool
}

func newResolver(network kubectl.Network, isCilium bool) resolver {
	r := resolver{
		network: network, isCilium: isCilium, byKey: map[model.ServiceKey]*kubectl.RoutedService{}, byAddress: map[netip.Addr]*kubectl.RoutedService{},
		isPod: map[netip.Addr]bool{}, isNode: map[netip.Addr]bool{}, isAPIServer: map[netip.Addr]bool{},
	}
	for _, address := range network.NodeAddresses {
		r.isNode[address] = true
	}
	for _, p := range network.Pods {
		for _, ip := range p.Status.PodIPs {
			if address, err := netip.ParseAddr(ip.IP); err == nil && !p.Spec.HostNetwork {
				r.isPod[address] = true
			}
		}
	}
	for i := range network.Services {
		s := &network.Services[i]
		r.byKey[model.ServiceKey{Namespace: s.Namespace, Name: s.Name}] = s
		for _, address := range listServiceAddresses(&s.Service) {
			r.byAddress[address] = s
		}
		for _, e := range listEndpoints(s, port{}) {
			r.isPod[e.address] = r.isPod[e.address] || e.hasPod && !r.isNode[e.address]
			r.isAPIServer[e.address] = r.isAPIServer[e.address] || s.Namespace == metav1.NamespaceDefault && s.Name == apiServerName
		}
	}
	return r
}

// isPodAddress can miss a pod. The policy then has a needless rule.
func (r resolver) isPodAddress(address netip.Addr) bool {
	return r.isPod[address] || !r.isNode[address] && slices.ContainsFunc(r.network.PodRanges, func(p netip.Prefix) bool { return p.Contains(address) })
}

// allowCall adds the targets of a row. If the row lacks some, it returns the reason.
func (r resolver) allowCall(a *allowance, c model.OutsideCalls) (reason string) {
	p, addresses := port{number: c.Port, protocol: corev1.Protocol(strings.ToUpper(c.Protocol))}, listAddresses(c)
	s := r.byKey[findServiceKey(c)]
	switch {
	case c.Kind == model.OutsideService && s == nil:
		a.notes.add("%s: no longer exists, and is left out", describeCall(c))
		return ""
	case c.Kind == model.OutsideService:
		if r.allowEndpoints(a, s, p) && !r.isCilium { // AWS's VPC CNI sees the ClusterIP, and infers it only from selected pods
			a.addAddresses(p, toAddress, addresses...)
		}
	case s != nil && s.Spec.ClusterIP == corev1.ClusterIPNone &&
		slices.ContainsFunc(listEndpoints(s, port{}), func(e endpoint) bool { return slices.Contains(addresses, e.address) }):
		for _, e := range listEndpoints(s, port{}) {
			r.allowInCluster(a, e.address, p, true)
		}
	default:
		if reason = r.allowHost(a, c, p); reason != "" {
			return reason
		}
	}
	a.reasons = append(a.reasons, describeCall(c))
	return ""
}

// allowHost is allowCall for a row that names no Service.
func (r resolver) allowHost(a *allowance, c model.OutsideCalls, p port) (reason string) {
	addresses := slices.DeleteFunc(listAddresses(c), func(address netip.Addr) bool {
		if s := r.byAddress[address]; s != nil { // kube-proxy sends the calls to a load balancer directly to its endpoints
			r.allowEndpoints(a, s, p)
		}
		return r.allowInCluster(a, address, p, false)
	})
	names := append([]string{c.Destination}, c.OtherHosts...)
	isInvalid := func(name string) bool { return len(name) > maxHostname || !hostname.MatchString(name) }
	switch {
	case len(addresses) == 0:
	case c.Kind == model.OutsideAddress:
		a.addAddresses(p, toAddress, addresses...)
		a.notes.add("%s: allowed by address, because the mesh saw no lookup; if a hostname leads there, calls fail once it gets another address", c.Destination)
	case r.isCilium && !slices.ContainsFunc(names, isInvalid):
		if len(c.OtherHosts) >= model.MaxOutsideDetails {
			return "the host shares its addresses with more names than the mesh keeps"
		}
		a.add(p, toHost, names...)
		a.addAddresses(p, toResolved, addresses...)
	case len(c.Addresses) >= model.MaxOutsideDetails:
		return "the host has more addresses than the mesh keeps, so it needs a policy for hostnames (--cilium) or for its provider's ranges"
	case len(addresses) > 1:
		a.addAddresses(p, toAddress, addresses...)
		a.notes.add("%s: seen at several addresses, and likely to get others, which the policy blocks; use --cilium, or add the provider's ranges", c.Destination)
	default:
		a.addAddresses(p, toAddress, addresses...)
		a.notes.add("%s: allowed by address, so calls fail once the host gets another address", c.Destination)
	}
	return ""
}

// allowInCluster allows the address of a pod, a node or the API server. It allows any other address only if always is set, and
// reports whether it has allowed the address.
func (r resolver) allowInCluster(a *allowance, address netip.Addr, p port, always bool) bool {
	switch {
	case r.isPodAddress(address):
	case r.isCilium && r.isAPIServer[address]: // Cilium's CIDR rules match neither the API server nor nodes
		a.add(p, toEntity, "kube-apiserver")
		if r.isNode[address] {
			a.add(p, toEntity, "host", "remote-node")
		}
	case r.isCilium && r.isNode[address]:
		a.add(p, toEntity, "host", "remote-node")
	case r.isAPIServer[address] && r.isAPIServerPort(p):
		for server, isServer := range r.isAPIServer {
			if isServer {
				a.addAddresses(p, toAddress, server)
			}
		}
		a.notes.add("%s: allowed by address, which a managed cluster can change, and which Cilium ignores without --cilium", "the API server")
	case r.isNode[address]: // the caller or the server can move to any node
		a.addAddresses(p, toAddress, r.network.NodeAddresses...)
		a.notes.add("port %s of the nodes: allowed by address, which misses future nodes, and which Cilium ignores without --cilium", strconv.Itoa(int(p.number)))
	case always:
		a.addAddresses(p, toAddress, address)
	default:
		return false
	}
	return true
}

// isAPIServerPort tells the API server from the other servers on its node.
func (r resolver) isAPIServerPort(p port) bool {
	s := r.byKey[model.ServiceKey{Namespace: metav1.NamespaceDefault, Name: apiServerName}]
	return slices.ContainsFunc(listEndpoints(s, port{}), func(e endpoint) bool { return e.port == p.number })
}

// allowEndpoints allows the endpoints of a Service's port, and reports whether any of them is not an ordinary pod.
func (r resolver) allowEndpoints(a *allowance, s *kubectl.RoutedService, p port) (hasOthers bool) {
	for _, e := range listEndpoints(s, p) {
		hasOthers = hasOthers || !r.isPodAddress(e.address)
		r.allowInCluster(a, e.address, port{e.port, p.protocol, p.isDNS}, true)
	}
	return hasOthers
}

// allowDNS allows the cluster's nameservers, and those in the spec of the group's pods.
func (r resolver) allowDNS(a *allowance, g *group, servers []netip.AddrPort) {
	servers = slices.Clone(servers)
	isUnknown := len(servers) == 0
	for _, m := range g.members {
		isUnknown = isUnknown || m.spec.DNSPolicy == corev1.DNSDefault
		for _, address := range parseAddresses(ptr.Deref(m.spec.DNSConfig, corev1.PodDNSConfig{}).Nameservers) {
			servers = append(servers, netip.AddrPortFrom(address, portDNS))
		}
	}
	slices.SortFunc(servers, netip.AddrPort.Compare)
	for _, protocol := range []corev1.Protocol{corev1.ProtocolTCP, corev1.ProtocolUDP} {
		if isUnknown {
			a.add(port{portDNS, protocol, true}, toAnywhere, "")
			a.notes.add("%s: may call port 53 at any address, because the nameservers are unknown, as with dnsPolicy Default", g.caller)
		}
		for _, server := range slices.Compact(slices.Clone(servers)) {
			if !server.Addr().IsLoopback() {
				r.allowNameserver(a, server.Addr(), port{server.Port(), protocol, true})
			}
		}
	}
}

// allowNameserver allows even a ClusterIP by address, because a node-local cache can take over that address.
func (r resolver) allowNameserver(a *allowance, address netip.Addr, p port) {
	a.addAddresses(p, toAddress, address)
	r.allowInCluster(a, address, p, false)
	s := r.byAddress[address]
	if s != nil {
		r.allowEndpoints(a, s, p)
	}
	if !r.isCilium {
		return
	}
	// Cilium must see the lookups. A node-local cache is on the host, or in a pod to which Cilium redirects the queries.
	a.add(p, toEntity, "host")
	a.add(p, toNamespace, metav1.NamespaceSystem)
	for _, e := range listEndpoints(s, p) {
		a.add(port{e.port, p.protocol, true}, toNamespace, s.Namespace)
	}
}

// allowBackends allows the endpoints besides pods that Envoy may call for any caller.
func (r resolver) allowBackends(a *allowance) {
	for i := range r.network.Services {
		s := &r.network.Services[i]
		if !r.isUncounted(s) {
			continue
		}
		for _, o := range s.Spec.Ports {
			if o.Protocol == corev1.ProtocolTCP && r.allowEndpoints(a, s, port{number: uint16(o.Port), protocol: o.Protocol}) {
				a.reasons = append(a.reasons, fmt.Sprintf("Service %s/%s port %d, which the mesh may call without counting", s.Namespace, s.Name, o.Port))
			}
		}
	}
}

// isUncounted reports whether Envoy may call endpoints of a Service that are not mesh pods. Such calls do not count as outside calls.
func (r resolver) isUncounted(s *kubectl.RoutedService) bool {
	// The mesh carries a Service without a selector only if one of its endpoints is a mesh pod.
	isPod := func(e endpoint) bool { return r.isPodAddress(e.address) }
	return s.IsBackend || s.IsManual && (len(s.Spec.Selector) > 0 || slices.ContainsFunc(listEndpoints(s, port{}), isPod))
}

// allowIngresses allows the calls to other meshes, which Envoy makes from the caller's address.
func (r resolver) allowIngresses(a *allowance) {
	for _, ingress := range r.network.Ingresses {
		p := port{number: ingress.Port, protocol: corev1.ProtocolTCP}
		if address, err := netip.ParseAddr(ingress.Address); err == nil {
			r.allowInCluster(a, address, p, true)
		} else { // the pod does not look it up, so a rule for the hostname would not match
			a.add(p, toAnywhere, "")
			a.notes.add("port %s: allowed at any address, because another mesh's ingress has a hostname; replace that rule with its addresses", strconv.Itoa(int(p.number)))
		}
		a.reasons = append(a.reasons, "another mesh at "+ingress.Address+" port "+strconv.Itoa(int(p.number)))
	}
}
