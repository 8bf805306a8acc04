package federator

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"
	clientgo "k8s.io/client-go/kubernetes"
	"k8s.io/klog/v2"

	"github.com/portolan-mesh/portolan/api/authority"
	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/app/flags"
	"github.com/portolan-mesh/portolan/registrar/internal/app/monitoring"
	"github.com/portolan-mesh/portolan/registrar/internal/app/process"
	"github.com/portolan-mesh/portolan/registrar/internal/app/settings"
	"github.com/portolan-mesh/portolan/registrar/internal/federation"
	"github.com/portolan-mesh/portolan/registrar/internal/federation/kubernetes"
	"github.com/portolan-mesh/portolan/registrar/internal/host/state"
	"github.com/portolan-mesh/portolan/registrar/internal/identity"
	identitykubernetes "github.com/portolan-mesh/portolan/registrar/internal/identity/kubernetes"
	kubeclient "github.com/portolan-mesh/portolan/registrar/internal/kube/client"
	"github.com/portolan-mesh/portolan/registrar/internal/kube/election"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/projection"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/registry"
	registrykubernetes "github.com/portolan-mesh/portolan/registrar/internal/mesh/registry/kubernetes"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	// federationLease is the Lease whose holder runs the sessions.
	federationLease = "portolan-federation"
	// defaultHTTP differs from the addresses of the other commands.
	defaultHTTP = "127.0.0.1:15075"
	// reportInterval is how often the state of the peers is compared with their objects.
	reportInterval = 2 * time.Second
)

// config holds the flags of `registrar federation run`.
type config struct {
	Kubeconfig, Namespace, Name string
	// PodAddress is the address at which other replicas reach this process.
	PodAddress            string
	Mesh                  flags.Mesh
	AllowChange           bool
	Settings              flags.FederationSettings
	SessionNames          []string
	Address               string
	StateDir              string
	HTTPAddress, LogLevel string
	virtualAddresses      []netip.Prefix
	// Nodes is the flag, and nodes its parsed form.
	Nodes string
	nodes kubernetes.Nodes
}

// NewCommand returns `registrar federation run`.
func NewCommand(s process.Streams) *cobra.Command {
	var c config
	cmd := &cobra.Command{
		Use:   "run",
		Short: "run a cluster's sessions with other meshes",
		Long: "Exchanges services with the meshes that the cluster's FederationPeers name, and writes their services\n" +
			"into ImportedServices, which the registrars read. Several may run; the Lease holder runs the\n" +
			"sessions. It needs no privileges on a node.",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return process.IgnoreCanceled(c.run(cmd.Context(), s)) },
	}
	f := cmd.Flags()
	f.StringVar(&c.Kubeconfig, "kubeconfig", "", "path of the kubeconfig file (default: the pod's service account)")
	f.StringVar(&c.Namespace, "namespace", flags.DefaultNamespace, "namespace of the mesh's own objects in Kubernetes")
	f.StringVar(&c.Name, "name", "", "name of this process in the Lease (default: the host name)")
	f.StringVar(&c.PodAddress, "pod-address", "", "IP address of this process, to which other replicas forward incoming sessions (empty: no forwarding)")
	f.StringVar(&c.Mesh.Domain, "mesh-domain", flags.DefaultDomain, "domain of mesh hostnames")
	f.StringVar(&c.Mesh.TrustDomain, "trust-domain", "", "SPIFFE trust domain (default: the mesh domain)")
	c.Mesh.AddRangeFlags(f)
	flags.AddAllowChangeFlag(f, &c.AllowChange)
	c.Settings.AddFlags(f)
	f.StringSliceVar(&c.SessionNames, flags.SessionNames, nil, "hostnames and IP addresses that other meshes dial for a session, besides the hosts of --federation-ingress; the signer needs the same values")
	f.StringVar(&c.Address, "federation-address", flags.DefaultSessionAddress, "address at which other meshes open their sessions")
	f.StringVar(&c.Nodes, "federation-nodes", "", "host:port of the registrars' metrics, where the host resolves to all nodes; "+
		"a new port is offered once each node confirms it (empty: after one second)")
	f.StringVar(&c.StateDir, "state-dir", flags.DefaultStateDir, "directory for the copy of the endpoints and for the certificate; it may be empty at each start")
	f.StringVar(&c.HTTPAddress, "http-address", defaultHTTP, "address of /metrics and /healthz")
	f.StringVar(&c.LogLevel, "log-level", "info", "minimum log level: debug, info, warn or error")
	return cmd
}

