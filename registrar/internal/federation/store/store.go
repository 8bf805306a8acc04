// Package store keeps the objects from peers in state.db, as they were received. Names and endpoints are
// derived from them at each start and after each policy change.
package store

import (
	"bytes"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"

	"go.etcd.io/bbolt"

	"github.com/portolan-mesh/portolan/registrar/internal/host/state"
)

const bucket = "imports"

// record is an object on disk.
type record struct {
	Peer   string
	ID     string
	Object []byte
}

// recordKey is unambiguous, since the name of a peer is a DNS label.
func recordKey(peer, id string) string { return peer + "/" + id }

// Store holds objects by peer and resource ID, in memory and on disk. It is safe for concurrent use.
type Store struct {
	records *state.Records[record]

	mu    sync.Mutex
	peers map[string]map[string][]byte
}

// Open loads the stored objects. An unreadable object is set aside, and its peer will resend it.
func Open(db *bbolt.DB, log *slog.Logger) (*Store, error) {
	records, err := state.OpenRecords[record](db, bucket, log)
	if err != nil {
		return nil, err
	}
	list, err := records.Load(func(k string, r record) error {
		if k != recordKey(r.Peer, r.ID) {
			return fmt.Errorf("it claims to be %s of %s", r.ID, r.Peer)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	s := &Store{records: records, peers: map[string]map[string][]byte{}}
	for _, r := range list {
		s.setInMemory(r.Peer, r.ID, r.Object)
	}
	return s, nil
}

// Save stores a peer's objects and deletes the entries that are nil, in one transaction. Once it returns nil,
// the change survives a power failure. Unchanged objects are not written.
func (s *Store) Save(peer string, objects map[string][]byte) error {
	set, gone := map[string]record{}, []string{}
	s.mu.Lock()
	for id, object := range objects {
		old, exists := s.peers[peer][id]
		switch {
		case object == nil && exists:
			gone = append(gone, recordKey(peer, id))
		case object != nil && (!exists || !bytes.Equal(old, object)):
			set[recordKey(peer, id)] = record{Peer: peer, ID: id, Object: object}
		}
	}
	s.mu.Unlock()
	if len(set)+len(gone) == 0 {
		return nil
	}
	if err := s.records.Save(set, gone...); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, object := range objects {
		s.setInMemory(peer, id, object)
	}
	return nil
}

// setInMemory updates the in-memory copy. A nil object deletes the entry.
func (s *Store) setInMemory(peer, id string, object []byte) {
	if object == nil {
		delete(s.peers[peer], id)
		if len(s.peers[peer]) == 0 {
			delete(s.peers, peer)
		}
		return
	}
	if s.peers[peer] == nil {
		s.peers[peer] = map[string][]byte{}
	}
	s.peers[peer][id] = object
}

// Get returns an object, or nil.
func (s *Store) Get(peer, id string) []byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.peers[peer][id]
}

// IDs returns the keys of a peer's objects, sorted.
func (s *Store) IDs(peer string) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Sorted(maps.Keys(s.peers[peer]))
}

// Peers returns the sorted names of the peers that have objects.
func (s *Store) Peers() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Sorted(maps.Keys(s.peers))
}
