package source

import (
	"errors"
	"fmt"
	"log/slog"

	"go.etcd.io/bbolt"

	"github.com/portolan-mesh/portolan/registrar/internal/host/state"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// The bucket in state.db and its keys. One bucket holds everything, so that each save is one transaction.
const (
	bucket        = "kubernetes.services"
	labeledKey    = "namespaces"
	servicePrefix = "service/"
	slicePrefix   = "slice/"
)

// stored is a value in the bucket. Its key determines which field is used.
type stored struct {
	Service *model.KubeService   `json:",omitempty"`
	Slice   *model.EndpointSlice `json:",omitempty"`
	Labeled []string             `json:",omitempty"`
	// HTTPPorts is stored with Labeled.
	HTTPPorts map[string]string `json:",omitempty"`
}

// Store keeps a snapshot of the Services, slices and labeled namespaces in state.db, for a registrar that starts
// while the API server is down. Its bucket exists only while there is a snapshot. It is not safe for concurrent use.
type Store struct{ records state.LazyRecords[stored] }

// NewStore returns a Store. It does no I/O.
func NewStore(db *bbolt.DB, log *slog.Logger) *Store {
	return &Store{records: state.NewLazyRecords[stored](db, bucket, log)}
}

// Load returns the snapshot, or nil if there is none.
func (s *Store) Load() (*services.Snapshot, error) {
	values, err := s.records.Load(validateStored)
	if err != nil {
		return nil, err
	}
	var out services.Snapshot
	complete := false // stays false without a bucket, or if the first save failed after creating it
	for _, v := range values {
		switch {
		case v.Service != nil:
			out.Services = append(out.Services, *v.Service)
		case v.Slice != nil:
			out.Slices = append(out.Slices, *v.Slice)
		default:
			out.Labeled, out.HTTPPorts, complete = v.Labeled, v.HTTPPorts, true
		}
	}
	if !complete {
		return nil, s.Clear()
	}
	return &out, nil
}

func validateStored(key string, v stored) error {
	want := labeledKey
	switch {
	case v.Service != nil:
		want = servicePrefix + v.Service.Key.String()
		for _, ip := range v.Service.ClusterIPs {
			if !ip.IsValid() {
				return errors.New("it has an empty ClusterIP")
			}
		}
	case v.Slice != nil:
		want = slicePrefix + v.Slice.Key.String()
		for _, ep := range v.Slice.Endpoints {
			if !ep.Address.IsValid() {
				return errors.New("it has an endpoint without an address")
			}
		}
	}
	if key != want {
		return fmt.Errorf("it belongs under the key %s", want)
	}
	return nil
}

// Save applies changes to the snapshot. The first call must contain all Services and slices.
func (s *Store) Save(changes services.Snapshot) error {
	set := map[string]stored{labeledKey: {Labeled: changes.Labeled, HTTPPorts: changes.HTTPPorts}}
	for _, v := range changes.Services {
		set[servicePrefix+v.Key.String()] = stored{Service: &v}
	}
	for _, v := range changes.Slices {
		set[slicePrefix+v.Key.String()] = stored{Slice: &v}
	}
	var deleted []string
	for _, key := range changes.DeletedServices {
		deleted = append(deleted, servicePrefix+key.String())
	}
	for _, key := range changes.DeletedSlices {
		deleted = append(deleted, slicePrefix+key.String())
	}
	return s.records.Save(set, deleted...)
}

// Clear deletes the snapshot.
func (s *Store) Clear() error { return s.records.Clear() }
