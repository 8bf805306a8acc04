package state

import (
	"fmt"
	"log/slog"

	"go.etcd.io/bbolt"
)

// LazyRecords is like Records, but its bucket exists only from the first Save until Clear. A feature that is not in use
// therefore writes nothing. It is not safe for concurrent use.
type LazyRecords[T any] struct {
	db     *bbolt.DB
	bucket string
	log    *slog.Logger
}

// NewLazyRecords returns a LazyRecords. It does no I/O.
func NewLazyRecords[T any](db *bbolt.DB, bucket string, log *slog.Logger) LazyRecords[T] {
	return LazyRecords[T]{db: db, bucket: bucket, log: log}
}

// Load is like Records.Load. It returns no values if the bucket does not exist.
func (l LazyRecords[T]) Load(usable func(key string, v T) error) ([]T, error) {
	if found, err := HasBucket(l.db, l.bucket); err != nil || !found {
		return nil, err
	}
	records, err := OpenRecords[T](l.db, l.bucket, l.log)
	if err != nil {
		return nil, err
	}
	return records.Load(usable)
}

// Save is like Records.Save. It first creates the bucket in a separate transaction, so a failure can leave it empty.
func (l LazyRecords[T]) Save(set map[string]T, gone ...string) error {
	records, err := OpenRecords[T](l.db, l.bucket, l.log)
	if err != nil {
		return err
	}
	return records.Save(set, gone...)
}

// Clear deletes the bucket, if it exists.
func (l LazyRecords[T]) Clear() error {
	if found, err := HasBucket(l.db, l.bucket); err != nil || !found {
		return err
	}
	if err := l.db.Update(func(tx *bbolt.Tx) error { return tx.DeleteBucket([]byte(l.bucket)) }); err != nil {
		return fmt.Errorf("delete bucket %s from %s: %w", l.bucket, l.db.Path(), err)
	}
	return nil
}
