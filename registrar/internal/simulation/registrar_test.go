package simulation

import (
	"context"
	"log/slog"
	"maps"
	"net/netip"
	"sync"
	"testing"
	"time"

	"go.etcd.io/bbolt"

	"github.com/portolan-mesh/portolan/api/authority"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/host/state"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/catalog"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/projection"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/registry"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/registry/embedded"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

func vipRanges() []netip.Prefix {
	return []netip.Prefix{netip.MustParsePrefix("198.18.0.0/15"), netip.MustParsePrefix("fd70:6f72:746f::/64")}
}

func discardLog() *slog.Logger { return slog.New(slog.DiscardHandler) }

// pipeline is everything from the registry to the cache, connected as in
// `registrar run`.
type pipeline struct {
	db        *bbolt.DB
	backend   *embedded.Backend
	cache     *cache.Cache
	publisher *publisher.Publisher
	stop      context.CancelFunc
	running   sync.WaitGroup
}

// setting configures a pipeline.
type setting struct {
	path       string // of state.db
	unknownCap int
	names      publisher.Names
	// wrap wraps the on-disk catalog for the publisher. If it is nil, the catalog is used directly.
	wrap func(publisher.Catalog) publisher.Catalog
	log  *slog.Logger
	// feed delivers the records instead of the registry; nil uses the registry.
	feed func(sink func(registry.Event))
}

// startPipeline opens the state file and starts the goroutines. The cache is still held.
func startPipeline(t *testing.T, s setting) *pipeline {
	t.Helper()
	p := &pipeline{}
	var err error
	p.db, _, err = state.Open(s.path, s.log)
	must(t, err)
	p.db.NoSync = true // the tests decide what a crash loses
	p.backend, err = embedded.Open(embedded.Options{DB: p.db, TrustDomain: domain, Log: s.log, MeshName: func(key model.ServiceKey) string {
		return authority.Authority{Service: key.Name, Namespace: key.Namespace}.HostPort(domain)
	}})
	must(t, err)
	store, err := catalog.Open(p.db, domain, s.log)
	must(t, err)
	cfg := engineConfig(s.unknownCap)
	saved, err := store.Load(func(e projection.Entry) error {
		_, err := projection.New(cfg, []projection.Entry{e}, time.Now())
		return err
	})
	must(t, err)
	engine, err := projection.New(cfg, saved, time.Now())
	must(t, err)
	var entries publisher.Catalog = store
	if s.wrap != nil {
		entries = s.wrap(store)
	}
	p.cache = cache.New(cache.Config{})
	p.publisher, err = publisher.New(publisher.Config{
		Engine: engine, Cache: p.cache, Catalog: entries, Names: s.names, Log: s.log,
		Domain: domain, TrustDomain: domain, VIPRanges: vipRanges(),
		XDSSocket: "xds.sock", Now: time.Now,
	})
	must(t, err)
	ctx, cancel := context.WithCancel(context.Background())
	p.stop = cancel
	p.running.Go(func() { _ = p.publisher.Run(ctx) })
	if s.feed != nil {
		s.feed(p.publisher.OnRegistry)
	} else {
		p.running.Go(func() { _ = p.backend.Watch(ctx, p.publisher.OnRegistry) })
	}
	return p
}

// close stops everything and writes what was not stored yet.
func (p *pipeline) close(t *testing.T) {
	t.Helper()
	p.stop()
	p.running.Wait()
	must(t, p.backend.Close())
	must(t, p.db.Close())
}

func engineConfig(unknownCap int) projection.Config {
	return projection.Config{
		Domain: domain, FlatNamespaces: flatNamespaces(), VIP4: vipRanges()[0], VIP6: vipRanges()[1],
		UnknownCap: unknownCap, Retention: projection.DefaultRetention,
	}
}

// dnsNames are the names that the mesh DNS answers.
type dnsNames struct {
	mu    sync.Mutex
	names map[string]publisher.Address
}

// SetNames implements publisher.Names.
func (n *dnsNames) SetNames(names map[string]publisher.Address) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.names = names
}

// AddNames implements publisher.Names.
func (n *dnsNames) AddNames(names map[string]publisher.Address) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.names = maps.Clone(n.names)
	maps.Copy(n.names, names)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
