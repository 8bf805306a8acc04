package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.etcd.io/bbolt"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/util/workqueue"

	"github.com/portolan-mesh/portolan/registrar/internal/mesh/registry"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/registry/embedded"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	// bucket holds the saved records in state.db.
	bucket = "kubernetes.endpoints"
	// batchDelay is how long changes are batched, and so how much of other nodes' changes a crash can lose. The
	// snapshot is read only if the API server is unavailable at the next start.
	batchDelay = 2 * time.Second
	// defaultListTimeout is how long startup waits for a complete list before it serves the snapshot.
	defaultListTimeout = 5 * time.Second
	// writers is the number of records that are written concurrently.
	writers = 8
	// minRetryDelay and maxRetryDelay limit the backoff after a failed write.
	minRetryDelay = 100 * time.Millisecond
	maxRetryDelay = 30 * time.Second
	// refusedRetryDelay is how long to wait before retrying a record that the API server refused.
	refusedRetryDelay = 5 * time.Minute
)

// Options configures a Backend.
type Options struct {
	// Config holds the address of the API server and the registrar's credentials.
	Config *rest.Config
	// Node is the name of this node; every published record must belong to it.
	Node string
	// TrustDomain is this mesh's trust domain. Records from any other trust domain are ignored.
	TrustDomain string
	// ServiceRanges are the VIP ranges. A record with an address inside them is ignored.
	ServiceRanges model.Ranges
	// DB is the state file, which the backend does not close. The backend owns the buckets with the prefix
	// "kubernetes.".
	DB *bbolt.DB
	// MeshName returns a service's mesh name, which is stored in the object for display.
	MeshName func(model.ServiceKey) string
	// ListTimeout is how long startup waits for the API server before serving the snapshot. The default is five
	// seconds.
	ListTimeout time.Duration
	// Leaving reports whether the mesh is being removed from the cluster, in which case objects and permissions are
	// expected to disappear. It must not make an API request. If it is nil, the mesh is never being removed.
	Leaving func() bool
	// Log receives errors that cannot be returned to a caller.
	Log *slog.Logger
	// Metrics registers the metrics; nil registers none.
	Metrics prometheus.Registerer
}

// Backend implements registry.Backend. It is safe for concurrent use.
type Backend struct {
	node        string
	host        string // the API server's address, for messages
	trustDomain string // the mesh's
	services    model.Ranges
	meshName    func(model.ServiceKey) string
	log         *slog.Logger
	isLeaving   func() bool // may be nil
	// refusedRetryDelay equals the constant with the same name, except in tests.
	refusedRetryDelay time.Duration
	client            *client
	metrics           metrics
	// local holds and persists the records of all nodes.
	local    *embedded.Backend
	snapshot snapshot
	// queue holds the keys of this node's objects that may differ from their desired state.
	queue workqueue.TypedRateLimitingInterface[types.NamespacedName]
	// ready is closed when there is a complete list or a snapshot to serve.
	ready chan struct{}
	// stop cancels the goroutines, and running waits for them.
	stop    context.CancelFunc
	running sync.WaitGroup
	closing sync.Once
	closed  chan struct{}

	mu sync.Mutex // guards the fields below; acquired before any lock in local
	// own holds this node's objects, both existing and desired.
	own map[types.NamespacedName]*ownObject
	// keys maps a UID to its object in own.
	keys map[string]types.NamespacedName
	// attached are the UIDs that were passed to Retain and not published yet;
	// nil before Retain.
	attached map[string]struct{}
	// written is closed and replaced when the API server has responded to a write of one of them.
	written chan struct{}
	// objects of other nodes.
	foreign foreignObjects
	link    link
	// removalLogged is set once the removal of the mesh has been logged.
	removalLogged bool
}

var _ registry.Backend = (*Backend)(nil)

// Open loads the snapshot and starts reading from and writing to the API server, until Close. An unreachable API
// server is not an error here, but is reported by Health.
func Open(o Options) (*Backend, error) {
	b, err := newBackend(o)
	if err != nil {
		return nil, err
	}
	ctx, stop := context.WithCancel(context.Background())
	b.stop = stop
	b.running.Go(func() { b.runReader(ctx) })
	for range writers {
		b.running.Go(func() { b.runWriter(ctx) })
	}
	timeout := o.ListTimeout
	if timeout == 0 {
		timeout = defaultListTimeout
	}
	b.running.Go(func() { b.awaitList(ctx, timeout) })
	return b, nil
}

// checkLeaving reports whether the mesh is being removed from the cluster, and logs it once.
// The caller holds mu.
func (b *Backend) checkLeaving() bool {
	if b.isLeaving == nil || !b.isLeaving() {
		b.removalLogged = false
		return false
	}
	if !b.removalLogged {
		b.removalLogged = true
		b.log.Info("the mesh is being removed from the cluster; not restoring ServiceEndpoints")
	}
	return true
}

