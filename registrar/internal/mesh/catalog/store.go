// Package catalog stores the projection's entries in state.db: service addresses, last known ports, identities
// and unfinished steps. They keep names, addresses and resource bytes stable across restarts.
//
// The publisher saves entries, and the daemon loads them once at startup. Nothing else uses the bucket.
package catalog

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"

	bolt "go.etcd.io/bbolt"

	"github.com/portolan-mesh/portolan/registrar/internal/host/state"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/projection"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// bucketServices is this package's bucket in state.db. It maps namespace/name to projection.Entry.
const bucketServices = "services"

// Store implements publisher.Catalog. It is safe for concurrent use.
type Store struct {
	records     *state.Records[projection.Entry]
	trustDomain string
	log         *slog.Logger
}

// Open creates the bucket if it is missing. trustDomain is this mesh's trust domain.
func Open(db *bolt.DB, trustDomain string, log *slog.Logger) (*Store, error) {
	records, err := state.OpenRecords[projection.Entry](db, bucketServices, log)
	if err != nil {
		return nil, err
	}
	return &Store{records: records, trustDomain: trustDomain, log: log}, nil
}

// Save stores entries and deletes the services in gone, in one transaction.
func (s *Store) Save(entries []projection.Entry, gone []model.ServiceKey) error {
	set := make(map[string]projection.Entry, len(entries))
	for _, e := range entries {
		set[e.Service.String()] = e
	}
	keys := make([]string, 0, len(gone))
	for _, key := range gone {
		keys = append(keys, key.String())
	}
	return s.records.Save(set, keys...)
}

// Load returns the saved entries, ordered by key. Entries that are unreadable, or for which usable returns an
// error, are set aside. An entry with an identity from another trust domain was left by an earlier mesh and is
// dropped. It is recreated when a pod of this mesh serves the service.
func (s *Store) Load(usable func(projection.Entry) error) ([]projection.Entry, error) {
	entries, err := s.records.Load(func(key string, e projection.Entry) error {
		if e.Service.String() != key {
			return fmt.Errorf("it belongs to service %s", e.Service)
		}
		return usable(e)
	})
	if err != nil {
		return nil, err
	}
	var former []model.ServiceKey
	entries = slices.DeleteFunc(entries, func(e projection.Entry) bool {
		if !s.hasForeignIdentity(e) {
			return false
		}
		former = append(former, e.Service)
		return true
	})
	if len(former) == 0 {
		return entries, nil
	}
	s.log.Warn("dropped saved services from another trust domain", "services", len(former), "trust_domain", s.trustDomain)
	return entries, s.Save(nil, former)
}

// hasForeignIdentity reports whether an identity of the entry belongs to another trust domain.
func (s *Store) hasForeignIdentity(e projection.Entry) bool {
	return slices.ContainsFunc(e.Accounts, func(account string) bool {
		return !strings.HasPrefix(account, "spiffe://"+s.trustDomain+"/")
	})
}
