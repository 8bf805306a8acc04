package embedded

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"syscall"
	"time"

	"go.etcd.io/bbolt"
	bbolterrors "go.etcd.io/bbolt/errors"
	"google.golang.org/protobuf/proto"

	"github.com/portolan-mesh/portolan/registrar/internal/mesh/registry"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	// defaultBatchDelay is how long a change waits so that others can share its disk write.
	defaultBatchDelay = 20 * time.Millisecond
	// minRetryDelay and maxRetryDelay limit the backoff after a failed write.
	minRetryDelay = time.Second
	maxRetryDelay = 30 * time.Second
)

// Options configures a Backend.
type Options struct {
	// DB is the state file, which the backend does not close. The backend owns Bucket and Bucket+".corrupt".
	DB *bbolt.DB
	// Bucket is the bucket's name; empty is DefaultBucket.
	Bucket string
	// TrustDomain is this mesh's trust domain. Stored records from any other trust domain are dropped.
	TrustDomain string
	// Linger is how long a change waits so that others can share its disk write, and therefore how much a crash can
	// lose. The default is 20 ms.
	Linger time.Duration
	// MeshName returns a service's mesh name for the stored record, from the projection.
	MeshName func(model.ServiceKey) string
	// Log receives errors that cannot be returned to a caller.
	Log *slog.Logger
}

// Backend implements registry.Backend. It is safe for concurrent use.
type Backend struct {
	db         *bbolt.DB
	bucket     string
	batchDelay time.Duration
	meshName   func(model.ServiceKey) string
	log        *slog.Logger
	table      *registry.Table

	// wake has a token when something is unsaved.
	wake chan struct{}
	// closed is closed by Close; the writer then exits and closes done.
	closed, done chan struct{}
	closing      sync.Once
	closeErr     error // result of Close; written within closing

	// saving is held during a write to disk, and locked before mu. Whoever holds
	// it knows that no write is in progress.
	saving sync.Mutex

	mu sync.Mutex // guards the fields below, and keeps unsaved consistent with table
	// unsaved are the changes that are not in the file yet: the stored form of a
	// record, or nil for a deleted one.
	unsaved  map[string][]byte
	stats    Stats
	writeErr error // error of the last write; nil if it succeeded
	isClosed bool
}

var _ registry.Backend = (*Backend)(nil)

// Stats are numbers for metrics and status.
type Stats struct {
	// Records is the number of records.
	Records int
	// Unsaved is the number of records and withdrawals that are not in the file yet.
	Unsaved int
	// FailedWrites is the number of failed writes since the start.
	FailedWrites uint64
	// Corrupt is the number of records that could not be read at the start.
	Corrupt int
}

// Open reads the stored records and starts the writer; Close stops it. Open writes nothing except to move
// unreadable records aside, so a registrar can start even with a full disk. An error means that the file cannot be
// read at all.
func Open(o Options) (*Backend, error) {
	b := newBackend(o)
	if err := b.loadRecords(o.TrustDomain); err != nil {
		return nil, fmt.Errorf("read endpoints from %s: %w", b.db.Path(), err)
	}
	go b.runWriter()
	return b, nil
}

func newBackend(o Options) *Backend {
	return &Backend{
		db: o.DB, meshName: o.MeshName, log: o.Log,
		bucket: cmp.Or(o.Bucket, DefaultBucket), batchDelay: cmp.Or(o.Linger, defaultBatchDelay),
		table:  registry.NewTable(),
		wake:   make(chan struct{}, 1),
		closed: make(chan struct{}), done: make(chan struct{}),
		unsaved: make(map[string][]byte),
	}
}

// AwaitStored returns immediately, because no other node reads these records.
func (b *Backend) AwaitStored(context.Context, string) error { return nil }

