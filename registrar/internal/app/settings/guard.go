package settings

import (
	"context"
	"log/slog"
	"time"

	bolt "go.etcd.io/bbolt"
	clientgo "k8s.io/client-go/kubernetes"

	"github.com/portolan-mesh/portolan/registrar/internal/host/state"
	"github.com/portolan-mesh/portolan/registrar/internal/identity/kubernetes"
)

// The bucket in state.db, and its only key.
const (
	bucket    = "settings"
	recordKey = "fixed"
)

// A process without a record on its node asks for the cluster's record this many times, because the first requests on a
// new node often fail.
const (
	readAttempts = 3
	readInterval = time.Second
)

// Guard decides which settings a process runs with.
type Guard struct {
	// Allow accepts every change.
	Allow bool
	// Client reads the signer's record in Namespace. It is nil if the mesh has no signer.
	Client    clientgo.Interface
	Namespace string
	Log       *slog.Logger
}

// Decide compares the settings with the cluster's record.
func (g Guard) Decide(ctx context.Context, wanted Fixed) Decision {
	decision, _ := g.compare(ctx, wanted, Fixed{})
	return decision
}

// DecideOnNode also compares the settings with the record in db, and then updates that record. The record counts only
// if the node has mesh pods. Otherwise nothing depends on it, as after an uninstallation or a mistyped first range.
func (g Guard) DecideOnNode(ctx context.Context, wanted Fixed, db *bolt.DB, hasPods bool) Decision {
	var stored []Fixed
	records, err := state.OpenRecords[Fixed](db, bucket, g.Log)
	if err == nil {
		stored, err = records.Load(func(string, Fixed) error { return nil })
	}
	var node Fixed
	switch {
	case len(stored) > 0 && stored[0] == wanted:
		return Decision{InForce: wanted} // an ordinary restart does not wait for the API server
	case hasPods && len(stored) > 0:
		node = stored[0]
	case hasPods:
		// The stored state of releases up to v0.3.0 has no ranges, so the signer may have recorded other ranges than these pods use.
		node = Fixed{VIP4: wanted.VIP4, VIP6: wanted.VIP6}
	}
	decision, isCompared := g.compare(ctx, wanted, node)
	if err == nil && (isCompared || hasPods) { // otherwise the next start must compare the settings
		err = records.Save(map[string]Fixed{recordKey: decision.InForce})
	}
	if err != nil { // a registrar must be able to start on a full disk
		g.Log.Warn("cannot record the mesh's domains and ranges", "error", err)
	}
	return decision
}

// compare returns the decision, and false if it is made without the cluster's record because that cannot be read.
func (g Guard) compare(ctx context.Context, wanted, node Fixed) (decision Decision, isCompared bool) {
	if g.Allow {
		return Decision{InForce: wanted}, true
	}
	cluster, err := g.readCluster(ctx, wanted)
	for attempt := 1; err != nil && node == (Fixed{}) && attempt < readAttempts; attempt++ {
		select {
		case <-ctx.Done():
		case <-time.After(readInterval):
			cluster, err = g.readCluster(ctx, wanted)
		}
	}
	if err != nil {
		g.Log.Warn("cannot compare the mesh's domains and ranges with the cluster's", "error", err)
	}
	decision = decide(wanted, node, cluster)
	if !decision.Refusal.IsZero() {
		g.Log.Error("changed settings are refused", "error", decision.Refusal.String())
	}
	return decision, err == nil
}

// readCluster returns what the signer has recorded.
func (g Guard) readCluster(ctx context.Context, wanted Fixed) (Fixed, error) {
	if g.Client == nil {
		return Fixed{}, nil
	}
	published, err := kubernetes.ReadSettings(ctx, g.Client, g.Namespace)
	cluster := Fixed{TrustDomain: published.TrustDomain, VIP4: normalizeRange(published.VIP4), VIP6: normalizeRange(published.VIP6)}
	if wanted.Domain == wanted.TrustDomain { // otherwise the roots say nothing about the mesh domain
		cluster.Domain = cluster.TrustDomain
	}
	return cluster, err
}