func (c *config) validate() error {
	c.Mesh.Node = c.Name
	vip4, vip6, err := c.Mesh.Complete()
	c.Name, c.virtualAddresses = c.Mesh.Node, []netip.Prefix{vip4, vip6}
	errs := []error{
		err, flags.ValidateAbsolute("state-dir", c.StateDir), c.Settings.Validate(), federationv1alpha1.ValidateSessionNames("--"+flags.SessionNames, c.SessionNames),
		flags.ValidatePort("federation-address", c.Address, flags.DefaultSessionAddress), flags.ValidatePort("http-address", c.HTTPAddress, defaultHTTP),
	}
	if _, err := netip.ParseAddr(c.PodAddress); err != nil && c.PodAddress != "" {
		errs = append(errs, fmt.Errorf("--pod-address %q is not an IP address", c.PodAddress))
	}
	if c.Nodes != "" {
		host, text, _ := net.SplitHostPort(c.Nodes)
		number, err := port.ParseNumber(text)
		if err != nil || host == "" {
			errs = append(errs, fmt.Errorf("--federation-nodes %q: must be a host and a port, such as portolan-nodes:15073", c.Nodes))
		}
		c.nodes = kubernetes.Nodes{Host: host, Port: number, Resolve: ResolveHost}
	}
	if !authority.ValidLabel(c.Namespace) {
		errs = append(errs, fmt.Errorf("--namespace %q is not a DNS label", c.Namespace))
	}
	return errors.Join(errs...)
}

// guardSettings replaces the domains and VIP ranges that must not change with the recorded values.
func (c *config) guardSettings(ctx context.Context, log *slog.Logger) error {
	client, err := kubeclient.New(c.Kubeconfig)
	if err != nil {
		return err
	}
	guard := settings.Guard{Allow: c.AllowChange, Client: client, Namespace: c.Namespace, Log: log}
	c.virtualAddresses, err = guard.Decide(ctx, settings.FromFlags(c.Mesh)).InForce.ApplyTo(&c.Mesh)
	return err
}

// run watches the cluster until ctx is canceled, and runs the sessions while it holds the Lease.
func (c *config) run(ctx context.Context, s process.Streams) error {
	log, err := process.NewLogger(s.Err, c.LogLevel)
	if err != nil {
		return err
	}
	if err := c.validate(); err != nil {
		return err
	}
	klog.SetSlogLogger(log.With("component", "client-go"))
	if err := c.guardSettings(ctx, log); err != nil {
		return err
	}
	p, err := c.openProcess(log) //nolint:contextcheck // the registry runs until p.close
	if err != nil {
		return err
	}
	defer p.close()
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return process.ServeMetrics(ctx, c.HTTPAddress, monitoring.NewRoutes(p.metrics)) })
	g.Go(func() error { return p.identities.Run(ctx) })
	g.Go(func() error { p.peers.Run(ctx); return nil })
	g.Go(func() error { p.services.Run(ctx); return nil })
	g.Go(func() error { p.exporter.WatchServices(ctx, p.client); return nil })
	g.Go(func() error {
		return process.IgnoreCanceled(p.registry.Watch(ctx, func(e registry.Event) {
			ForwardEvent(p.annotated, e)
			p.exporter.OnRegistry(e)
		}))
	})
	g.Go(func() error {
		// Wait for complete lists, because a partial list would withdraw the missing services.
		if err := errors.Join(p.peers.Await(ctx), p.services.Await(ctx)); err != nil {
			return process.IgnoreCanceled(err)
		}
		p.annotated.Restore(p.peers.Exported())
		return p.runElection(ctx)
	})
	return g.Wait()
}

