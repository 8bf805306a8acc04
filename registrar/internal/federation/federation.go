package federation

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.etcd.io/bbolt"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
	hamlettypes "github.com/portolan-mesh/portolan/api/hamlet/types/v1alpha2"
	"github.com/portolan-mesh/portolan/api/limit"
	"github.com/portolan-mesh/portolan/registrar/internal/federation/consumer"
	"github.com/portolan-mesh/portolan/registrar/internal/federation/owner"
	"github.com/portolan-mesh/portolan/registrar/internal/federation/session"
	"github.com/portolan-mesh/portolan/registrar/internal/federation/store"
	"github.com/portolan-mesh/portolan/registrar/internal/host/state"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/projection"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Publisher puts peers, exports and imports into Envoy's configuration. Its methods do not wait for its
// callbacks.
type Publisher interface {
	SetPeers(peers []model.Peer)
	SetExports(exports []model.Export)
	SetImports(gone []model.ServiceKey, now []model.Import)
}

// Store keeps the objects from peers as they were received. Names and endpoints are derived from them at each
// start and after each policy change. It is safe for concurrent use.
type Store interface {
	// Save stores a peer's objects and deletes the entries that are nil. It returns nil once the change is
	// durable. After an error it can be retried.
	Save(peer string, objects map[string][]byte) error
	// Get returns an object, or nil.
	Get(peer, id string) []byte
	// IDs returns the keys of a peer's objects, sorted.
	IDs(peer string) []string
	// Peers returns the peers whose objects must be deleted if they are no longer configured.
	Peers() []string
}

// Config configures a Federation. Certificate, Resolve, CertifyIngress, Log, and either DB or Store are
// required.
type Config struct {
	// Mesh describes this mesh.
	Mesh federationv1alpha1.Mesh
	// VirtualAddresses are this mesh's VIP ranges.
	VirtualAddresses []netip.Prefix
	// Certificate returns the certificate for federationv1alpha1.SessionIdentity.
	Certificate func() (*tls.Certificate, error)
	// Resolve looks up the hostname of a peer's ingress.
	Resolve func(ctx context.Context, host string) ([]netip.Addr, error)
	// NoSession explains why this registrar cannot have sessions, and how to fix that. It is empty if it can.
	NoSession string
	// CertifyIngress obtains the certificate with which the ingress calls pods on behalf of cleartext callers.
	CertifyIngress func(ctx context.Context) error
	// NoCleartext explains why this registrar cannot obtain that certificate, and how to fix that. It is empty
	// if it can.
	NoCleartext string
	// DB is state.db. If it is nil, no configuration is active until SetConfig is called.
	DB *bbolt.DB
	// Store holds the imported objects. If it is nil, they are stored in DB.
	Store Store
	// MaxObject is the size of the largest encoded object that Store accepts. 0 means no limit.
	MaxObject int
	// Annotated tracks the exports from pod annotations. If it is nil, pods export nothing.
	Annotated *Annotated
	// Relayed is true if another process runs the sessions. The imported objects then arrive through Receive.
	Relayed bool
	// Log is required.
	Log *slog.Logger
}

// Federation manages the exchange of services between this mesh and its peers.
type Federation struct {
	cfg       Config
	exports   *exports
	imports   *imports
	annotated *Annotated
	sessions  *session.Sessions
	records   *state.Records[saved] // nil without a DB

	mu sync.Mutex
	// saved is the active state.
	saved saved
	// annotatedKnown is true once saved.Annotated reflects the current pods rather than the stored state.
	annotatedKnown bool
	// problem explains why the newest configuration was rejected.
	problem string
	// unlisted is true if some services listed in the configuration could not be stored. unsaved is true if
	// saved could not be stored.
	unlisted, unsaved bool
	// unreachable explains why the session port could not be opened.
	unreachable string
	// uncertified explains why the ingress lacks the certificate that it needs for cleartext callers.
	uncertified string
	// lookupFailures describes, by hostname, why the last lookup of a peer's ingress failed. The map is
	// replaced, never changed.
	lookupFailures map[string]string
	// These channels are signaled when the hostnames to resolve, the peers that dial, or the cleartext exports
	// may have changed.
	hostsChanged, callersChanged, cleartextChanged chan struct{}
	// ingressTried is closed once the ingress has its certificate, does not need it, or has failed to obtain
	// it.
	ingressTried chan struct{}
}

// saved is the state that must be restored after a restart, before the registrar responds to Envoy.
type saved struct {
	Config federationv1alpha1.Config
	// Addresses holds the last usable addresses of each hostname that the configuration lists.
	Addresses map[string][]netip.Addr
	// Annotated are the peers to which pods export their service, by service.namespace.
	Annotated map[string][]string `json:",omitempty"`
}

