package consumer

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"

	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
	hamlettypes "github.com/portolan-mesh/portolan/api/hamlet/types/v1alpha2"
)

// endpoint is an ingress address of the owner.
type endpoint struct {
	host   string // an IP address or a hostname
	port   uint16
	labels []string
	// addrs are the resolved addresses of host. It is empty until a lookup succeeds.
	addrs []netip.Addr
}

// parseAddr accepts the brackets that some owners write around IPv6 addresses.
func parseAddr(text string) (netip.Addr, error) {
	if strings.HasPrefix(text, "[") && strings.HasSuffix(text, "]") {
		text = text[1 : len(text)-1]
	}
	addr, err := netip.ParseAddr(text)
	return addr.Unmap(), err
}

// mergeEndpoints parses the endpoints of a service. It merges endpoints with the same address and port, and
// combines their labels.
func mergeEndpoints(list []*hamlettypes.Endpoint, readAddress func(field, text string) (endpoint, error)) ([]endpoint, error) {
	if len(list) == 0 {
		return nil, refuseInvalid("endpoints", "there is none; the service cannot be reached")
	}
	var out []endpoint
	for n, e := range list {
		field := fmt.Sprintf("endpoints[%d]", n)
		next, err := readAddress(field+".address", e.GetAddress())
		if err != nil {
			return nil, err
		}
		if e.GetPort() < 1 || e.GetPort() > 65535 {
			return nil, refuseInvalid(field+".port", "%d is not in 1-65535", e.GetPort())
		}
		next.port, next.labels = uint16(e.GetPort()), e.GetLabels()
		same := slices.IndexFunc(out, func(o endpoint) bool { return o.host == next.host && o.port == next.port })
		if same < 0 {
			out = append(out, next)
			continue
		}
		out[same].labels = slices.Concat(out[same].labels, next.labels)
	}
	return out, nil
}

func (i *importer) parseEndpoint(field, text string) (endpoint, error) {
	if _, err := netip.ParsePrefix(text); err == nil {
		return endpoint{}, refuseInvalid(field, "%q is a prefix, not an address", text)
	}
	addr, err := parseAddr(text)
	if err == nil {
		if addr.Zone() != "" {
			return endpoint{}, refuseInvalid(field, "%q has a zone, which is not valid on another host", text)
		}
		if !i.isListed(addr) {
			return endpoint{}, newRefusal(codes.PermissionDenied, field, "%s is not in the addresses of peer %s", addr, i.peer.Name)
		}
		return endpoint{host: addr.String(), addrs: []netip.Addr{addr}}, i.checkAddr(field, addr)
	}
	host := normalizeHost(text)
	if problem := hostProblem(host); problem != "" {
		return endpoint{}, refuseInvalid(field, "%q is neither an IP address nor a host name: %s", text, problem)
	}
	if !slices.Contains(i.peer.Addresses, host) {
		return endpoint{}, newRefusal(codes.PermissionDenied, field, "%s is not in the addresses of peer %s", host, i.peer.Name)
	}
	addrs := i.resolved[host]
	for _, addr := range addrs {
		if err := i.checkAddr(field, addr); err != nil {
			return endpoint{}, err
		}
	}
	return endpoint{host: host, addrs: addrs}, nil
}

// isListed reports whether the configuration allows the address.
func (i *importer) isListed(addr netip.Addr) bool {
	return slices.ContainsFunc(i.peer.Addresses, func(text string) bool {
		if prefix, err := netip.ParsePrefix(text); err == nil {
			return prefix.Contains(addr)
		}
		one, err := netip.ParseAddr(text)
		return err == nil && one.Unmap() == addr
	})
}

// checkAddr refuses an address that can never belong to another mesh, even if a listed prefix contains it or a
// listed hostname resolves to it. Otherwise a peer could point this mesh's proxies at their own node.
func (i *importer) checkAddr(field string, addr netip.Addr) error {
	if problem := i.own.Unreachable(addr); problem != "" {
		return newRefusal(codes.PermissionDenied, field, "%s is %s", addr.Unmap(), problem)
	}
	return nil
}

// Unreachable returns why an address cannot belong to another mesh, or "" if it can.
func (m Mesh) Unreachable(addr netip.Addr) string {
	for _, prefix := range m.VirtualAddresses {
		if prefix.Contains(addr.Unmap()) {
			return fmt.Sprintf("in %s, the virtual addresses of this mesh", prefix)
		}
	}
	return federationv1alpha1.Unreachable(addr)
}

// selectEndpoints returns the endpoints that have any label of the selector. If a selector matches no
// endpoint, it returns all endpoints, as the protocol requires, and matched is false.
func selectEndpoints(endpoints []endpoint, selector []string) (out []endpoint, matched bool) {
	for _, e := range endpoints {
		if slices.ContainsFunc(e.labels, func(label string) bool { return slices.Contains(selector, label) }) {
			out = append(out, e)
		}
	}
	if len(out) == 0 {
		return endpoints, len(selector) == 0
	}
	return out, true
}

// addrPorts returns the addresses of endpoints, sorted.
func addrPorts(endpoints []endpoint) []netip.AddrPort {
	var out []netip.AddrPort
	for _, e := range endpoints {
		for _, addr := range e.addrs {
			out = append(out, netip.AddrPortFrom(addr.Unmap(), e.port))
		}
	}
	slices.SortFunc(out, netip.AddrPort.Compare)
	return slices.Compact(out)
}

// listHostnames returns the hosts of the endpoints that are not IP addresses, sorted.
func listHostnames(endpoints []endpoint) []string {
	var out []string
	for _, e := range endpoints {
		if _, err := netip.ParseAddr(e.host); err != nil {
			out = append(out, e.host)
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}