// Publish implements registry.Backend.
func (b *Backend) Publish(ctx context.Context, ep model.Endpoint) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	se, err := registry.ToProto(ep, b.meshName(ep.Service))
	if err != nil {
		return err
	}
	stored, err := proto.MarshalOptions{Deterministic: true}.Marshal(se)
	if err != nil {
		return fmt.Errorf("record %q: %w", ep.UID, err)
	}
	return b.applyChange(ep.UID, ep.Generation, stored, func() error { return b.table.Upsert(ep) })
}

// Withdraw implements registry.Backend.
func (b *Backend) Withdraw(ctx context.Context, uid string, generation uint64) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	return b.applyChange(uid, generation, nil, func() error { return b.table.Delete(uid, generation) })
}

// applyChange makes one change in memory and queues it for the disk. Both happen under one lock, so that the last
// change to a record is also the change that is stored.
func (b *Backend) applyChange(uid string, generation uint64, stored []byte, apply func() error) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.isClosed {
		return registry.ErrClosed
	}
	if err := apply(); err != nil {
		return fmt.Errorf("record %q generation %d: %w", uid, generation, err)
	}
	b.unsaved[uid] = stored
	b.wakeWriter()
	return nil
}

// wakeWriter wakes the writer.
func (b *Backend) wakeWriter() {
	select {
	case b.wake <- struct{}{}:
	default:
	}
}

// Watch implements registry.Backend.
func (b *Backend) Watch(ctx context.Context, sink func(registry.Event)) error {
	inner, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	done := make(chan struct{})
	defer close(done)
	go func() {
		select {
		case <-b.closed:
			cancel(registry.ErrClosed)
		case <-done:
		}
	}()
	err := b.table.Watch(inner, sink)
	if ctx.Err() == nil && errors.Is(context.Cause(inner), registry.ErrClosed) {
		return registry.ErrClosed
	}
	return err
}

// Retain implements registry.Backend; every record belongs to this machine.
func (b *Backend) Retain(ctx context.Context, uids []string) error {
	keep := make(map[string]struct{}, len(uids))
	for _, uid := range uids {
		keep[uid] = struct{}{}
	}
	for _, ep := range b.Snapshot() {
		if _, ok := keep[ep.UID]; ok {
			continue
		}
		if err := b.Withdraw(ctx, ep.UID, ep.Generation); err == nil {
			b.log.Warn("withdrawing the endpoint of a pod that is not attached", "uid", ep.UID, "pod", ep.PodName)
		} else if !errors.Is(err, registry.ErrStale) {
			return err
		}
	}
	return nil
}

// Flush writes all unsaved changes to disk. When it returns nil, everything
// published or withdrawn before the call is in the file.
func (b *Backend) Flush() error { return b.saveChanges() }

// Snapshot returns copies of all records, ordered by UID.
func (b *Backend) Snapshot() []model.Endpoint { return b.table.Snapshot() }

// Stats returns the current counts.
func (b *Backend) Stats() Stats {
	b.mu.Lock()
	defer b.mu.Unlock()
	s := b.stats
	s.Records, s.Unsaved = b.table.Len(), len(b.unsaved)
	return s
}

// Health returns why the last write failed, including the path and the fix, or nil if it succeeded. Records are
// served in either case.
func (b *Backend) Health() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.writeErr == nil {
		return nil
	}
	err := fmt.Errorf("%d endpoints are in memory only and cannot be stored in %s: %w", len(b.unsaved), b.db.Path(), b.writeErr)
	switch {
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		return fmt.Errorf("%w; %w", err, model.Fix("free space on its file system"))
	case errors.Is(err, syscall.EROFS), errors.Is(err, bbolterrors.ErrDatabaseReadOnly):
		return fmt.Errorf("%w; %w", err, model.Fix("make its file system writable"))
	}
	return err
}

// Close stops every watch and the writer, and saves all changes. It returns an error if they could not be saved.
// Later calls return the same result.
func (b *Backend) Close() error {
	b.closing.Do(func() {
		b.mu.Lock()
		b.isClosed = true
		b.mu.Unlock()
		close(b.closed)
		<-b.done
		if b.saveChanges() != nil {
			b.closeErr = b.Health()
		}
	})
	return b.closeErr
}
