package daemon

import (
	"errors"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/mesh/catalog"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/projection"
)

// loadEngine builds the projection from the saved catalog. It sets invalid entries aside. If two entries conflict, it
// drops the later entry.
func (d *daemon) loadEngine(store *catalog.Store) (*projection.Engine, error) {
	cfg := d.cfg.projectionConfig(d.capture.VIPRanges[0], d.capture.VIPRanges[1])
	now := time.Now()
	saved, err := store.Load(func(e projection.Entry) error {
		_, err := projection.New(cfg, []projection.Entry{e}, now)
		return err
	})
	if err != nil {
		return nil, err
	}
	for {
		engine, err := projection.New(cfg, saved, now)
		unfit, ok := errors.AsType[*projection.EntryError](err)
		if !ok {
			return engine, err
		}
		d.log.Error("dropped a saved service that conflicts with another", "service", unfit.Service.String(), "error", err)
		saved = slices.DeleteFunc(saved, func(e projection.Entry) bool { return e.Service == unfit.Service })
	}
}
