package daemon

import (
	"errors"
	"fmt"
	"net/netip"
	"time"

	"github.com/spf13/pflag"

	"github.com/portolan-mesh/portolan/registrar/internal/app/flags"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/projection"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// runConfig holds the flags of `registrar run`.
type runConfig struct {
	flags.NodePaths
	Mesh          flags.Mesh
	AllowChange   bool
	XDSSocket     string
	DNSSocket     string
	AdminSocket   string
	HTTPAddress   string
	Metrics       metricsConfig
	Telemetry     telemetryConfig
	Outside       outsideConfig
	Ingress       ingressConfig
	Federation    federationConfig
	DNSUpstream   []string
	Registry      string
	ServicesPort  model.PortMode
	Shares        model.ShareMode
	Install       flags.Install
	Cluster       clusterConfig
	DrainWait     time.Duration
	CloseTime     time.Duration
	SweepInterval time.Duration
	Identity      identityConfig
	XDSGroup      int
	LogLevel      string
}

func (c *runConfig) addFlags(f *pflag.FlagSet) {
	c.Mesh.AddFlags(f)
	flags.AddAllowChangeFlag(f, &c.AllowChange)
	c.AddFlags(f)
	f.StringVar(&c.XDSSocket, "xds-socket", flags.DefaultXDSSocket, "socket on which Envoy gets its configuration")
	f.StringVar(&c.DNSSocket, "dns-socket", flags.DefaultDNSSocket, "socket on which 'registrar dns' listens")
	f.StringVar(&c.AdminSocket, "admin-socket", flags.DefaultAdminSocket, "socket that 'registrar status' reads")
	f.StringVar(&c.HTTPAddress, "http-address", flags.DefaultHTTP, "loopback address of /metrics, /healthz and /readyz")
	c.Metrics.addFlags(f)
	c.Telemetry.addFlags(f)
	c.Outside.addFlags(f)
	f.StringSliceVar(&c.DNSUpstream, "dns-upstream", nil, "resolvers (address or address:port) that replace the nameservers in this host's resolv.conf; pods with other nameservers are not affected")
	f.StringVar(&c.Registry, "registry", backendEmbedded, "where endpoints are stored: embedded (on this machine) or kubernetes (for all nodes)")
	f.StringVar((*string)(&c.ServicesPort), "services-port", "", "port for mutual TLS to Kubernetes Services and pod IPs: target or 15009 (default: the node's current value, or target on a new node)")
	flags.AddSharesFlag(f, &c.Shares)
	c.Cluster.addFlags(f)
	c.Identity.addFlags(f)
	c.Federation.addFlags(f)
	c.Ingress.addFlags(f)
	c.Install.AddFlags(f)
	f.DurationVar(&c.DrainWait, "drain-wait", time.Second, "maximum time that a CNI DEL waits for this node's Envoy to release the pod")
	f.DurationVar(&c.CloseTime, "old-envoy-close-time", 10*time.Minute, "maximum time over which the connections of an old Envoy are reset, if it may not keep them")
	f.DurationVar(&c.SweepInterval, "sweep-interval", 10*time.Second, "how often the capture rules, the spool and attachments without a pod are checked")
	f.IntVar(&c.XDSGroup, "xds-socket-gid", -1, "group that may connect to the xDS socket; -1 leaves it as created")
	f.StringVar(&c.LogLevel, "log-level", "info", "minimum log level: debug, info, warn or error")
}

func (c *runConfig) validate() error {
	var errs []error
	if c.Registry != backendEmbedded && c.Registry != backendKubernetes {
		errs = append(errs, fmt.Errorf("--registry %q: use %s or %s", c.Registry, backendEmbedded, backendKubernetes))
	}
	if c.Registry == backendKubernetes {
		errs = append(errs, c.Cluster.validate())
	}
	errs = append(errs, c.Validate(), flags.ValidateShares(c.Shares),
		flags.ValidateAbsolute("xds-socket", c.XDSSocket), flags.ValidateAbsolute("dns-socket", c.DNSSocket), flags.ValidateAbsolute("admin-socket", c.AdminSocket))
	if err := c.ServicesPort.Validate(); err != nil && c.ServicesPort != "" {
		errs = append(errs, fmt.Errorf("--services-port %q: %w", c.ServicesPort, err))
	}
	if c.SweepInterval <= 0 {
		errs = append(errs, fmt.Errorf("--sweep-interval %s: must be positive", c.SweepInterval))
	}
	if c.CloseTime <= 0 {
		errs = append(errs, fmt.Errorf("--old-envoy-close-time %s: must be positive", c.CloseTime))
	}
	if c.DrainWait < 0 {
		errs = append(errs, fmt.Errorf("--drain-wait %s: must not be negative", c.DrainWait))
	}
	if c.Mesh.UnknownCap < 1 {
		errs = append(errs, fmt.Errorf("--unknown-names %d: must be at least 1", c.Mesh.UnknownCap))
	}
	if c.Mesh.Retention <= 0 {
		errs = append(errs, fmt.Errorf("--service-retention %s: must be positive", c.Mesh.Retention))
	}
	errs = append(errs, c.Identity.validate(c.Registry), c.Install.Validate(), c.Federation.validate(c.Registry), c.Ingress.validate(), c.Metrics.validate(), flags.ValidateHTTPAddress(c.HTTPAddress, flags.DefaultHTTP))
	return errors.Join(append(errs, c.Telemetry.validate(c.Mesh.Domain))...)
}

// projectionConfig returns the configuration of the projection.
func (c *runConfig) projectionConfig(vip4, vip6 netip.Prefix) projection.Config {
	return projection.Config{
		Node: c.Mesh.Node, Domain: c.Mesh.Domain, FlatNamespaces: c.Mesh.FlatNamespaces, VIP4: vip4, VIP6: vip6,
		UnknownCap: c.Mesh.UnknownCap, Retention: c.Mesh.Retention,
	}
}
