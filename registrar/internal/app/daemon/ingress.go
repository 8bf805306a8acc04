package daemon

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"

	"github.com/spf13/pflag"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
)

// ingressConfig holds the flag for this node's ingress from other meshes.
type ingressConfig struct {
	Addresses []string
}

func (c *ingressConfig) addFlags(f *pflag.FlagSet) {
	f.StringSliceVar(&c.Addresses, "ingress-address", nil, "addresses at which this node's Envoy listens for other meshes while a service is exported (default: port 15443 of all addresses)")
}

func (c *ingressConfig) validate() error {
	var errs []error
	for _, s := range c.Addresses {
		if a, err := netip.ParseAddrPort(s); err != nil || a.Port() == 0 || a.Addr().Zone() != "" {
			errs = append(errs, fmt.Errorf("--ingress-address %q: must be an IP address with a port, such as 203.0.113.10:%d", s, resource.IngressPort))
		}
	}
	return errors.Join(errs...)
}

// listAddresses returns the flag's addresses, which must have been validated, or the default. The default omits IPv6 if
// the kernel lacks it, because Envoy would reject the whole listener.
func (c *ingressConfig) listAddresses() []netip.AddrPort {
	if len(c.Addresses) == 0 {
		out := []netip.AddrPort{netip.AddrPortFrom(netip.IPv4Unspecified(), resource.IngressPort)}
		if _, err := os.Stat("/proc/net/if_inet6"); err == nil {
			out = append(out, netip.AddrPortFrom(netip.IPv6Unspecified(), resource.IngressPort))
		}
		return out
	}
	out := make([]netip.AddrPort, len(c.Addresses))
	for i, s := range c.Addresses {
		out[i] = netip.MustParseAddrPort(s)
	}
	return out
}

// listPorts returns the ports on which the registrar and the ingress listen on this node, with their purposes.
func (c *runConfig) listPorts() map[uint16]string {
	out := map[uint16]string{}
	for _, a := range c.Ingress.listAddresses() {
		out[a.Port()] = "the ingress for calls with TLS (--ingress-address)"
	}
	for flag, address := range map[string]string{"--federation-address": c.Federation.Address, "--http-address": c.HTTPAddress, "--metrics-address": c.Metrics.Address} {
		_, text, _ := net.SplitHostPort(address)
		if number, err := port.ParseNumber(text); err == nil {
			out[number] = "the registrar (" + flag + ")"
		}
	}
	return out
}