// runElection runs the sessions while this process holds the Lease. Otherwise it forwards incoming sessions to the
// holder.
func (p *sessionProcess) runElection(ctx context.Context) error {
	var holder atomic.Value
	holder.Store("")
	forwarder := &kubernetes.Forwarder{Listen: NewSessionListener(p.cfg.Address), Log: p.log, To: func() string {
		address, _ := holder.Load().(string)
		return address
	}}
	standBy := func() (stop func()) {
		ctx, cancel := context.WithCancel(ctx)
		stopped := make(chan struct{})
		go func() {
			defer close(stopped)
			forwarder.Run(ctx)
		}()
		return func() {
			cancel()
			<-stopped
		}
	}
	stop := standBy()
	defer func() { stop() }()
	return election.Run(ctx, election.Config{
		Client: p.client.CoordinationV1(), Namespace: p.cfg.Namespace, Lease: federationLease, Name: p.cfg.holderName(), Log: p.log,
		Elected: func(name string) { holder.Store(p.cfg.findSessionAddress(name)) },
	}, func(term context.Context) error {
		stop() // the sessions need the port
		defer func() { stop = standBy() }()
		return p.runSessions(term)
	})
}

// pollNodes returns no reports without --federation-nodes.
func (c *config) pollNodes(ctx context.Context) []kubernetes.NodeReport {
	if c.Nodes == "" {
		return nil
	}
	return c.nodes.Poll(ctx)
}

// holderName returns this process's identity in the Lease, which includes its address.
func (c *config) holderName() string { return c.Name + "/" + c.PodAddress }

// findSessionAddress returns the address at which the Lease holder accepts sessions. It returns "" if the address is
// unknown or the holder is this process.
func (c *config) findSessionAddress(holder string) string {
	name, address, _ := strings.Cut(holder, "/")
	_, number, err := net.SplitHostPort(c.Address)
	if err != nil || address == "" || name == c.Name {
		return ""
	}
	return net.JoinHostPort(address, number)
}

// sessionProcess holds the components of `registrar federation run`.
type sessionProcess struct {
	cfg        *config
	log        *slog.Logger
	metrics    *prometheus.Registry
	client     clientgo.Interface
	registry   *registrykubernetes.Backend
	identities *identity.Manager
	peers      *kubernetes.Peers
	services   *kubernetes.Services
	// annotated and exporter watch the registry even on standby, so that they know about services whose last pod was
	// deleted before this process acquired the Lease.
	annotated *federation.Annotated
	exporter  *kubernetes.Exporter
	close     func()
}

// openProcess creates the components in dependency order.
func (c *config) openProcess(log *slog.Logger) (*sessionProcess, error) {
	p := &sessionProcess{cfg: c, log: log, metrics: monitoring.NewMetrics(), annotated: federation.NewAnnotated()}
	engine, err := projection.New(projection.Config{
		Domain: c.Mesh.Domain, VIP4: c.virtualAddresses[0], VIP6: c.virtualAddresses[1],
		UnknownCap: projection.DefaultUnknownCap, Retention: projection.DefaultRetention,
	}, nil, time.Now())
	if err != nil {
		return nil, err
	}
	p.exporter = kubernetes.NewExporter(engine, log)
	config, err := kubeclient.LoadConfig(c.Kubeconfig)
	if err != nil {
		return nil, err
	}
	if p.client, err = clientgo.NewForConfig(config); err != nil {
		return nil, fmt.Errorf("create a client for the Kubernetes API: %w", err)
	}
	objects, err := kubernetes.NewClient(config, c.Namespace)
	if err != nil {
		return nil, err
	}
	p.peers = kubernetes.NewPeers(objects, c.Settings.PeerSettings())
	p.services = kubernetes.NewServices(objects, p.peers, log)
	if p.identities, err = c.openIdentities(p.client, log); err != nil {
		return nil, err
	}
	db, _, err := state.Open(filepath.Join(c.StateDir, state.FileName), log)
	if err != nil {
		return nil, err
	}
	// Without a node name, the registry is read-only.
	p.registry, err = registrykubernetes.Open(registrykubernetes.Options{
		Config: config, TrustDomain: c.Mesh.TrustDomain, DB: db, MeshName: func(k model.ServiceKey) string { return k.String() },
		ServiceRanges: c.virtualAddresses, Log: log, Metrics: p.metrics,
	})
	if err != nil {
		return nil, errors.Join(err, db.Close())
	}
	p.close = func() {
		if err := errors.Join(p.registry.Close(), db.Close()); err != nil {
			log.Warn("the copy of the endpoints was not closed cleanly", "error", err)
		}
	}
	return p, nil
}