// The location of saved in state.db.
const (
	bucket   = "federation"
	savedKey = "config"
)

// validateConfig returns an error if this registrar cannot apply c.
func (cfg Config) validateConfig(c federationv1alpha1.Config) error {
	for i, p := range c.Peers {
		if p.Session != nil && cfg.NoSession != "" {
			return limit.Errorf(fmt.Sprintf("peers[%d].session", i), "%s", cfg.NoSession)
		}
		for j, e := range p.Exports {
			if e.Cleartext && cfg.NoCleartext != "" {
				return limit.Errorf(fmt.Sprintf("peers[%d].exports[%d].cleartext", i, j), "%s", cfg.NoCleartext)
			}
		}
	}
	return c.Validate(cfg.Mesh)
}

// New loads the stored state. It takes effect only when Restore is called.
func New(cfg Config) (*Federation, error) {
	f := &Federation{cfg: cfg, exports: newExports(cfg.Mesh.Domain), annotated: cfg.Annotated, ingressTried: make(chan struct{})}
	if f.annotated == nil {
		f.annotated = NewAnnotated()
	}
	f.hostsChanged, f.callersChanged, f.cleartextChanged = make(chan struct{}, 1), make(chan struct{}, 1), make(chan struct{}, 1)
	f.imports = &imports{own: consumer.Mesh{VirtualAddresses: cfg.VirtualAddresses}, store: cfg.Store, maxObjectSize: cfg.MaxObject, peers: map[string]*importer{}}
	f.sessions = session.New(session.Config{TrustDomain: cfg.Mesh.TrustDomain, Certificate: cfg.Certificate, Receiver: f.imports, Log: cfg.Log})
	if cfg.Store == nil {
		objects, err := store.Open(cfg.DB, cfg.Log)
		if err != nil {
			return nil, err
		}
		f.imports.store = objects
	}
	if cfg.DB == nil {
		return f, nil
	}
	return f, f.loadSaved()
}

// loadSaved reads the last configuration.
func (f *Federation) loadSaved() error {
	var err error
	if f.records, err = state.OpenRecords[saved](f.cfg.DB, bucket, f.cfg.Log); err != nil {
		return err
	}
	// This mesh's trust domain or mesh domain may have changed since the configuration was stored. A changed
	// port alone does not invalidate it.
	former := f.cfg
	former.Mesh.Ports = nil
	last, err := f.records.Load(func(_ string, s saved) error { return former.validateConfig(s.Config) })
	if len(last) > 0 {
		f.saved = last[0]
	}
	return err
}

// Restore applies the last valid configuration and the stored imports. Call it once, before the registrar
// responds to Envoy.
func (f *Federation) Restore(p Publisher) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.imports.publisher = p
	f.imports.resolved = maps.Clone(f.saved.Addresses)
	f.annotated.restoreExports(f.saved.Annotated, time.Now())
	if err := f.applyConfig(f.saved.Config); err != nil {
		f.cfg.Log.Error("failed to store imported services", "error", err)
	}
}

