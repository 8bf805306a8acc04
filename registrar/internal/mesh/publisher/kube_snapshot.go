package publisher

import (
	"context"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
)

// KubeStore persists the Services, slices and labeled namespaces. Its methods may block on the disk.
type KubeStore interface {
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

// kubeSnapshot is the state of the KubeStore.
type kubeSnapshot struct {
	// exists is set if the engine started from a snapshot, and due once fallBackToSnapshot has decided to use it.
	exists, due bool
	// obsolete is set if the store must be cleared before the next save.
	obsolete bool
	// saved is set if the store has a snapshot, whose namespaces are in labeled.
	saved   bool
	labeled []string
	// failing is set if the last save failed.
	failing bool
}

func (k *kubeServices) loadSnapshot() error {
	if k.cfg.Store == nil {
		return nil
	}
	s, err := k.cfg.Store.Load()
	if s == nil || err != nil {
		return err
	}
	k.engine.Apply(s.Batch)
	k.engine.TakeUnsaved()
	k.engine.SetLabeled(s.Labeled)
	k.labeled = s.Labeled
	k.snapshot = kubeSnapshot{exists: true, saved: true, labeled: s.Labeled}
	return nil
}

// fallBackToSnapshot makes the snapshot count as complete once the API server has failed for ListTimeout. A list that
// is merely slow is awaited, because the snapshot can be days old, and its ClusterIPs may belong to other Services by
// now. If only the namespaces are missing, the snapshot provides their labels.
func (k *kubeServices) fallBackToSnapshot(ctx context.Context) {
	for done := false; !done; {
		select {
		case <-ctx.Done():
			return
		case <-time.After(k.cfg.ListTimeout):
		}
		k.update(func() {
			k.snapshot.due = k.cfg.Source.Health() != nil || k.watch.isListed()
			done = k.snapshot.due || !k.snapshot.exists
		})
	}
}

// runSaves saves the changes until ctx is canceled, and once more before it returns.
func (k *kubeServices) runSaves(ctx context.Context) {
	defer k.saveSnapshot()
	k.kickSave.Run(ctx, func() {
		if k.saveSnapshot() {
			select {
			case <-ctx.Done():
			case <-time.After(snapshotInterval):
			}
		}
	})
}

// saveSnapshot brings the store up to date, and reports whether it had to write.
func (k *kubeServices) saveSnapshot() bool {
	k.mu.Lock()
	before := k.snapshot
	k.snapshot.obsolete = false
	changes := services.Snapshot{Labeled: k.labeled}
	// A partial list must not become a snapshot.
	save := before.exists || k.watch.isListed() && k.labeledKnown
	if save {
		changes.Batch = k.engine.TakeUnsaved()
		save = !changes.IsEmpty() || !before.saved || !slices.Equal(before.labeled, k.labeled)
	}
	k.mu.Unlock()
	if !save && !before.obsolete {
		return false
	}
	var err error
	if before.obsolete {
		err = k.cfg.Store.Clear()
	}
	if save && err == nil {
		err = k.cfg.Store.Save(changes)
	}
	if err != nil && !before.failing {
		k.log.Error("cannot save the Kubernetes Services", "error", err,
			"hint", "routing continues, but a restart without the API server would use an older state")
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.snapshot.failing = err != nil
	switch {
	case k.snapshot.obsolete: // the watch has stopped meanwhile
	case err != nil:
		k.snapshot.obsolete = before.obsolete
		k.engine.MarkUnsaved(changes.Batch)
	default:
		k.snapshot.saved, k.snapshot.labeled = save, changes.Labeled
	}
	return true
}
