package state

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"

	"go.etcd.io/bbolt"
)

// unreadableSuffix names the bucket that keeps what could not be used.
const unreadableSuffix = ".unreadable"

// Records stores values of one type as JSON in one bucket of state.db. Each
// bucket belongs to one package. It is safe for concurrent use.
type Records[T any] struct {
	db     *bbolt.DB
	bucket string
	log    *slog.Logger
	lost   atomic.Bool
}

// HasBucket reports whether a bucket exists. It fails only if db is closed.
func HasBucket(db *bbolt.DB, bucket string) (found bool, err error) {
	err = db.View(func(tx *bbolt.Tx) error {
		found = tx.Bucket([]byte(bucket)) != nil
		return nil
	})
	if err != nil {
		return false, fmt.Errorf("read %s: %w", db.Path(), err)
	}
	return found, nil
}

// OpenRecords creates the bucket if it is missing.
func OpenRecords[T any](db *bbolt.DB, bucket string, log *slog.Logger) (*Records[T], error) {
	found, err := HasBucket(db, bucket)
	if err == nil && !found { // avoid the write otherwise, so that a registrar can start on a full disk
		err = db.Update(func(tx *bbolt.Tx) error {
			_, err := tx.CreateBucketIfNotExists([]byte(bucket))
			return err
		})
	}
	if err != nil {
		return nil, fmt.Errorf("create bucket %s in %s: %w", bucket, db.Path(), addHint(db.Path(), err))
	}
	r := &Records[T]{db: db, bucket: bucket, log: log}
	r.lost.Store(!found)
	return r, nil
}

// MayBeIncomplete reports whether values of an earlier process may be missing, because the bucket is new or Load found
// an unusable value.
func (r *Records[T]) MayBeIncomplete() bool { return r.lost.Load() }

// Save stores set and deletes the keys in gone, in one transaction. When it returns
// nil, the change survives a power failure. Concurrent Saves share one write.
func (r *Records[T]) Save(set map[string]T, gone ...string) error {
	encoded := make(map[string][]byte, len(set))
	for key, v := range set {
		b, err := json.Marshal(v)
		if err != nil {
			return fmt.Errorf("encode %s of %s: %w", key, r.bucket, err)
		}
		encoded[key] = b
	}
	err := r.db.Batch(func(tx *bbolt.Tx) error {
		b := tx.Bucket([]byte(r.bucket))
		for _, key := range gone {
			if err := b.Delete([]byte(key)); err != nil {
				return err
			}
		}
		for key, v := range encoded {
			if err := b.Put([]byte(key), v); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("save %s to %s: %w", r.bucket, r.db.Path(), addHint(r.db.Path(), err))
	}
	return nil
}

// Load returns the stored values, ordered by key. usable returns an error for a
// value that cannot be used. Such a value, or an unreadable one, is logged with
// its key and moved to a separate bucket, so that one bad record does not
// affect the others.
func (r *Records[T]) Load(usable func(key string, v T) error) ([]T, error) {
	var out []T
	bad := map[string][]byte{}
	err := r.db.View(func(tx *bbolt.Tx) error {
		return tx.Bucket([]byte(r.bucket)).ForEach(func(k, v []byte) error {
			var value T
			err := json.Unmarshal(v, &value)
			if err == nil {
				err = usable(string(k), value)
			}
			if err != nil {
				r.log.Error("stored record is unusable and set aside", "key", string(k), "bucket", r.bucket+unreadableSuffix, "error", err)
				bad[string(k)] = slices.Clone(v)
				return nil
			}
			out = append(out, value)
			return nil
		})
	})
	if err != nil {
		return nil, fmt.Errorf("load %s from %s: %w", r.bucket, r.db.Path(), err)
	}
	if len(bad) > 0 {
		r.lost.Store(true)
		if err := r.setAside(bad); err != nil { // not fatal: a registrar must start even on a full disk
			r.log.Error("cannot set unusable records aside; retrying at the next start", "bucket", r.bucket, "error", addHint(r.db.Path(), err))
		}
	}
	return out, nil
}

func (r *Records[T]) setAside(bad map[string][]byte) error {
	return r.db.Update(func(tx *bbolt.Tx) error {
		aside, err := tx.CreateBucketIfNotExists([]byte(r.bucket + unreadableSuffix))
		if err != nil {
			return err
		}
		for _, key := range slices.Sorted(maps.Keys(bad)) {
			if err := aside.Put([]byte(key), bad[key]); err != nil {
				return err
			}
			if err := tx.Bucket([]byte(r.bucket)).Delete([]byte(key)); err != nil {
				return err
			}
		}
		return nil
	})
}