func (c *config) openIdentities(client clientgo.Interface, log *slog.Logger) (*identity.Manager, error) {
	dir := filepath.Join(c.StateDir, state.CADir)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("--state-dir: %w", err)
	}
	requester, err := identitykubernetes.NewRequester(identitykubernetes.RequesterConfig{
		Client: client, Namespace: c.Namespace, TrustDomain: c.Mesh.TrustDomain, Saved: identity.NewBundleFile(dir), Log: log,
	})
	if err != nil {
		return nil, err
	}
	return identity.NewManager(identity.ManagerConfig{Node: "federation", Signer: requester, Log: log})
}

// runSessions runs the sessions until ctx is canceled, which happens when the Lease is lost.
func (p *sessionProcess) runSessions(ctx context.Context) error {
	store := p.services.Term(ctx)
	sessions := &Certifier{
		Identities: p.identities, Identity: SessionIdentity(p.cfg.Mesh.TrustDomain), Log: p.log,
		Hosts: federationv1alpha1.Config{Ingress: p.cfg.Settings.Ingress, SessionNames: p.cfg.SessionNames}.SessionHosts,
	}
	f, err := federation.New(federation.Config{
		Mesh:             federationv1alpha1.Mesh{Domain: p.cfg.Mesh.Domain, TrustDomain: p.cfg.Mesh.TrustDomain},
		VirtualAddresses: p.cfg.virtualAddresses, Certificate: sessions.GetCertificate,
		Resolve: ResolveHost, NoCleartext: NoCleartext, Store: store, MaxObject: kubernetes.MaxObject, Annotated: p.annotated, Log: p.log,
	})
	if err != nil {
		return err
	}
	if err := p.metrics.Register(f.Collector()); err != nil {
		return err
	}
	defer p.metrics.Unregister(f.Collector())
	f.Restore(p.exporter)
	var parts sync.WaitGroup
	parts.Go(func() { p.exporter.Run(ctx, p.cfg.pollNodes, f.ExportsChanged) })
	parts.Go(func() { f.Run(ctx) })
	parts.Go(func() { f.Accept(ctx, NewSessionListener(p.cfg.Address)) })
	parts.Go(func() { store.Keep(ctx) })
	parts.Go(func() { p.reconcilePeers(ctx, f, store) })
	parts.Wait()
	return nil
}

// reconcilePeers applies the FederationPeers when they change, and reports their status.
func (p *sessionProcess) reconcilePeers(ctx context.Context, f *federation.Federation, store *kubernetes.Store) {
	report := time.NewTicker(reportInterval)
	defer report.Stop()
	refused, err := p.peers.Configure(f)
	for {
		if err != nil {
			p.log.Error("cannot apply the federation configuration", "error", err)
		}
		p.reportStatus(ctx, f, store, refused)
		select {
		case <-ctx.Done():
			return
		case <-report.C:
			if err = nil; p.peers.RootsChanged() {
				refused, err = p.peers.Configure(f)
			}
		case <-p.peers.Changed():
			refused, err = p.peers.Configure(f)
		}
	}
}
