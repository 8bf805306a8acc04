package publisher

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/mesh/projection"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Catalog persists the services' entries, so that names keep their addresses and resource bytes across a restart.
type Catalog interface {
	// Save stores entries and deletes the services in gone. It may block on the disk.
	Save(entries []projection.Entry, gone []model.ServiceKey) error
}

// Names receives the names that the mesh DNS resolves.
type Names interface {
	// SetNames replaces all names. It is called first, and whenever a name is removed or changes its address.
	SetNames(names map[string]Address)
	// AddNames adds names and keeps the others.
	AddNames(names map[string]Address)
}

// Address holds the addresses that a name resolves to.
type Address struct {
	V4, V6 netip.Addr
}

// saveTimeout is how long a change waits for the disk. After that, changes are applied unsaved until the save
// returns, and a restart would resume from an older step.
const saveTimeout = 2 * time.Second

// nameTable holds the names and addresses for the mesh DNS. Guarded by Publisher.mu.
type nameTable struct {
	// unsaved are the services whose entry is not on disk yet.
	unsaved map[model.ServiceKey]struct{}
	// saving is when the save in progress started, or zero if there is none.
	saving   time.Time
	services map[model.ServiceKey]serviceNames
	// dirty is set if services changed since the names were last published, and publishing while publishNames is
	// publishing them.
	dirty, publishing bool
	// added are the names that are new since the names were last published. It is nil if all names must be published.
	added map[string]Address
}

// serviceNames is one service's entry in a nameTable.
type serviceNames struct {
	spellings []string
	address   Address
	// tcp are the TCP ports, including closed ports, ascending.
	tcp []uint16
}

func newNameTable() nameTable {
	return nameTable{
		unsaved: map[model.ServiceKey]struct{}{}, services: map[model.ServiceKey]serviceNames{}, dirty: true,
	}
}

func (t *nameTable) markUnsaved(key model.ServiceKey) { t.unsaved[key] = struct{}{} }

// isSaveOverdue reports whether the save in progress has exceeded saveTimeout.
func (t *nameTable) isSaveOverdue(now time.Time) bool {
	return !t.saving.IsZero() && now.Sub(t.saving) >= saveTimeout
}

// set stores a service's names and ports; the zero shape removes the service. It
// reports whether the names must be published.
func (t *nameTable) set(key model.ServiceKey, v projection.View) bool {
	old, had := t.services[key]
	n := serviceNames{spellings: v.Spellings, address: Address{V4: v.VIP4, V6: v.VIP6}, tcp: slices.Sorted(slices.Values(slices.Concat(v.TCPPorts, v.ClosedTCPPorts)))}
	known := len(n.spellings) > 0 && n.address.V4.IsValid()
	switch {
	case !known && !had:
		return false
	case known && had && old.address == n.address && slices.Equal(old.spellings, n.spellings) && slices.Equal(old.tcp, n.tcp):
		return false
	case known:
		t.services[key] = n
	default:
		delete(t.services, key)
	}
	t.dirty = true
	t.recordNames(old, t.services[key])
	return true
}

// recordNames updates added after a service has changed. A removal publishes all names again, because the name may have
// moved to another service, or may make room for a name that exceeded the limit of the mesh DNS.
func (t *nameTable) recordNames(old, now serviceNames) {
	if slices.ContainsFunc(old.spellings, func(s string) bool { return old.address != now.address || !slices.Contains(now.spellings, s) }) {
		t.added = nil
	}
	if t.added == nil {
		return
	}
	for _, s := range now.spellings {
		t.added[s] = now.address
	}
}

// allNames returns a new map of all names.
func (t *nameTable) allNames() map[string]Address {
	out := make(map[string]Address, 2*len(t.services))
	for _, n := range t.services {
		for _, s := range n.spellings {
			out[s] = n.address
		}
	}
	return out
}

// wakeBackground makes runBackground check for work.
func (p *Publisher) wakeBackground() {
	p.kickSave.Send()
	p.kickNames.Send()
}