func newBackend(o Options) (*Backend, error) {
	b := &Backend{
		node: o.Node, host: o.Config.Host, trustDomain: o.TrustDomain, services: o.ServiceRanges, meshName: o.MeshName, log: o.Log, isLeaving: o.Leaving, metrics: newMetrics(),
		snapshot: snapshot{db: o.DB}, refusedRetryDelay: refusedRetryDelay,
		ready: make(chan struct{}), closed: make(chan struct{}), written: make(chan struct{}),
		own: make(map[types.NamespacedName]*ownObject), keys: make(map[string]types.NamespacedName),
		foreign: newForeignObjects(),
		link:    link{since: time.Now(), err: errors.New("no response yet")},
	}
	var err error
	if b.client, err = newClient(o.Config); err != nil {
		return nil, err
	}
	if b.link.saved, err = b.snapshot.isComplete(); err != nil {
		return nil, err
	}
	b.local, err = embedded.Open(embedded.Options{
		DB: o.DB, Bucket: bucket, TrustDomain: o.TrustDomain, Linger: batchDelay, MeshName: o.MeshName, Log: o.Log,
	})
	if err != nil {
		return nil, err
	}
	b.queue = workqueue.NewTypedRateLimitingQueue(workqueue.NewTypedItemExponentialFailureRateLimiter[types.NamespacedName](minRetryDelay, maxRetryDelay))
	if err := b.registerMetrics(o.Metrics); err != nil {
		return nil, errors.Join(err, b.local.Close())
	}
	return b, nil
}

// awaitList serves the snapshot, if there is one, when no complete list arrives in time.
func (b *Backend) awaitList(ctx context.Context, timeout time.Duration) {
	select {
	case <-ctx.Done():
		return
	case <-b.ready:
		return
	case <-time.After(timeout):
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case b.link.listed:
	case b.link.saved:
		b.log.Warn("no endpoint list from the Kubernetes API; serving a possibly stale snapshot",
			"server", b.host, "endpoints", b.local.Stats().Records, "error", b.link.err)
		b.serveNow()
	default:
		b.log.Error("no endpoint list or snapshot; nothing is served until the API server responds",
			"server", b.host, "error", b.link.err)
	}
}

// serveNow starts the watches.
func (b *Backend) serveNow() {
	if !b.link.serving {
		b.link.serving = true
		close(b.ready)
	}
}

// Publish implements registry.Backend. The record must belong to this node.
func (b *Backend) Publish(ctx context.Context, ep model.Endpoint) error {
	if ep.Node != b.node {
		return fmt.Errorf("record %q belongs to node %q; this registrar publishes only records of node %q", ep.UID, ep.Node, b.node)
	}
	if _, err := objectOf(ep, b.meshName(ep.Service)); err != nil {
		return err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if err := b.local.Publish(ctx, ep); err != nil {
		return err
	}
	b.setDesired(ep.Clone())
	return nil
}

// Withdraw implements registry.Backend.
func (b *Backend) Withdraw(ctx context.Context, uid string, generation uint64) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if err := b.local.Withdraw(ctx, uid, generation); err != nil {
		return err
	}
	delete(b.attached, uid)
	if key, ok := b.keys[uid]; ok {
		b.markForDeletion(key)
	}
	return nil
}

// Retain implements registry.Backend. Objects of this node whose UID is not in uids are deleted from the API
// server, now or once it is reachable.
func (b *Backend) Retain(ctx context.Context, uids []string) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.attached = make(map[string]struct{}, len(uids))
	for _, uid := range uids {
		b.attached[uid] = struct{}{}
	}
	for key, o := range b.own {
		if b.isOrphan(o) {
			b.deleteOrphan(key, o) //nolint:contextcheck // the local table is updated even if the caller's context is canceled
		}
	}
	for _, ep := range b.local.Snapshot() {
		if _, published := b.keys[ep.UID]; published || ep.Node != b.node {
			continue
		}
		if _, ok := b.attached[ep.UID]; ok {
			continue
		}
		if err := b.local.Withdraw(ctx, ep.UID, ep.Generation); err != nil {
			return err
		}
	}
	return nil
}

// Watch implements registry.Backend. It delivers nothing until there is a complete
// list or a snapshot.
func (b *Backend) Watch(ctx context.Context, sink func(registry.Event)) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-b.closed:
		return registry.ErrClosed
	case <-b.ready:
	}
	return b.local.Watch(ctx, sink)
}

// Snapshot returns copies of all records, ordered by UID.
func (b *Backend) Snapshot() []model.Endpoint { return b.local.Snapshot() }

// Stats returns the local table's counts.
func (b *Backend) Stats() embedded.Stats { return b.local.Stats() }

// Health returns an error that describes the problem and its fix, or nil if this node and the API server are in
// sync. Records are served in either case.
func (b *Backend) Health() error {
	return errors.Join(b.currentCondition().healthError(b.host), b.local.Health())
}

// Close stops every watch, the reader and the writers, and saves the local table. Records that did not reach the
// API server are published again at the next start. It returns an error if the table could not be saved. Later
// calls return the same result.
func (b *Backend) Close() error {
	b.closing.Do(func() {
		close(b.closed)
		b.stop()
		b.queue.ShutDown()
		b.running.Wait()
		b.client.close()
	})
	return b.local.Close()
}
