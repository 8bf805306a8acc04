package source

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"go.etcd.io/bbolt"

	"github.com/portolan-mesh/portolan/registrar/internal/host/state"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// bucket holds an object under each key of Objects. It does not exist until the cluster has had a route.
const bucket = "kubernetes.routes"

// store keeps Objects in state.db.
type store struct{ records state.LazyRecords[object] }

func newStore(db *bbolt.DB, log *slog.Logger) store {
	return store{records: state.NewLazyRecords[object](db, bucket, log)}
}

func (s store) load() (Objects, error) {
	out := Objects{}
	_, err := s.records.Load(func(key string, o object) error {
		if (o.Route == nil) == (o.Grant == nil) {
			return errors.New("it must hold either a route or a grant")
		}
		if key != o.formatKey() { // no list would replace or delete it
			return fmt.Errorf("it holds %s", o.formatKey())
		}
		if o.Route != nil && slices.ContainsFunc(o.Route.Rules, func(r model.RouteRule) bool { return len(r.Matches) == 0 }) {
			return errors.New("it has a rule without matches")
		}
		out[key] = o
		return nil
	})
	return out, err
}

// save stores the objects, and deletes those that are zero.
func (s store) save(changes Objects) error {
	set, deleted := Objects{}, []string{}
	for key, o := range changes {
		if o == (object{}) {
			deleted = append(deleted, key)
		} else {
			set[key] = o
		}
	}
	return s.records.Save(set, deleted...)
}