// SetConfig applies a configuration. Call it after Restore. An invalid configuration changes nothing, and the
// error says what to fix.
func (f *Federation) SetConfig(c federationv1alpha1.Config) error {
	if err := f.cfg.validateConfig(c); err != nil {
		f.rejectConfig(err)
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.problem = ""
	f.saved.Config = c
	err := errors.Join(f.applyConfig(c), f.saveState())
	if err != nil { // it stays applied, so that withdrawals take effect
		return fmt.Errorf("the federation configuration was applied but not stored: %w", err)
	}
	return nil
}

// rejectConfig records why a configuration was not applied.
func (f *Federation) rejectConfig(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.problem = err.Error()
}

// saveState stores the active state. runResolver retries it after an error. The caller holds mu.
func (f *Federation) saveState() error {
	if f.records == nil {
		return nil
	}
	err := f.records.Save(map[string]saved{savedKey: f.saved})
	f.unsaved = err != nil
	return err
}

// InForce returns the active configuration.
func (f *Federation) InForce() federationv1alpha1.Config {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.saved.Config
}

// Validate returns an error if this registrar cannot apply c. It changes nothing.
func (f *Federation) Validate(c federationv1alpha1.Config) error { return f.cfg.validateConfig(c) }

// Receive applies changes that a peer sent to the process that runs the sessions (see Config.Relayed). It
// returns one result per change, which is nil if the change was applied. An error without a gRPC status can be
// retried.
func (f *Federation) Receive(peer string, changes []session.Change) []error {
	return f.imports.applyChanges(peer, changes)
}

// Received returns the IDs of all known objects of a peer, including refused objects.
func (f *Federation) Received(peer string) []string { return f.imports.IDs(peer) }

// applyConfig passes the configuration to the exports, the imports, the sessions and the publisher.
func (f *Federation) applyConfig(c federationv1alpha1.Config) error {
	publisher := f.imports.publisher
	exports := f.setExports()
	var peers []model.Peer
	for _, p := range c.Peers {
		peers = append(peers, model.Peer{Name: p.Name, TrustDomain: p.TrustDomain, Roots: []byte(p.Roots)})
	}
	errs := []error{f.imports.setPeers(c.Peers, func() {
		publisher.SetExports(exports)
		publisher.SetPeers(peers)
	})}
	errs = append(errs, f.importAllListed(), f.setSessions())
	for _, changed := range []chan struct{}{f.hostsChanged, f.callersChanged, f.cleartextChanged} {
		select {
		case changed <- struct{}{}:
		default:
		}
	}
	return errors.Join(errs...)
}

// setExports updates the offers to the peers, and returns the exports for the publisher. The caller holds mu.
func (f *Federation) setExports() (exports []model.Export) {
	c := withAnnotated(f.saved.Config, f.saved.Annotated)
	f.exports.setConfig(c, f.annotatedKnown)
	for _, p := range c.Peers {
		exports = append(exports, owner.Exports(f.exports.ownerMesh(c), p)...)
	}
	return exports
}

// setSessions passes the peers in saved to the sessions.
func (f *Federation) setSessions() error {
	if f.cfg.Relayed {
		return nil
	}
	var peers []session.Peer
	for _, p := range f.saved.Config.Peers {
		if p.Session == nil {
			continue
		}
		roots, err := p.RootCertificates()
		if err != nil {
			return err // Validate was not called
		}
		refused := slices.DeleteFunc(slices.Clone(p.Addresses), func(host string) bool {
			addrs, known := f.saved.Addresses[host]
			return !known || f.areUsable(addrs)
		})
		peers = append(peers, session.Peer{
			Name: p.Name, TrustDomain: p.TrustDomain, Identity: p.SessionIdentity(), Roots: roots,
			Address: p.Session.Address, Context: p.Session.Context, Catalog: f.exports.peerCatalog(p.Name),
			Policy: fmt.Sprint(p.NameDomains(), p.Addresses, refused, p.Cleartext),
		})
	}
	f.sessions.SetPeers(peers)
	return nil
}

// importAllListed imports the services that the active configuration lists for peers without a session.
// runResolver retries it if any could not be stored. The caller holds mu.
func (f *Federation) importAllListed() error {
	if f.cfg.Relayed {
		return nil
	}
	var errs []error
	for _, p := range f.saved.Config.Peers {
		if p.Session == nil {
			errs = append(errs, f.importListed(p))
		}
	}
	err := errors.Join(errs...)
	f.unlisted = err != nil
	return err
}

// importListed replaces the imports of a peer without a session by the services that the configuration lists.
// Status reports refused services, and the error covers only storage failures.
func (f *Federation) importListed(p federationv1alpha1.Peer) error {
	var services []*hamlettypes.FederatedService
	if p.Services != "" {
		var err error
		if services, err = hamlettypes.ParseServices([]byte(p.Services)); err != nil {
			return err
		}
	}
	listed := map[string]bool{}
	var changes []session.Change
	for _, s := range services {
		object, err := proto.MarshalOptions{Deterministic: true}.Marshal(s)
		if err != nil {
			return err
		}
		listed[s.GetName()] = true
		changes = append(changes, session.Change{ID: s.GetName(), Object: object})
	}
	for _, id := range f.imports.IDs(p.Name) {
		if !listed[id] {
			changes = append(changes, session.Change{ID: id})
		}
	}
	var errs []error
	for _, err := range f.imports.applyChanges(p.Name, changes) {
		if _, refusal := status.FromError(err); !refusal {
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// ExportsChanged applies the new state of exported services. See publisher.Exports.
func (f *Federation) ExportsChanged(changed []projection.Served) { f.exports.updateServices(changed) }

// Run maintains the sessions, the addresses of the peers' ingresses, the certificate of this mesh's ingress,
// and the exports from pod annotations, until ctx is canceled.
func (f *Federation) Run(ctx context.Context) {
	var parts sync.WaitGroup
	parts.Go(func() { f.sessions.Run(ctx) })
	parts.Go(func() { f.runResolver(ctx) })
	parts.Go(func() { f.certifyIngress(ctx) })
	parts.Go(func() { f.followAnnotated(ctx) })
	parts.Wait()
}

// Collector returns the metrics of the sessions.
func (f *Federation) Collector() prometheus.Collector { return f.sessions.Collector() }
