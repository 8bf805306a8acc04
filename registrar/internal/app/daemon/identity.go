package daemon

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"time"

	"github.com/spf13/pflag"

	"github.com/portolan-mesh/portolan/registrar/internal/app/flags"
	"github.com/portolan-mesh/portolan/registrar/internal/host/state"
	"github.com/portolan-mesh/portolan/registrar/internal/identity"
	"github.com/portolan-mesh/portolan/registrar/internal/identity/kubernetes"
	"github.com/portolan-mesh/portolan/registrar/internal/identity/spire"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// The values of --identity.
const (
	identityBuiltin = "builtin"
	identityCluster = "cluster"
	identitySPIRE   = "spire"
)

// defaultSPIRESocket is the agent's admin socket path in SPIRE's documentation. The agent opens an admin socket only if
// it is configured to.
const defaultSPIRESocket = "/tmp/spire-agent/private/admin.sock"

// identityConfig selects the source of the pods' certificates.
type identityConfig struct {
	// Kind is the value of --identity. If it is empty, the default depends on the registry.
	Kind string
	// Lifetime of the certificates that the built-in CA signs.
	Lifetime time.Duration
	// Linger is how long a certificate is kept after its last pod left this node.
	Linger         time.Duration
	SPIRESocket    string
	SPIRESelectors string
}

func (c *identityConfig) addFlags(f *pflag.FlagSet) {
	f.StringVar(&c.Kind, "identity", "", "source of the pods' certificates: builtin (a local CA), cluster ('registrar signer') or spire (this node's SPIRE agent) (default: builtin, or cluster with --registry=kubernetes)")
	f.DurationVar(&c.Linger, "svid-linger", 10*time.Minute, "how long a certificate is kept after the last pod of its ServiceAccount has left this node")
	f.DurationVar(&c.Lifetime, "svid-lifetime", identity.MaxLifetime, "lifetime of a pod's certificate from the built-in CA; it is renewed halfway through its lifetime")
	f.StringVar(&c.SPIRESocket, "spire-admin-socket", defaultSPIRESocket, "the SPIRE agent's admin socket (its admin_socket_path)")
	f.StringVar(&c.SPIRESelectors, "spire-selectors", spire.DefaultSelectors, "selectors of an account's registration entry, separated by commas")
}

// setDefaults fills in the default kind for the registry.
func (c *identityConfig) setDefaults(registry string) {
	switch {
	case c.Kind != "":
	case registry == backendKubernetes:
		c.Kind = identityCluster
	default:
		c.Kind = identityBuiltin
	}
}

func (c *identityConfig) validate(registry string) error {
	var errs []error
	switch c.Kind {
	case identityBuiltin:
		if registry == backendKubernetes {
			errs = append(errs, errors.New("--identity=builtin with --registry=kubernetes: each node would have its own CA and trust no other node; use cluster or spire"))
		}
	case identityCluster:
		if registry != backendKubernetes {
			errs = append(errs, errors.New("--identity=cluster needs --registry=kubernetes"))
		}
	case identitySPIRE:
		errs = append(errs, flags.ValidateAbsolute("spire-admin-socket", c.SPIRESocket))
		if _, err := spire.ParseSelectors(c.SPIRESelectors); err != nil {
			errs = append(errs, fmt.Errorf("--spire-selectors: %w", err))
		}
	default:
		errs = append(errs, fmt.Errorf("--identity %q: use %s, %s or %s", c.Kind, identityBuiltin, identityCluster, identitySPIRE))
	}
	if err := identity.CheckLifetime(c.Lifetime); err != nil {
		errs = append(errs, fmt.Errorf("--svid-lifetime %w", err))
	}
	if c.Linger < 0 {
		errs = append(errs, fmt.Errorf("--svid-linger %s: must not be negative", c.Linger))
	}
	return errors.Join(errs...)
}

func (d *daemon) initIdentities() error {
	dir := filepath.Join(d.cfg.StateDir, state.CADir)
	log := d.componentLogger("identity")
	// The store creates the directory, which the source may need.
	store, err := identity.OpenFileStore(filepath.Join(dir, "svids"), time.Now, log)
	if err != nil {
		return err
	}
	cfg := identity.ManagerConfig{
		Node: d.cfg.Mesh.Node, Store: store, Log: log, Metrics: d.metrics,
		Linger:   d.cfg.Identity.Linger,
		OnBundle: func(b identity.Bundle) { d.publisher.SetBundle(b.TrustDomain, b.PEM()) },
		OnUpdate: func(s identity.SVID) {
			if !d.federation.isSessionIdentity(s.Identity) {
				d.publisher.SetSVID(s.Identity, s.ChainPEM, s.KeyPEM)
			}
		},
		OnRelease: func(id model.Identity) { d.publisher.RemoveSVID(id) },
	}
	if err := d.configureSource(&cfg, dir, log); err != nil {
		return err
	}
	d.identities, err = identity.NewManager(cfg)
	return err
}

// configureSource sets the certificate source in cfg. The source stores its files in dir.
func (d *daemon) configureSource(cfg *identity.ManagerConfig, dir string, log *slog.Logger) error {
	saved := identity.NewBundleFile(dir)
	switch d.cfg.Identity.Kind {
	case identitySPIRE:
		selectors, err := spire.ParseSelectors(d.cfg.Identity.SPIRESelectors)
		if err != nil {
			return err
		}
		cfg.Source, err = spire.New(spire.Config{
			Socket: d.cfg.Identity.SPIRESocket, TrustDomain: d.cfg.Mesh.TrustDomain, Selectors: selectors, Saved: saved, Log: log,
		})
		return err
	case identityCluster:
		requester, err := kubernetes.NewRequester(kubernetes.RequesterConfig{
			Client: d.cluster.client, Namespace: d.cfg.Cluster.Namespace, TrustDomain: d.cfg.Mesh.TrustDomain, Saved: saved, Log: log,
		})
		cfg.Signer = requester
		return err
	default:
		ca, err := identity.OpenCA(dir, d.cfg.Mesh.TrustDomain, time.Now, log)
		if err != nil {
			return err
		}
		cfg.Signer, d.ca = ca, ca
		return ca.SetLifetime(d.cfg.Identity.Lifetime)
	}
}

// ensurer implements attach.Identities. It drops the certificate, which only Envoy gets.
type ensurer struct{ *identity.Manager }

// Ensure implements attach.Identities.
func (e ensurer) Ensure(ctx context.Context, id model.Identity) error {
	_, err := e.Manager.Ensure(ctx, id)
	return err
}

// checkRoots returns a problem if the trust bundle is still empty, so that no pod can get a certificate. Otherwise it
// returns "".
func checkRoots(b identity.Bundle, trustDomain string) string {
	if len(b.Roots) > 0 {
		return ""
	}
	return fmt.Sprintf("no root certificates for trust domain %s yet: waiting for the certificate source", trustDomain)
}
