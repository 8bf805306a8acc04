package daemon

import (
	"context"
	"errors"
	"sync"

	"github.com/spf13/pflag"

	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
	"github.com/portolan-mesh/portolan/registrar/internal/app/federator"
	"github.com/portolan-mesh/portolan/registrar/internal/app/flags"
	"github.com/portolan-mesh/portolan/registrar/internal/federation"
	"github.com/portolan-mesh/portolan/registrar/internal/federation/kubernetes"
	kubeclient "github.com/portolan-mesh/portolan/registrar/internal/kube/client"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/exportedpods"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// federationConfig holds the flags for federation with other meshes.
type federationConfig struct {
	// File is the configuration file. If it is empty and Peers is false, federation is disabled.
	File string
	// Address is where other meshes open their sessions.
	Address string
	// Peers takes the configuration from the cluster's FederationPeers.
	Peers bool
	flags.FederationSettings
}

func (c *federationConfig) addFlags(f *pflag.FlagSet) {
	f.StringVar(&c.File, "federation", "", "federation configuration file, reloaded when it changes (empty: no federation)")
	f.StringVar(&c.Address, "federation-address", flags.DefaultSessionAddress, "listen address for sessions from other meshes; open only while a peer is configured to connect")
	f.BoolVar(&c.Peers, "federation-peers", false, "read the federation configuration from the cluster's FederationPeers; 'registrar federation run' runs the sessions")
	c.AddFlags(f)
}

func (c *federationConfig) validate(registry string) error {
	var errs []error
	if c.File != "" {
		errs = append(errs, flags.ValidateAbsolute("federation", c.File))
	}
	if c.Peers && (c.File != "" || registry != backendKubernetes) {
		errs = append(errs, errors.New("--federation-peers needs --registry=kubernetes and cannot be combined with --federation"))
	}
	errs = append(errs, flags.ValidatePort("federation-address", c.Address, flags.DefaultSessionAddress), c.Validate())
	return errors.Join(errs...)
}

// meshFederation bundles the federation with its configuration source and its session certificate.
type meshFederation struct {
	*federation.Federation
	file      *federation.File  // nil with a relay
	relay     *kubernetes.Relay // nil with a file
	sessions  *federator.Certifier
	annotated *federation.Annotated
	pods      *exportedpods.Queue
}

// ingressIdentity returns the identity with which this node's ingress calls pods on behalf of cleartext callers.
func (d *daemon) ingressIdentity() model.Identity {
	return model.Identity{TrustDomain: d.cfg.Mesh.TrustDomain, Namespace: federationv1alpha1.SessionNamespace, Account: federationv1alpha1.IngressAccount}
}

// noSession explains why a registrar in a cluster rejects a session in its configuration file.
const noSession = "each node of a cluster would open its own session; remove it, and set the peer's services to the output of `registrar federation offer` in the peer's mesh, " +
	"or use FederationPeers, which support sessions: set federation.enabled in the chart, or install the federation component"

// initFederation creates the federation if a flag enables it.
func (d *daemon) initFederation() error {
	if d.cfg.Federation.File == "" && !d.cfg.Federation.Peers {
		return nil
	}
	sessions := &federator.Certifier{
		Identities: d.identities, Identity: federator.SessionIdentity(d.cfg.Mesh.TrustDomain), CA: d.ca, Log: d.componentLogger("federation"),
		Hosts: func() []string { return d.federation.InForce().SessionHosts() },
	}
	cfg := federation.Config{
		Mesh:             federationv1alpha1.Mesh{Domain: d.cfg.Mesh.Domain, TrustDomain: d.cfg.Mesh.TrustDomain, Ports: d.cfg.listPorts()},
		VirtualAddresses: d.capture.VIPRanges, Certificate: sessions.GetCertificate, DB: d.db, Relayed: d.cfg.Federation.Peers, Log: d.componentLogger("federation"),
		Annotated: federation.NewAnnotated(),
		CertifyIngress: func(ctx context.Context) error {
			ctx, cancel := context.WithTimeout(ctx, federator.CertificateTimeout)
			defer cancel()
			_, err := d.identities.Ensure(ctx, d.ingressIdentity())
			return err
		},
		Resolve: federator.ResolveHost,
	}
	if d.cluster != nil && !cfg.Relayed {
		cfg.NoSession = noSession
	}
	if d.cfg.Identity.Kind == identityCluster {
		cfg.NoCleartext = federator.NoCleartext
	}
	f, err := federation.New(cfg)
	if err != nil {
		return err
	}
	d.federation = &meshFederation{Federation: f, sessions: sessions, annotated: cfg.Annotated, pods: exportedpods.New()}
	if !cfg.Relayed {
		d.federation.file = federation.NewFile(d.cfg.Federation.File, f)
		return d.metrics.Register(f.Collector())
	}
	config, err := kubeclient.LoadConfig(d.cfg.Cluster.Kubeconfig)
	if err != nil {
		return err
	}
	client, err := kubernetes.NewClient(config, d.cfg.Cluster.Namespace)
	if err == nil {
		d.federation.relay = kubernetes.NewRelay(client, d.cfg.Federation.PeerSettings(), f, d.componentLogger("federation"))
	}
	return err
}

// restoreFederation passes the stored imports and exports to the publisher. It must run before xDS is served, or Envoy
// would briefly lose the services of other meshes.
func (d *daemon) restoreFederation() error {
	if d.federation != nil {
		d.federation.Restore(d.publisher)
		if d.federation.file != nil {
			d.federation.file.Read()
		}
	}
	return nil
}

// runFederation exchanges services with other meshes until ctx is canceled.
func (d *daemon) runFederation(ctx context.Context) {
	var parts sync.WaitGroup
	parts.Go(func() { d.federation.Run(ctx) })
	if d.federation.relay != nil {
		parts.Go(func() { d.federation.relay.Run(ctx) })
	} else {
		parts.Go(func() { d.federation.file.Follow(ctx) })
		parts.Go(func() { d.federation.Accept(ctx, federator.NewSessionListener(d.cfg.Federation.Address)) })
	}
	parts.Wait()
}

// isSessionIdentity reports whether id is the identity for sessions. Envoy must not get its certificate, which would
// let Envoy act on behalf of the whole mesh.
func (f *meshFederation) isSessionIdentity(id model.Identity) bool {
	return f != nil && f.sessions.Identity == id
}
