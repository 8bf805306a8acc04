package flags

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"time"

	"github.com/spf13/pflag"

	"github.com/portolan-mesh/portolan/api/authority"
)

// AllowDisruptiveChange is the flag that confirms a change of the domains or VIP ranges of a running mesh.
const AllowDisruptiveChange = "allow-disruptive-change"

// AddAllowChangeFlag adds the flag AllowDisruptiveChange.
func AddAllowChangeFlag(f *pflag.FlagSet, allow *bool) {
	f.BoolVar(allow, AllowDisruptiveChange, false, "apply another domain or VIP range to a running mesh, instead of keeping the recorded values")
}

// Mesh holds the mesh's domains and VIP ranges, and this node's name and locality.
type Mesh struct {
	Node           string
	Domain         string
	TrustDomain    string
	FlatNamespaces []string
	Region, Zone   string
	VIP4, VIP6     string
	UnknownCap     int
	Retention      time.Duration
}

// AddFlags adds the flags for all fields.
func (c *Mesh) AddFlags(f *pflag.FlagSet) {
	f.StringVar(&c.Node, "node-name", "", "name of this node (default: the host name)")
	f.StringVar(&c.Domain, "mesh-domain", DefaultDomain, "domain of mesh hostnames")
	f.StringVar(&c.TrustDomain, "trust-domain", "", "SPIFFE trust domain (default: the mesh domain)")
	f.StringSliceVar(&c.FlatNamespaces, "flat-namespaces", []string{"default"}, "namespaces whose services also have the short hostname <service>.<mesh-domain>; the first one wins")
	f.StringVar(&c.Region, "region", "", "region of this node, for locality failover")
	f.StringVar(&c.Zone, "zone", "", "zone of this node")
	c.AddRangeFlags(f)
	f.IntVar(&c.UnknownCap, "unknown-names", 1000, "maximum number of unknown hostnames to store; additional hostnames are refused without being stored")
	f.DurationVar(&c.Retention, "service-retention", 10*time.Minute, "how long a service is kept after its last endpoint")
}

// AddRangeFlags adds only the flags for the VIP ranges.
func (c *Mesh) AddRangeFlags(f *pflag.FlagSet) {
	f.StringVar(&c.VIP4, "vip-range", DefaultVIP4, "IPv4 range of service addresses")
	f.StringVar(&c.VIP6, "vip-range6", DefaultVIP6, "IPv6 range of service addresses")
}

// Complete fills in derived defaults, validates the flags, and returns the parsed VIP ranges.
func (c *Mesh) Complete() (vip4, vip6 netip.Prefix, err error) {
	if c.Node == "" {
		if c.Node, err = os.Hostname(); err != nil {
			return vip4, vip6, fmt.Errorf("--node-name is empty and the hostname cannot be read: %w", err)
		}
	}
	if c.TrustDomain == "" {
		c.TrustDomain = c.Domain
	}
	var errs []error
	if err := authority.ValidateDomain(c.Domain); err != nil {
		errs = append(errs, fmt.Errorf("--mesh-domain: %w", err))
	}
	for _, ns := range c.FlatNamespaces {
		if !authority.ValidLabel(ns) {
			errs = append(errs, fmt.Errorf("--flat-namespaces: %q is not a DNS label", ns))
		}
	}
	if vip4, err = netip.ParsePrefix(c.VIP4); err != nil || !vip4.Addr().Is4() {
		errs = append(errs, fmt.Errorf("--vip-range %q: must be an IPv4 range such as %s", c.VIP4, DefaultVIP4))
	}
	if vip6, err = netip.ParsePrefix(c.VIP6); err != nil || !vip6.Addr().Is6() {
		errs = append(errs, fmt.Errorf("--vip-range6 %q: must be an IPv6 range such as %s", c.VIP6, DefaultVIP6))
	}
	return vip4, vip6, errors.Join(errs...)
}
