package daemon

import (
	"context"
	"net"
	"net/http"

	"github.com/spf13/pflag"

	"github.com/portolan-mesh/portolan/registrar/internal/app/flags"
	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	nodemetrics "github.com/portolan-mesh/portolan/registrar/internal/envoy/metrics"
	"github.com/portolan-mesh/portolan/registrar/internal/federation/kubernetes"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// metricsOff is the value of --metrics-address that disables the endpoint.
const metricsOff = "off"

// metricsConfig holds the flags of the endpoint from which other hosts scrape the node's metrics.
type metricsConfig struct {
	// Address is the listen address, and DNS is the metrics address of mesh DNS.
	Address, DNS string
}

func (c *metricsConfig) addFlags(f *pflag.FlagSet) {
	f.StringVar(&c.Address, "metrics-address", metricsOff, "listen address for the combined metrics of Envoy, the registrar and mesh DNS, such as :15073, or off")
	f.StringVar(&c.DNS, "dns-http-address", flags.DefaultDNSHTTP, "the --http-address of 'registrar dns', whose metrics are included at --metrics-address (empty: omit them)")
}

func (c *metricsConfig) validate() error {
	if c.Address == metricsOff {
		return nil
	}
	return flags.ValidatePort("metrics-address", c.Address, ":15073, or "+metricsOff)
}

// listen opens the port.
func (c *metricsConfig) listen(ctx context.Context) (net.Listener, error) {
	var lc net.ListenConfig
	l, err := lc.Listen(ctx, "tcp", c.Address)
	if err != nil {
		return nil, err
	}
	return nodemetrics.Limit(l), nil
}

// newMeasuredEnvoys returns the Envoys that all readers of Envoy's statistics share.
func newMeasuredEnvoys(d *daemon) *nodemetrics.Envoys {
	list := func() (connected []nodemetrics.Connected) {
		for _, e := range d.cache.Envoys() {
			connected = append(connected, nodemetrics.Connected{Admin: e.Admin, Draining: e.Draining, Behind: e.Behind})
		}
		return connected
	}
	return nodemetrics.NewEnvoys(d.cfg.Cluster.EnvoyAdmin, list, d.componentLogger("metrics"))
}

// newCallMeter returns the meter that all readers of the call metrics share.
func newCallMeter(d *daemon) *nodemetrics.Meter {
	take := func() []model.RefusedDials {
		return append(d.capture.Destinations.TakeRefusals(), d.capture.Ports.TakeRefusals()...)
	}
	return &nodemetrics.Meter{TakeRefused: take, FindPort: d.publisher.FindRefusingPort, ListPods: d.pods.Pods, FindLimited: d.usage.FindLimited}
}

// serveNodeMetrics serves the node's metrics until ctx is canceled.
func (d *daemon) serveNodeMetrics(ctx context.Context) {
	if d.cfg.Metrics.Address == metricsOff {
		return
	}
	log := d.componentLogger("metrics")
	handler := nodemetrics.New(nodemetrics.Config{
		Own: d.metrics, DNS: d.cfg.Metrics.DNS, Envoy: d.cfg.Cluster.EnvoyAdmin, Envoys: d.envoys, TrustDomain: d.cfg.Mesh.TrustDomain, Log: log,
		Access: d.newCollectors().Access.NewMetrics(), ResolveAddress: d.publisher.FindHTTPPort, Meter: d.meter,
	})
	mux := http.NewServeMux()
	mux.Handle("/", handler)
	if d.federation != nil && d.federation.relay != nil {
		mux.HandleFunc("GET "+kubernetes.OpenPortsPath, func(w http.ResponseWriter, _ *http.Request) {
			process.WriteJSON(w, kubernetes.HashExportedPorts(d.federation.ListAccepting()...))
		})
	}
	process.ServeWhenFree(ctx, d.cfg.Metrics.listen, mux, func(err error) {
		log.Error("cannot listen on --metrics-address, retrying", "address", d.cfg.Metrics.Address, "error", err)
	})
}