// runBackground does the work that may block, until ctx is canceled. Each service is updated in this order: the
// catalog on disk, Envoy, the pods' port sets, DNS. Names that wait for Envoy's route table do not delay disk
// writes, nor the endpoints that wait for those writes.
func (p *Publisher) runBackground(ctx context.Context) {
	var wg sync.WaitGroup
	wg.Go(func() { p.kickNames.Run(ctx, func() { p.publishNames(ctx) }) })
	wg.Go(func() { p.ports.runPodSync(ctx) })
	wg.Go(func() { p.ports.runMapSync(ctx) })
	wg.Go(func() { p.runExports(ctx) })
	p.kickSave.Run(ctx, p.saveCatalog)
	wg.Wait()
}

// saveCatalog stores the changed entries and then applies the changes that waited for them. If the disk is slow,
// they are applied after saveTimeout anyway.
func (p *Publisher) saveCatalog() {
	p.mu.Lock()
	keys := slices.SortedFunc(maps.Keys(p.dns.unsaved), model.ServiceKey.Compare)
	var entries []projection.Entry
	var gone []model.ServiceKey
	for _, key := range keys {
		delete(p.dns.unsaved, key)
		if e, ok := p.engine.Entry(key); ok {
			entries = append(entries, e)
		} else {
			gone = append(gone, key)
		}
	}
	if len(keys) > 0 {
		p.dns.saving = p.cfg.Now()
	}
	p.mu.Unlock()
	if len(keys) == 0 {
		return
	}
	late := time.AfterFunc(saveTimeout, func() {
		p.log.Error("catalog save is slow; applying changes without waiting for it", "services", len(keys))
		p.mu.Lock()
		defer p.mu.Unlock()
		p.applyPending()
	})
	err := p.cfg.Catalog.Save(entries, gone)
	late.Stop()
	p.applySaved(keys)
	if err == nil {
		return
	}
	p.log.Error("cannot save the catalog", "services", len(keys), "error", err,
		"hint", "routing continues, but a restart would resume from an older state")
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, key := range keys {
		p.dns.markUnsaved(key)
	}
}

// applySaved applies the changes of services whose entries were saved, unless they
// changed again meanwhile.
func (p *Publisher) applySaved(keys []model.ServiceKey) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.dns.saving = time.Time{}
	for _, key := range keys {
		if _, again := p.dns.unsaved[key]; again {
			continue
		}
		if pc := p.pending[key]; pc != nil {
			pc.unsaved = false
		}
	}
	p.applyPending()
}

// publishNames programs the pods' port sets if they changed, waits for the route table, and then publishes the
// names to the mesh DNS. A name may be resolved only when the pods' captures have its TCP ports, and when Envoy has
// its routes. Without a route, the first request would make Envoy request a cluster for that spelling.
func (p *Publisher) publishNames(ctx context.Context) {
	p.mu.Lock()
	t := &p.dns
	// After a restart, the mesh DNS may know more names than the registrar. Publish nothing until the registry is
	// synced, and then publish the full set even if it is empty.
	if !t.dirty || !p.synced {
		p.mu.Unlock()
		return
	}
	p.routes.Update(p.cache.Held()) // at startup, Envoy gets the table as soon as the names are published
	names, publish := t.added, p.cfg.Names.AddNames
	if names == nil {
		names, publish = t.allNames(), p.cfg.Names.SetNames
	}
	t.added = map[string]Address{}
	t.dirty, t.publishing = false, true
	p.mu.Unlock()
	p.ports.flush()
	// At startup, responses to Envoy are held until the names are published, so the names must not wait for Envoy.
	if !p.cfg.Cache.Held() {
		p.awaitRoutes(ctx)
	}
	publish(names)
	p.mu.Lock()
	defer p.mu.Unlock()
	t.publishing = false
	if p.watched > 0 {
		p.notifyWaiters()
	}
}

// routesTimeout limits how long a name waits for Envoy to acknowledge its routes.
const routesTimeout = time.Second

// awaitRoutes waits for a delayed rebuild of the route table, and then until Envoy acknowledges the table.
func (p *Publisher) awaitRoutes(ctx context.Context) {
	p.routes.AwaitRebuild(ctx)
	ctx, cancel := context.WithTimeout(ctx, routesTimeout)
	defer cancel()
	if _, err := p.awaitOnce(ctx, p.routes.Keys(), currentSubscribers); err != nil {
		p.log.Debug("names are published before Envoy has their routes", "error", err)
	}
}
