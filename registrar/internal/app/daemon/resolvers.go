package daemon

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"strings"

	"github.com/miekg/dns"

	dnsv1 "github.com/portolan-mesh/portolan/api/dns/v1"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// resolvConfPath is the host's resolver configuration.
const resolvConfPath = "/etc/resolv.conf"

// readResolvConf reads a resolv.conf. A missing file is not an error: there are no resolvers then, and lookups of names
// outside the mesh fail immediately.
func readResolvConf(path string) (model.ResolvConf, error) {
	conf, err := dns.ClientConfigFromFile(path)
	if errors.Is(err, os.ErrNotExist) {
		return model.ResolvConf{}, nil
	}
	if err != nil {
		return model.ResolvConf{}, fmt.Errorf("read resolvers from %s (or set --dns-upstream): %w", path, err)
	}
	out := model.ResolvConf{Searches: conf.Search}
	for _, s := range conf.Servers {
		addr, err := netip.ParseAddr(s)
		if err != nil {
			return out, fmt.Errorf("nameserver %q in %s is not an IP address (or set --dns-upstream)", s, path)
		}
		out.Servers = append(out.Servers, addr)
	}
	return out, nil
}

// chooseResolvers returns the resolvers for names outside the mesh. It uses the flag if it is set, and otherwise the
// host's nameservers, up to dnsv1.MaxUpstreams.
func chooseResolvers(flag []string, host []netip.Addr) ([]netip.AddrPort, error) {
	const port = 53
	out := make([]netip.AddrPort, 0, len(flag)+len(host))
	if len(flag) == 0 {
		for _, a := range host[:min(len(host), dnsv1.MaxUpstreams)] {
			out = append(out, netip.AddrPortFrom(a, port))
		}
		return out, nil
	}
	for _, s := range flag {
		ap, err := netip.ParseAddrPort(s)
		if err != nil {
			a, err2 := netip.ParseAddr(strings.Trim(s, "[]"))
			if err2 != nil {
				return nil, fmt.Errorf("--dns-upstream %q: must be an IP address or address:port", s)
			}
			ap = netip.AddrPortFrom(a, port)
		}
		out = append(out, ap)
	}
	return out, nil
}
