package kube

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/sleep"
)

// Store persists the Services, slices and labeled namespaces. Its methods may block on the disk.
type Store interface {
	// Load returns the snapshot, or nil if there is none.
	Load() (*services.Snapshot, error)
	// Save applies changes to the snapshot.
	Save(changes services.Snapshot) error
	// Clear deletes the snapshot.
	Clear() error
}

// snapshotInterval is the minimum time between two saves. Every node sees every change of a slice, and would
// otherwise sync its disk for each of them.
const snapshotInterval = time.Second

// snapshotState is the state of the Store.
type snapshotState struct {
	// exists is set if the engine started from a snapshot, and due once fallBackToSnapshot has decided to use it.
	exists, due bool
	// obsolete is set if the store must be cleared before the next save.
	obsolete bool
	// saved is set if the store has a snapshot, whose namespaces are in labeled and httpPorts.
	saved     bool
	labeled   []string
	httpPorts map[string]string
	// failing is set if the last save failed.
	failing bool
}

func (p *Publisher) loadSnapshot() error {
	if p.cfg.Store == nil {
		return nil
	}
	s, err := p.cfg.Store.Load()
	if s == nil || err != nil {
		return err
	}
	p.engine.Apply(s.Batch)
	p.engine.TakeUnsaved()
	p.engine.RememberStoredPods()
	p.engine.SetLabeled(s.Labeled)
	p.engine.SetHTTPPorts(s.HTTPPorts)
	p.labeled, p.httpPorts = s.Labeled, s.HTTPPorts
	p.snapshot = snapshotState{exists: true, saved: true, labeled: s.Labeled, httpPorts: s.HTTPPorts}
	return nil
}

// fallBackToSnapshot makes the snapshot count as complete once the API server has failed for ListTimeout. A list that
// is merely slow is awaited, because the snapshot can be days old, and its ClusterIPs may belong to other Services by
// now. If only the namespaces are missing, the snapshot provides their labels.
func (p *Publisher) fallBackToSnapshot(ctx context.Context) {
	for done := false; !done; {
		if !sleep.For(ctx, p.cfg.ListTimeout) {
			return
		}
		p.update(func() {
			p.snapshot.due = p.cfg.Source.Health() != nil || p.watch.isListed()
			done = p.snapshot.due || !p.snapshot.exists
		})
	}
}

// runSaves saves the changes until ctx is canceled, and once more before it returns.
func (p *Publisher) runSaves(ctx context.Context) {
	defer p.saveSnapshot()
	p.kickSave.Run(ctx, func() {
		if p.saveSnapshot() {
			sleep.For(ctx, snapshotInterval)
		}
	})
}

// saveSnapshot brings the store up to date, and reports whether it had to write.
func (p *Publisher) saveSnapshot() bool {
	p.mu.Lock()
	before := p.snapshot
	p.snapshot.obsolete = false
	changes := services.Snapshot{Labeled: p.labeled, HTTPPorts: p.httpPorts}
	// A partial list must not become a snapshot.
	save := before.exists || p.watch.isListed() && p.labeledKnown
	if save {
		changes.Batch = p.engine.TakeUnsaved()
		save = !changes.IsEmpty() || !before.saved || !slices.Equal(before.labeled, p.labeled) || !maps.Equal(before.httpPorts, p.httpPorts)
	}
	p.mu.Unlock()
	if !save && !before.obsolete {
		return false
	}
	var err error
	if before.obsolete {
		err = p.cfg.Store.Clear()
	}
	if save && err == nil {
		err = p.cfg.Store.Save(changes)
	}
	if err != nil && !before.failing {
		p.log.Error("cannot save the Kubernetes Services", "error", err,
			"hint", "routing continues, but a restart without the API server would use an older state")
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.snapshot.failing = err != nil
	switch {
	case p.snapshot.obsolete: // the watch has stopped meanwhile
	case err != nil:
		p.snapshot.obsolete = before.obsolete
		p.engine.MarkUnsaved(changes.Batch)
	default:
		p.snapshot.saved, p.snapshot.labeled, p.snapshot.httpPorts = save, changes.Labeled, changes.HTTPPorts
	}
	return true
}
