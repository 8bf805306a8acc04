package dns

import (
	"net/netip"
	"slices"
	"strings"

	dnsv1 "github.com/portolan-mesh/portolan/api/dns/v1"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// portDNS is the port of the nameservers in a resolv.conf.
const portDNS = 53

// Upstreams returns the pod's nameservers that mesh DNS can forward to, up to the limit. It skips:
//
//   - loopback addresses and the pod's own: a DNS server in the pod, such as dnsmasq.
//     Clients reach it without us, and its own queries are captured, so they would loop;
//   - addresses of the mesh's services, which work only through the capture;
//   - IPv6 addresses of link scope, which have no meaning without their interface.
func Upstreams(pod model.Pod, servers []netip.Addr, services model.Ranges) []netip.AddrPort {
	var out []netip.AddrPort
	for _, s := range servers {
		_, _, service := services.Hit([]netip.Addr{s})
		switch {
		case s.IsLoopback(), s.IsUnspecified(), s.IsMulticast(), s.Is6() && s.IsLinkLocalUnicast():
		case slices.Contains(pod.Addresses, s), service:
		case len(out) < dnsv1.MaxUpstreams:
			out = append(out, netip.AddrPortFrom(s, portDNS))
		}
	}
	return out
}

// Searches returns the search domains in normalized form, up to the limit. It skips the root and invalid
// domains.
func Searches(domains []string) []string {
	var out []string
	for _, d := range domains {
		d = strings.ToLower(strings.TrimSuffix(d, "."))
		if dnsv1.ValidSearch(d) && !slices.Contains(out, d) && len(out) < dnsv1.MaxSearches {
			out = append(out, d)
		}
	}
	return out
}
