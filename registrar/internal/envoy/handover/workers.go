package handover

import (
	"context"
	"errors"
	"io/fs"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/admin"
)

// workersStat is 1 once Envoy has started its workers.
const workersStat = "listener_manager.workers_started"

// CheckWorkers returns nil if one of the Envoys has started its workers and is neither draining nor behind. Envoy
// acknowledges its first listeners earlier, while their ports still refuse connections. An Envoy whose admin
// interface this process cannot open counts as started.
func CheckWorkers(ctx context.Context, envoys Envoys) error {
	failure := errors.New("no Envoy has started its workers")
	for _, e := range envoys.Envoys() {
		if e.Draining || e.Behind {
			continue
		}
		if e.Admin == "" {
			return nil
		}
		stats, err := admin.Socket(e.Admin).Stats(ctx, "^"+workersStat+"$")
		if stats[workersStat] > 0 || errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) {
			return nil
		}
		if err != nil {
			failure = err
		}
	}
	return failure
}
